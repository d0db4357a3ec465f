// Logins that are limited or blocked.

import assert from 'node:assert/strict';
import { after, before, describe, it } from 'node:test';
import { connect, text } from 'polyarch';
import { Cluster, DEADLINE_MS } from './cluster.js';
import { sendProblem, startProxy } from './proxy.js';

const limited = (retryAfter, code = 'over-share') => (response) => {
    response.setHeader('Retry-After', retryAfter);
    return code === 'http' ? response.writeHead(429).end() : sendProblem(response, 429, code);
};

describe('a limited login', () => {
    const cluster = new Cluster([1]);
    before(() => cluster.start());
    after(() => cluster.remove());

    /** A proxy that replaces the next responses to writes and streams. */
    function faulty(context, faults) {
        const intercept = (request, response) => /batch|changes/.test(request.url) && faults.shift()?.(response);
        return startProxy(context, cluster.urls[0], intercept);
    }

    it('waits and repeats a call at the same node', async (context) => {
        const faults = [limited(1), limited('Thu, 01 Jan 2015 00:00:00 GMT', 'http')];
        const db = connect([await faulty(context, faults), cluster.urls[0]], { timeoutMs: DEADLINE_MS });
        const startMs = performance.now();
        await db.counters('counter').add('waits', 1);
        assert.ok(performance.now() - startMs >= 2_000);
        assert.deepEqual([faults, await db.counters('counter').get('waits')], [[], 1n]);
    });

    it('is rejected or stays in doubt if a call cannot wait', async (context) => {
        const faults = [];
        const counters = connect(await faulty(context, faults), { timeoutMs: DEADLINE_MS }).counters('counter');
        for (const [retryAfter, code] of [[3600, 'over-share'], ['soon', 'http'], [1, 'rate-limited']]) {
            faults.push(limited(retryAfter, code));
            await assert.rejects(counters.add('rejected', 1), { name: 'RejectedError', status: 429, code });
        }
        faults.push((response) => response.destroy(), limited(3600), limited(1));
        const unknown = await counters.add('doubt', 1).then(assert.fail, (error) => error);
        assert.equal(unknown.name, 'OutcomeUnknownError');
        await unknown.retry();
        assert.equal(await counters.get('doubt'), 1n);
    });

    it('lets a view wait beyond the timeout, until it is closed', async (context) => {
        const url = await faulty(context, [limited(3600), limited(1)]);
        const values = connect(url, { timeoutMs: 500 }).values('lww', text);
        const controller = new AbortController();
        const closed = values.live({ signal: controller.signal, onRetry: () => setTimeout(() => controller.abort()) });
        assert.ok((await closed.next()).done);
        const codes = [];
        const startMs = performance.now();
        const views = values.live({ onRetry: (error) => codes.push(error.code) });
        assert.ok((await views.next()).value.isSynced);
        await views.return();
        assert.ok(performance.now() - startMs >= 1_000);
        assert.equal(codes[0], 'over-share');
    });

    it('ends a watch that is blocked or cannot start in time', async (context) => {
        const event = 'event: problem\ndata: {"code":"blocked","status":403,"detail":"blocked"}\n\n';
        const url = await faulty(context, [
            limited(3600),
            (response) => sendProblem(response, 403, 'blocked'),
            (response) => response.writeHead(200).end(event),
        ]);
        for (const code of ['over-share', 'blocked', 'blocked']) {
            await assert.rejects(connect(url).values('lww', text).watch().next(), { name: 'RejectedError', code });
        }
    });
});
