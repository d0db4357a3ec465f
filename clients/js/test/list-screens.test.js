// The queries and live views of a list screen.

import assert from 'node:assert/strict';
import { after, before, describe, it } from 'node:test';
import { absent, anyOf, atLeast, connect, contains, element, noneOf } from 'polyarch';
import { Cluster, collect, DEADLINE_MS } from './cluster.js';

describe('a list screen', () => {
    const cluster = new Cluster([1]);
    let tasks;
    const keys = async (...query) => (await collect(tasks.find(...query))).map(([key]) => key).join(' ');
    const nextKeys = async (views) => [...(await views.next()).value.keys()].join(' ');

    before(async () => {
        await cluster.start();
        const db = connect(cluster.urls, { token: cluster.token, timeoutMs: DEADLINE_MS });
        await db.setType('doc', 'title', 'text');
        tasks = db.documents('doc');
        await tasks.putMany([
            ['a', { title: 'Café', done: true, points: 1, parts: [{ sku: 'x' }, { sku: 'y', qty: 2 }] }],
            ['ab', { title: 'Tea', done: false, points: 5, parts: [{ sku: 'x', qty: 2 }] }],
            ['c', { title: 'Tea' }],
        ]);
    });
    after(() => cluster.remove());

    it('has groups, elements, defaults, orders and pages', async () => {
        assert.equal(await keys(anyOf({ points: 1 }, { done: absent() }).and({ title: 'tea' })), 'c');
        assert.equal(await keys({ title: contains('AFE') }), 'a');
        assert.equal(await keys({ points: noneOf(1, 2) }), 'ab c');
        assert.equal(await keys({ parts: element({ sku: 'x', qty: atLeast(2) }) }), 'ab');
        assert.equal(await tasks.count({ done: false }, { defaults: { done: false } }), 2);
        assert.equal(await keys({}, { sort: ['-title', 'points'], skip: 1 }), 'ab a');
        await assert.rejects(keys({}, { skip: 1e12 }), { reason: 'query-limit' });
    });

    it('rejects conditions that would be lost', async () => {
        assert.throws(() => noneOf([1, 2]), /spread/);
        await assert.rejects(keys({ ...anyOf({ points: 1 }), done: true }), /do not spread/);
        await assert.rejects(keys({ or: anyOf({ points: 1 }) }), TypeError);
    });

    it('cannot save selected fields', async () => {
        const [[, task]] = await collect(tasks.find({ done: true }, { fields: ['/parts/*/sku'] }));
        assert.deepEqual(task.value, { parts: [{ sku: 'x' }, { sku: 'y' }] });
        await assert.rejects(tasks.save(task), /cannot be saved/);
    });

    it('follows one key, and the first documents in their order, also from a stored copy', async (context) => {
        const { signal } = context;
        assert.equal(await nextKeys(tasks.live({ key: 'a', signal })), 'a');
        const options = { sort: '-points', limit: 2, signal };
        const views = tasks.live(options);
        const stored = JSON.stringify((await views.next()).value);
        await tasks.delete('ab');
        assert.equal(await nextKeys(views), 'a c');
        await tasks.patch('c', { points: 9 });
        assert.equal(await nextKeys(views), 'c a');
        const resumed = tasks.live({ ...options, stored });
        assert.deepEqual([await nextKeys(resumed), await nextKeys(resumed)], ['ab a', 'c a']);
    });
});
