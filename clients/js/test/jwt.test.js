// JWTs that expire during calls and streams, against one node.

import assert from 'node:assert/strict';
import { createHmac, randomBytes } from 'node:crypto';
import { appendFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { after, before, describe, it } from 'node:test';
import { connect, text } from 'polyarch';
import { Cluster, collect, DEADLINE_MS, eventually } from './cluster.js';
import { startProxy } from './proxy.js';

const SECRET = randomBytes(32).toString('hex');
const SETTINGS = `
[http.jwt]
issuer = "login"
audience = "tests"
secret = "jwt.secret"
write = ["lww:{team}/", "doc:{team}/", "counter:{team}/"]
`;
const BRIEF = 3;
const LONG = 3600;
const EXPIRED = -3600;

function sign(seconds, secret = SECRET) {
    const exp = Math.floor(Date.now() / 1000) + seconds;
    const claims = { iss: 'login', aud: 'tests', sub: 'ada', team: 'red', exp };
    const encode = (part) => Buffer.from(JSON.stringify(part)).toString('base64url');
    const signed = [{ alg: 'HS256', typ: 'JWT' }, claims].map(encode).join('.');
    return `${signed}.${createHmac('sha256', secret).update(signed).digest('base64url')}`;
}

/** A token function. It issues tokens with these lifetimes, and repeats the last lifetime. */
function issuer(...lifetimes) {
    const issued = [];
    const token = async () => {
        issued.push(sign(lifetimes[issued.length] ?? lifetimes.at(-1)));
        return issued.at(-1);
    };
    return { token, issued };
}

describe('a JWT', { concurrency: true }, () => {
    const cluster = new Cluster([1]);
    const open = (options, urls = cluster.urls) => connect(urls, { timeoutMs: DEADLINE_MS, ...options });
    before(async () => {
        await cluster.start();
        await writeFile(join(cluster.directory, 'jwt.secret'), SECRET);
        await appendFile(join(cluster.directory, 'node-1.toml'), SETTINGS);
        await cluster.separate();
    });
    after(() => cluster.remove());

    function expiryOf(token) {
        const values = open({ token }).values('lww');
        return eventually(() => values.get('red/any').catch((error) => error.reason), 'expired');
    }

    /** A token function that writes whenever a stream has ended, until the third token. */
    function writingInEachGap(write) {
        const { token, issued } = issuer(2 * BRIEF, BRIEF, LONG);
        return async () => {
            if (issued.length > 0) await write(issued.length);
            return token();
        };
    }

    it('is renewed once for concurrent calls', async () => {
        const { token, issued } = issuer(BRIEF, LONG);
        const counters = open({ token }).counters('counter');
        await counters.add('red/shared', 1);
        await expiryOf(issued[0]);
        await Promise.all(Array.from({ length: 50 }, () => counters.add('red/shared', 1)));
        assert.deepEqual([await counters.get('red/shared'), issued.length], [51n, 2]);
    });

    it('is renewed only once if it stays bad', async () => {
        for (const [reason, bad] of Object.entries({ expired: sign(EXPIRED), signature: sign(LONG, 'x') })) {
            for (const call of [(handle) => handle.add('red/bad', 1), (handle) => handle.live().next()]) {
                const tokens = [bad, bad, bad];
                const counters = open({ token: () => tokens.pop() }).counters('counter');
                await assert.rejects(call(counters), { name: 'RejectedError', status: 401, reason });
                assert.equal(tokens.length, 1);
            }
        }
    });

    it('is reported as expired although another node is down', async (context) => {
        const down = await startProxy(context, cluster.urls[0], (_, response) => response.destroy());
        const { token } = issuer(EXPIRED);
        const db = open({ token, timeoutMs: 1000 }, [...cluster.urls, down]);
        await assert.rejects(db.values('lww').get('red/any'), { reason: 'expired' });
    });

    it('is requested again after its function has hung', async () => {
        const results = [sign(LONG), new Promise(() => {})];
        const db = open({ token: () => results.pop() });
        const write = db.withOptions({ timeoutMs: 100 }).counters('counter').add('red/hung', 1);
        await assert.rejects(write, { name: 'UnavailableError', code: 'token-function' });
        assert.equal(await db.counters('counter').get('red/hung'), 0n);
    });

    it('can expire while a write is in doubt, which still counts once', async (context) => {
        const { token, issued } = issuer(2 * BRIEF, LONG);
        const statuses = [];
        const url = await startProxy(context, cluster.urls[0], async (request, response, upstream) => {
            if (request.url !== '/v1/batch' || statuses.push(upstream.statusCode) > 1) return false;
            await expiryOf(issued[0]);
            return response.destroy();
        });
        const counters = open({ token }, url).counters('counter');
        await counters.add('red/doubt', 1);
        assert.deepEqual([await counters.get('red/doubt'), statuses], [1n, [200, 401, 200]]);
    });

    it('can expire during a watch, which has each write once', async (context) => {
        const write = (number) => open().values('lww', text).put(`red/watch/${number}`, '');
        const events = open({ token: writingInEachGap(write) }).values('lww').watch({ prefix: 'red/watch/' });
        context.after(() => events.return());
        const nextKey = async () => (await events.next()).value.changes[0].key;
        assert.equal((await events.next()).value.kind, 'ready');
        await write(0);
        const keys = [await nextKey(), await nextKey(), await nextKey()];
        await write(3);
        keys.push(await nextKey());
        assert.deepEqual(keys, [0, 1, 2, 3].map((number) => `red/watch/${number}`));
    });

    it('can expire during a view, which misses no change and reports no failure', async () => {
        const docs = open().documents('doc');
        await docs.put('red/view/0', { isOpen: true });
        const write = async (number) => {
            await docs.put(`red/view/${number - 1}`, { isOpen: false });
            await docs.put(`red/view/${number}`, { isOpen: true });
        };
        const failures = [];
        const options = { prefix: 'red/view/', where: { isOpen: true }, onRetry: (error) => failures.push(error) };
        const keys = new Set();
        for await (const view of open({ token: writingInEachGap(write) }).documents('doc').live(options)) {
            keys.add([...view.keys()].join());
            if (view.has('red/view/2')) break;
        }
        assert.deepEqual([[...keys], failures], [['red/view/0', 'red/view/1', 'red/view/2'], []]);
    });

    it('can come from a cache for a while, and an unchanged view then shows that it is live again', async (context) => {
        const { token, issued } = issuer(2 * BRIEF, EXPIRED, EXPIRED, EXPIRED, LONG);
        const views = open({ token }).documents('doc').live({ prefix: 'red/cache/', where: { isOpen: true } });
        context.after(() => views.return());
        await views.next();
        assert.deepEqual([(await views.next()).value.size, issued.length], [0, 5]);
    });

    it('ends a stream if it stays expired', async () => {
        const token = sign(2 * BRIEF);
        const follow = (option) => open({ token: option, timeoutMs: 1000 }).values('lww').live({ prefix: 'red/end' });
        const ends = (option) => assert.rejects(collect(follow(option)), { reason: 'expired' });
        await Promise.all([ends(token), ends(() => token)]);
    });
});
