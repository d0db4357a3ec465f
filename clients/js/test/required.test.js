// Removed objects, required fields, remnants and whole objects.

import assert from 'node:assert/strict';
import { after, before, describe, it } from 'node:test';
import { connect } from 'polyarch';
import { Cluster, collect, DEADLINE_MS, eventually } from './cluster.js';

const PARIS = { street: '1 Rue Amelot', city: 'Paris' };

/** A function that returns the same integers below its argument for the same seed. */
function generator(seed) {
    return (limit) => (seed = (seed * 48271) % 2147483647) % limit;
}

describe('documents with a structure', () => {
    const cluster = new Cluster();
    const open = (urls, options) => connect(urls, { token: cluster.token, timeoutMs: DEADLINE_MS, ...options });
    let db;
    let sites;

    before(async () => {
        await cluster.start();
        db = open(cluster.urls);
        sites = cluster.urls.map((url) => open(url));
    });
    after(() => cluster.remove());

    /** Runs `action` while a node is cut off, and waits until all nodes have all writes. */
    async function partitioned(id, action) {
        await cluster.setLinks(id, 'cut');
        try {
            await action();
        } finally {
            await cluster.setLinks(id, 'heal');
        }
        for (const site of sites) await site.withOptions({ writeConcern: 'all' }).counters('counter').add('heals', 1);
    }

    /** Leaves a remnant with the members of `patch`. */
    async function deleteAgainst(keyspace, key, patch) {
        await db.withOptions({ writeConcern: 'all' }).documents(keyspace).put(key, { name: 'lamp' });
        await partitioned(1, async () => {
            await sites[0].documents(keyspace).delete(key);
            await sites[1].documents(keyspace).patch(key, patch);
        });
    }

    it('are not saved after a delete, and an edit runs again on the absent document', async () => {
        await db.createKeyspace('deleted', 'doc', { required: ['/name'] });
        const docs = db.documents('deleted');
        await docs.put('a', { name: 'lamp' });
        const read = await docs.get('a');
        const received = [];
        const tagging = docs.edit('a', async (draft) => {
            received.push({ ...draft });
            await db.newSession().documents('deleted').delete('a');
            draft.sale = true;
        });
        await assert.rejects(tagging, { name: 'RejectedError', code: 'document', message: /\/name/ });
        assert.deepEqual(received, [{ name: 'lamp' }, {}]);
        const changed = { name: 'ConditionFailedError', code: 'changed' };
        await assert.rejects(docs.save(read, { name: 'lamp', sale: true }), changed);
        await assert.rejects(db.batch().save(docs, read, { name: 'lamp', sale: true }).commit(), changed);
        assert.equal((await docs.get('a')).exists, false);
    });

    it('return the remnant of an absent key, until it is completed or discarded', async () => {
        await db.createKeyspace('remnants', 'doc', { required: ['/name'] });
        const docs = db.documents('remnants');
        const serial = 2n ** 53n + 1n;
        await deleteAgainst('remnants', 'a', { serial });
        const read = await docs.get('a');
        const [{ fields, ...remnant }] = read.remnants;
        assert.deepEqual([read.exists, read.value, read.conflicts], [false, undefined, {}]);
        assert.deepEqual(remnant, { path: '', missing: '/name', value: { serial } });
        assert.deepEqual(fields['/serial'].map(({ value, serverId }) => [value, serverId]), [[serial, 2]]);
        assert.deepEqual(await collect(docs.scan()), []);
        await docs.completeRemnants(docs.restore(read.dump()), { '/name': 'vase' });
        assert.deepEqual((await docs.get('a')).value, { name: 'vase', serial });
        await assert.rejects(docs.completeRemnants('a', { '/name': 'jug' }), { code: 'no-conflict' });

        await deleteAgainst('remnants', 'b', { sale: true });
        assert.equal((await docs.get('b')).remnants.length, 1);
        await docs.discardRemnants('b');
        await docs.discardRemnants('b');
        const { exists, remnants } = await docs.get('b');
        assert.deepEqual([exists, remnants], [false, []]);
    });

    it('are hidden by new required fields only by force', async () => {
        await db.createKeyspace('forced', 'doc', { required: ['/name'] });
        await db.createKeyspace('forced', 'doc', { required: ['/name'], existOk: true });
        await assert.rejects(db.createKeyspace('forced', 'doc', { required: ['/id'], existOk: true }), /require all/);
        await assert.rejects(db.setRequiredMembers('forced', '/id'), TypeError);
        await db.documents('forced').put('a', { name: 'lamp', items: [{}] });
        await assert.rejects(db.setRequiredMembers('forced', ['/id']), { code: 'documents-affected' });
        await db.setRequiredMembers('forced', ['/id'], { force: true });
        assert.deepEqual(await db.requiredMembers('forced'), ['/id']);
        assert.equal((await db.documents('forced').get('a')).exists, false);
        await assert.rejects(db.documents('forced').completeRemnants('a', { '/items/0/id': 1 }), /complete array/);
    });

    it('keep both whole objects if a saved one was replaced, and an edit runs again', async () => {
        await db.createKeyspace('whole', 'doc');
        const docs = db.documents('whole');
        await docs.put('a', { address: PARIS }, { ttl: 3600 });
        await db.addRule('whole', '/address', '@whole');
        assert.deepEqual(await db.convert('whole'), { converted: 1, skipped: 0 });
        const deadline = await docs.expiresAt('a');
        const read = await docs.get('a');
        const rome = { street: '5 Via Appia', city: 'Rome' };
        await docs.patch('a', { address: rome });
        read.value.address.street = '9 Rue Cler';
        await docs.save(read);
        const { conflicts } = await docs.get('a');
        assert.deepEqual(new Set(conflicts['/address'].map((one) => one.value)), new Set([rome, read.value.address]));
        assert.deepEqual(await docs.expiresAt('a'), deadline);

        await assert.rejects(docs.edit('a', (draft) => (draft.address.floor = 2)), { fields: ['/address'] });
        const cities = [];
        const addFloor = async ({ address }) => {
            cities.push(address.city);
            if (cities.length === 1) await db.newSession().documents('whole').patch('a', { address: PARIS });
            address.floor = 2;
        };
        await docs.edit('a', addFloor, { resolve: { '/address': () => rome } });
        assert.deepEqual(cities, ['Rome', 'Paris']);
        assert.deepEqual((await docs.get('a')).value, { address: { ...PARIS, floor: 2 } });
    });

    it('are complete in all live views, under random deletes and edits at three sites', async (context) => {
        const everywhere = db.withOptions({ writeConcern: 'all' });
        await everywhere.createKeyspace('shop', 'doc', { required: ['/name'] });
        const handles = sites.map((site) => site.documents('shop'));
        const controller = new AbortController();
        context.after(() => controller.abort());
        const incomplete = [];
        const latest = [];
        const following = handles.map(async (handle, index) => {
            for await (const view of handle.live({ signal: controller.signal })) {
                latest[index] = Object.fromEntries([...view].map(([key, document]) => [key, document.value]));
                incomplete.push(...Object.values(latest[index]).filter((value) => value.name !== 'lamp'));
            }
        });
        const random = generator(1);
        const keys = ['a', 'b', 'c', 'd'];
        let remnants = 0;
        for (let round = 0; round < 4; round++) {
            await everywhere.documents('shop').putMany(keys.map((key) => [key, { name: 'lamp' }]));
            await partitioned(1 + random(3), async () => {
                for (let step = 0; step < 10; step++) {
                    const handle = handles[random(3)];
                    const key = keys[random(keys.length)];
                    const tag = (draft) => (draft[`tag${step}`] = round);
                    if (random(3) === 0) await handle.delete(key);
                    else await handle.edit(key, tag, { default: { name: 'lamp' } });
                }
            });
            for (const key of keys) remnants += (await handles[0].get(key)).remnants.length;
        }
        const stored = Object.fromEntries((await collect(handles[0].scan())).map(([key, { value }]) => [key, value]));
        await eventually(() => latest, [stored, stored, stored]);
        controller.abort();
        await Promise.all(following);
        assert.deepEqual(incomplete, []);
        assert.ok(remnants > 0, 'no delete was concurrent with an edit');
    });
});
