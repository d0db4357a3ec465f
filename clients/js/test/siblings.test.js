// Writes of siblings with and without the context of a read.

import assert from 'node:assert/strict';
import { after, before, describe, it } from 'node:test';
import { connect, text } from 'polyarch';
import { Cluster, DEADLINE_MS } from './cluster.js';

const sorted = async (handle, key) => (await handle.get(key)).sort();

describe('a handle of siblings', () => {
    const cluster = new Cluster([1]);
    const open = () => connect(cluster.urls, { token: cluster.token, timeoutMs: DEADLINE_MS });
    let db;
    let carts;

    before(async () => {
        await cluster.start();
        db = open();
        carts = db.siblings('mv', text);
    });
    after(() => cluster.remove());

    it('keeps a concurrent write through a read, a merge and a write', async () => {
        await carts.put('present', 'bread');
        for (const [key, values] of Object.entries({ absent: [], present: ['bread'] })) {
            const read = await carts.siblings(key);
            assert.deepEqual([read.key, read.values], [key, values]);
            await open().siblings('mv', text).put(key, 'milk');
            await carts.resolve(read, 'tea');
            assert.deepEqual(await sorted(carts, key), ['milk', 'tea']);

            await carts.resolve(await carts.siblings(key), 'milk,tea', { ttl: 3600 });
            assert.deepEqual(await carts.get(key), ['milk,tea']);
            assert.ok(await carts.expiresAt(key));
        }
    });

    it('puts and deletes with a context only the values of its read', async () => {
        const absent = await carts.siblings('ada');
        await carts.put('ada', 'milk');
        const withMilk = await carts.siblings('ada');
        await carts.put('ada', 'tea', { context: absent.context });
        await carts.delete('ada', { context: absent.context });
        assert.deepEqual(await sorted(carts, 'ada'), ['milk', 'tea']);
        await carts.delete('ada', { context: withMilk.context });
        assert.deepEqual(await carts.get('ada'), ['tea']);
        await assert.rejects(carts.delete('ada'), { name: 'RejectedError', code: 'context' });
        await carts.put('eve', 'jam');
        await Promise.all(['bob', 'eve'].map(carts.delete, carts));
        assert.deepEqual([await carts.get('ada'), await carts.get('eve')], [['tea'], []]);
    });

    it('writes with contexts in a batch', async () => {
        const first = await carts.siblings('batch');
        const second = await carts.siblings(Uint8Array.of(255));
        await carts.putMany([[first.key, 'milk'], [second.key, 'milk']]);
        const batch = db.batch().put(carts, first.key, 'tea', { context: first.context });
        await batch.delete(carts, second.key, { context: second.context }).commit();
        assert.deepEqual([await sorted(carts, first.key), await carts.get(second.key)], [['milk', 'tea'], ['milk']]);
    });

    it('writes nothing with a misplaced context', async () => {
        await carts.put('kept', 'milk');
        const { context } = await carts.siblings('kept');
        await assert.rejects(carts.put('kept', 'tea', { context, replace: true }), /either/);
        await assert.rejects(carts.resolve({ key: 'kept' }, 'tea'), /`siblings`/);
        await assert.rejects(carts.delete('kept', context), /options must be an object/);
        await assert.rejects(carts.put('other', 'tea', { context }), { name: 'RejectedError' });
        assert.deepEqual([await carts.get('kept'), await carts.get('other')], [['milk'], []]);
    });

    async function createStrict(name, options) {
        await db.createKeyspace(name, 'mv', { strict: true, ...options });
        return db.siblings(name, text);
    }

    it('keeps the values of a strict keyspace that a write without a context has not seen', async () => {
        const strict = await createStrict('blind');
        await strict.delete('ada');
        await strict.put('ada', 'milk');
        await strict.putMany([['ada', 'tea']]);
        await assert.rejects(strict.delete('ada'), { name: 'RejectedError', code: 'context', status: 400 });
        await strict.expire('ada', 3600);
        await strict.persist('ada');
        assert.deepEqual(await sorted(strict, 'ada'), ['milk', 'tea']);
        await strict.update('ada', (values) => values.sort().join());
        assert.deepEqual(await strict.get('ada'), ['milk,tea']);
        await strict.delete('ada', { context: (await strict.siblings('ada')).context });
        assert.deepEqual(await strict.get('ada'), []);
    });

    it('overwrites all values with `replace`, in any keyspace', async () => {
        for (const handle of [await createStrict('replaced'), carts]) {
            await handle.put('all', 'milk');
            await handle.put('all', 'tea', { replace: true });
            assert.deepEqual(await handle.get('all'), ['tea']);
            await db.batch().put(handle, 'all', 'bread', { replace: true }).commit();
            assert.deepEqual(await handle.get('all'), ['bread']);
            await handle.delete('all', { replace: true });
            assert.deepEqual(await handle.get('all'), []);
        }
    });

    it('accepts an existing keyspace unless it should be strict and is not', async () => {
        await db.ensureSchema('[keyspaces.declared]\nkind = "mv"\nstrict = true\n');
        await createStrict('declared', { existOk: true });
        await db.createKeyspace('declared', 'mv', { existOk: true });
        await assert.rejects(createStrict('mv', { existOk: true }), { name: 'RejectedError', message: /not strict/ });
    });
});
