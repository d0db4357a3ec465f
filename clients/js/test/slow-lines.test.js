// Transfers that outlast a connection or the timeout.

import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { after, before, describe, it } from 'node:test';
import { connect, OutcomeUnknownError } from 'polyarch';
import { Cluster, DEADLINE_MS } from './cluster.js';
import { startProxy, startRelay } from './proxy.js';

const COUNT = 100;
const TEXT_BYTES = 10_000;

describe('on a poor line', { concurrency: true, timeout: DEADLINE_MS }, () => {
    const cluster = new Cluster([1]);
    const open = (url, timeoutMs = DEADLINE_MS) => connect(url, { timeoutMs }).documents('doc');
    before(() => cluster.start());
    after(() => cluster.remove());

    it('a listing and differences resume, and no view shows a part', async (context) => {
        const line = { dropAfterBytes: 200_000 };
        const docs = open(await startRelay(context, cluster.urls[0], line));
        const writer = open(cluster.urls[0]);
        let stored;
        for (const version of [1, 2]) {
            for (let number = 0; number < COUNT; number++) {
                const hash = createHash('shake128', { outputLength: TEXT_BYTES / 2 });
                await writer.put(`part/${number}`, { version, text: hash.update(`${number}`).digest('hex') });
            }
            line.responseBytes = 0;
            for await (stored of docs.live({ prefix: 'part/', stored })) if (stored.isSynced) break;
            assert.deepEqual([...stored.values()].map(({ value }) => value.version), Array(COUNT).fill(version));
            assert.ok(line.responseBytes > line.dropAfterBytes);
        }
    });

    it('a watch is compressed', async (context) => {
        const line = { responseBytes: 0 };
        const events = open(await startRelay(context, cluster.urls[0], line)).watch({ prefix: 'long' });
        assert.equal((await events.next()).value.kind, 'ready');
        await open(cluster.urls[0]).put('long', { text: 'x'.repeat(500_000) });
        assert.ok((await events.next()).value.changes.some(({ value }) => value?.length >= 500_000));
        await events.return();
        assert.ok(line.responseBytes < 50_000, `${line.responseBytes} bytes`);
    });

    it('an upload to a silent node ends', async (context) => {
        let isSilent = false;
        const url = await startProxy(context, cluster.urls[0], ({ method }) => (isSilent ||= method === 'POST'));
        await assert.rejects(open(url, 1_000).put('silent', { text: 'x'.repeat(400_000) }), OutcomeUnknownError);
    });
});
