// The write concern of schema changes and conflict resolutions.

import assert from 'node:assert/strict';
import { after, before, describe, it } from 'node:test';
import { connect } from 'polyarch';
import { Cluster, DEADLINE_MS } from './cluster.js';
import { sendProblem, startProxy } from './proxy.js';

const LARGEST = { '/price': (candidates) => Math.max(...candidates.map((one) => one.value)) };

describe('a write concern', () => {
    const cluster = new Cluster();
    const open = (url, options) => connect(url, { token: cluster.token, timeoutMs: DEADLINE_MS, ...options });
    const unreplicated = (...calls) => Promise.all(calls.map((call) => assert.rejects(call, /^UnreplicatedError/)));
    let everywhere;
    let brief;

    before(async () => {
        await cluster.start();
        everywhere = open(cluster.urls[0], { writeConcern: 'all' });
        brief = everywhere.withOptions({ timeoutMs: 3_000 });
    });
    after(() => cluster.remove());

    async function withoutNode3(action) {
        await cluster.setLinks(3, 'cut');
        try {
            await action();
        } finally {
            await cluster.setLinks(3, 'heal');
        }
    }

    it('puts schema changes on all nodes before they return', async () => {
        await everywhere.createKeyspace('typed', 'doc');
        assert.equal((await everywhere.setType('typed', 'price', 'number')).count, 0);
        for (const url of cluster.urls) assert.deepEqual(await open(url).types('typed'), { '/price': 'number' });
    });

    it('reports a node that is missing schema changes, which stand', async () => {
        await everywhere.createKeyspace('changed', 'doc');
        await everywhere.addRule('changed', '/price', 'max');
        await withoutNode3(async () => {
            await unreplicated(
                brief.createKeyspace('new', 'doc'),
                brief.setType('changed', 'price', 'number'),
                brief.addIndex('changed', ['price']),
                brief.removeRule('changed', '/price'),
            );
            assert.deepEqual(await everywhere.types('changed'), { '/price': 'number' });
            await everywhere.withOptions({ writeConcern: 3 }).createKeyspace('changed', 'doc', { existOk: true });
            await everywhere.withOptions({ writeConcern: 2 }).dropKeyspace('new');
            // Links are not replicated, so this does not wait.
            await everywhere.healLink(2);
        });
    });

    it('writes nothing if it is impossible', async () => {
        const creation = everywhere.withOptions({ writeConcern: 4 }).createKeyspace('never', 'doc');
        await assert.rejects(creation, { code: 'concern-too-high' });
        await assert.rejects(everywhere.types('never'), { code: 'unknown-keyspace' });
    });

    it('reports that the write stands if the wait fails', async (context) => {
        const url = await startProxy(context, cluster.urls[0], (request, response) => {
            return request.url === '/v1/batch' && sendProblem(response, 403, 'forbidden');
        });
        const creation = open(url, { writeConcern: 'all' }).createKeyspace('unchecked', 'doc');
        await assert.rejects(creation, { name: 'UnreplicatedError', message: /could not be checked/ });
        assert.deepEqual(await everywhere.types('unchecked'), {});
    });

    it('applies to resolutions, and an edit is written before its wait', async () => {
        const keys = ['a', 'b', 'c', 'd'];
        const setPrices = (db, price) => db.documents('doc').putMany(keys.map((key) => [key, { price }]));
        const far = open(cluster.urls[2]);
        await setPrices(everywhere, 0);
        await withoutNode3(() => Promise.all([setPrices(open(cluster.urls[0]), 1), setPrices(far, 2)]));
        const read = await open(cluster.urls[0], { session: far.sessionToken }).documents('doc').get('d');

        const docs = everywhere.documents('doc');
        await withoutNode3(async () => {
            await unreplicated(
                brief.documents('doc').resolve('a', LARGEST),
                brief.documents('doc').edit('b', (draft) => (draft.sale = true), { resolve: LARGEST }),
                brief.documents('doc').update('c', (value) => value, { resolve: LARGEST }),
                brief.documents('doc').resolve(read, LARGEST),
            );
            // Without a conflict, nothing is written or awaited.
            await docs.resolve('a', LARGEST);
        });
        for (const key of keys) assert.deepEqual((await docs.get(key)).conflicts, {});
        assert.deepEqual((await docs.get('b')).value, { price: 2, sale: true });
    });
});
