// Sums, sets and lists in documents.

import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { after, before, describe, it } from 'node:test';
import { connect, elementPath } from 'polyarch';
import { Cluster, DEADLINE_MS, eventually, IDS } from './cluster.js';
import { startProxy } from './proxy.js';

const FORMS = { '/stock': '@sum', '/tags': '@set', '/items': '@list:id', '/items/*/qty': '@sum' };
const KEYS = ['tea', 'jam'];

const item = (id, member = '') => elementPath('/items', 'id', id) + member;

/** A function that returns the same integers below its argument for the same seed. */
function generator(seed) {
    return (limit) => (seed = (seed * 48271) % 2147483647) % limit;
}

/** A shop that uses only its own node, and records what the node has acknowledged. */
class Site {
    cents = { tea: 0, jam: 0 };
    added = [];
    removed = [];

    constructor(id, products, random) {
        this.id = id;
        this.products = products;
        this.random = random;
    }

    async work(steps) {
        const actions = [this.sell, this.restock, this.extend, this.extend, this.reorder, this.remove];
        for (let step = 0; step < steps; step++) {
            await actions[this.random(actions.length)].call(this, KEYS[this.random(KEYS.length)]);
        }
    }

    async sell(key) {
        const cents = 1 + this.random(999);
        await this.#edit(key, (product) => (product.stock = (Math.round((product.stock ?? 0) * 100) - cents) / 100));
        this.cents[key] -= cents;
    }

    async restock(key) {
        const cents = 1 + this.random(999);
        await this.products.add(key, '/stock', cents / 100);
        this.cents[key] += cents;
    }

    async extend(key) {
        const id = `${key}-${this.id}-${this.added.length}`;
        await this.#edit(key, ({ tags, items }) => {
            tags.push(id);
            items.splice(this.random(items.length + 1), 0, { id, qty: 1 });
        });
        this.added.push(id);
    }

    reorder(key) {
        return this.#edit(key, ({ items }) => items.push(...items.splice(0, this.random(items.length + 1)).reverse()));
    }

    async remove(key) {
        let ids;
        await this.#edit(key, (product) => {
            ids = product.tags.splice(this.random(product.tags.length + 1), 1);
            product.items = product.items.filter(({ id }) => !ids.includes(id));
        });
        this.removed.push(...ids);
    }

    #edit(key, change) {
        return this.products.edit(key, (product) => {
            product.tags ??= [];
            product.items ??= [];
            change(product);
        });
    }
}

describe('sums, sets and lists', () => {
    const cluster = new Cluster();
    const open = (urls, options) => connect(urls, { token: cluster.token, timeoutMs: DEADLINE_MS, ...options });
    let db;

    before(async () => {
        await cluster.start();
        await cluster.separate();
        db = open(cluster.urls[0]);
    });
    after(() => cluster.remove());

    async function converge() {
        for (const url of cluster.urls) await open(url, { writeConcern: 'all' }).counters('counter').add('heals', 1);
    }

    async function createShop(keyspace) {
        await db.createKeyspace(keyspace, 'doc', { required: ['/items/*/id'] });
        for (const [fields, form] of Object.entries(FORMS)) await db.addRule(keyspace, fields, form);
        await converge();
        return db.documents(keyspace);
    }

    async function whileCut(id, action) {
        await cluster.setLinks(id, 'cut');
        try {
            await action();
        } finally {
            await cluster.setLinks(id, 'heal');
        }
    }

    /** Saves changes of the same version of a document. */
    async function concurrently(documents, key, ...changes) {
        const reads = await Promise.all(changes.map(() => documents.get(key)));
        for (const [index, read] of reads.entries()) {
            read.value ??= {};
            changes[index](read.value);
            await documents.save(read);
        }
        return reads;
    }

    it('can be named as in a query', async () => {
        const shop = await createShop('named');
        await shop.set('tea', 'stock', 10);
        await shop.add('tea', 'stock', -1);
        await shop.set('tea', 'a/b', 1);
        await assert.rejects(shop.set('tea', 'a.b', 1), /JSON Pointer/);
        assert.deepEqual((await shop.get('tea')).value, { stock: 9, 'a/b': 1 });
    });

    it('add exactly, and a stocktake keeps the changes that its node has not received', async () => {
        const shop = await createShop('exact');
        await Promise.all([0.1, 0.2, 19.99, -20n].map((amount) => shop.add('tea', '/stock', amount)));
        for (const amount of [NaN, Infinity, '1', undefined, 2n ** 64n]) {
            await assert.rejects(shop.add('tea', '/stock', amount), TypeError);
        }
        await assert.rejects(shop.set('tea', '/stock', undefined), TypeError);
        await assert.rejects(shop.add('tea', '/price', 1), { name: 'RejectedError', message: /\/price/ });
        assert.deepEqual((await shop.get('tea')).value, { stock: 0.29 });
        await converge();
        await whileCut(1, async () => {
            await shop.set('tea', '/stock', 50.1);
            await open(cluster.urls[1]).documents('exact').add('tea', '/stock', -0.2);
        });
        await eventually(async () => (await shop.get('tea')).value, { stock: 49.9 });
    });

    it('are changed atomically by a batch', async () => {
        const shop = await createShop('batches');
        const odd = 'a/~]"\n\u00e9';
        await shop.put('order', { items: [{ id: odd, qty: 1 }, { id: 2n ** 60n, qty: 1 }] });
        const selling = (id) =>
            db.batch().addToField(shop, 'tea', '/stock', -2).addToField(shop, 'order', item(id, '/qty'), 2);
        await selling(odd).setField(shop, 'order', item(2n ** 60n, '/qty'), 5).commit();
        await assert.rejects(selling('absent').commit(), { name: 'RejectedError' });
        assert.deepEqual((await shop.get('tea')).value, { stock: -2 });
        assert.deepEqual((await shop.get('order')).value.items, [{ id: odd, qty: 3 }, { id: 2n ** 60n, qty: 5 }]);
    });

    it('merge their first changes, and add once for each read', async () => {
        const shop = await createShop('first');
        const creating = (tag) => (tea) => Object.assign(tea, { stock: 1, tags: [tag] });
        const [read] = await concurrently(shop, 'tea', creating('b'), creating('a'));
        await assert.rejects(shop.save(read), /already saved/);
        await assert.rejects(shop.save(shop.restore(read.dump())), /already saved/);
        assert.deepEqual((await shop.get('tea')).value, { stock: 2, tags: ['a', 'b'] });
    });

    it('block only the edits that would discard a conflict inside an element', async () => {
        const shop = await createShop('notes');
        const odd = 'a/~]';
        await shop.put('order', { items: [{ id: odd, note: '', qty: 1 }, { id: 2, note: '' }] });
        const noting = (note) => (order) => order.items.forEach((one) => (one.note = note));
        await concurrently(shop, 'order', noting('x'), noting('y'));
        await shop.edit('order', ({ items }) => {
            items[0].qty++;
            items.unshift({ id: 'new' });
            items.reverse();
        });
        assert.deepEqual(Object.keys((await shop.get('order')).conflicts), [item(odd, '/note'), item(2, '/note')]);
        for (const change of [noting('z'), ({ items }) => items.shift(), (order) => (order.items = { a: 1 })]) {
            await assert.rejects(shop.edit('order', change), { name: 'OpenConflictError' });
        }
        await shop.resolve('order', {
            '/items/*/note': (candidates) => candidates.find(({ value }) => value === 'x'),
            [item(2, '/note')]: () => 'two',
        });
        const { value, conflicts } = await shop.get('order');
        assert.deepEqual(value.items, [{ id: 2, note: 'two' }, { id: odd, note: 'x', qty: 2 }, { id: 'new' }]);
        assert.deepEqual(conflicts, {});
    });

    it('keep an element that was removed during an edit as a remnant', async () => {
        const shop = await createShop('remnants');
        await shop.put('order', { items: [{ id: 'a', qty: 1 }] });
        await converge();
        await whileCut(1, async () => {
            await shop.edit('order', ({ items }) => items.pop());
            await open(cluster.urls[1]).documents('remnants').add('order', item('a', '/qty'), 2);
        });
        await converge();
        const read = await shop.get('order');
        assert.deepEqual(read.remnants.map(({ path, missing }) => [path, missing]), [[item('a'), item('a', '/id')]]);
        await shop.completeRemnants(read, { [item('a', '/id')]: 'a' });
        assert.deepEqual((await shop.get('order')).value, { items: [{ id: 'a', qty: 2 }] });
    });

    it('replicate only the changed item of 500', async () => {
        const shop = await createShop('long');
        const line = () => ({ id: randomUUID(), qty: 1, sku: 'tea', price: 2.5, note: '' });
        const items = Array.from({ length: 500 }, line);
        await shop.update('order', () => ({ items }));
        await converge();
        const events = open(cluster.urls[2]).documents('long').watch();
        assert.equal((await events.next()).value.kind, 'ready');
        await shop.edit('order', (order) => Object.assign(order.items[7], { note: 'gift', qty: 2 }));
        const changes = (await events.next()).value.changes.map(({ op, field }) => [op, field]);
        await events.return();
        assert.deepEqual(changes, [['count', item(items[7].id, '/qty')], ['put', item(items[7].id, '/note')]]);
        Object.assign(items[7], { note: 'gift', qty: 2 });
        assert.deepEqual((await shop.get('order')).value, { items });
    });

    for (const seed of [1, 2]) {
        it(`keep every cent through cuts, kills and lost responses, with seed ${seed}`, async (context) => {
            const { keyspace } = await createShop(`faults-${seed}`);
            const faults = generator(seed);
            let lost = 0;
            let onResponse;
            const sites = await Promise.all(IDS.map(async (id) => {
                const losses = generator(100 * seed + id);
                const url = await startProxy(context, cluster.urls[id - 1], async (request, response) => {
                    if (request.url !== '/v1/batch') return false;
                    if (!(await onResponse?.(id)) && losses(3) > 0) return false;
                    lost++;
                    return response.destroy();
                });
                return new Site(id, open(url).documents(keyspace), generator(10 * seed + id));
            }));
            const work = () => Promise.all(sites.map((site) => site.work(8)));
            for (let round = 0; round < 4; round++) {
                await whileCut(1 + faults(3), work);
                // The node dies after it has applied a write, whose response is lost.
                const victim = 1 + faults(3);
                onResponse = async (id) => {
                    if (id !== victim) return false;
                    onResponse = undefined;
                    await cluster.kill(id);
                    await cluster.serve(id);
                    return true;
                };
                await work();
                assert.equal(onResponse, undefined);
                await converge();
                if (round === 1) await whileCut(1, () => deleteDuringCut(sites, 'jam'));
            }
            assert.ok(lost > 20, `${lost} lost responses`);
            for (const key of KEYS) await checkProduct(sites, key);
        });
    }

    /** The delete removes what all sites have written before the cut, and nothing that they write during it. */
    async function deleteDuringCut(sites, key) {
        await sites[0].products.delete(key);
        for (const site of sites) {
            site.cents[key] = 0;
            site.removed.push(...site.added.filter((id) => id.startsWith(key)));
            await site.restock(key);
            await site.sell(key);
            await site.extend(key);
        }
    }

    async function checkProduct(sites, key) {
        const reads = await Promise.all(sites.map((site) => site.products.get(key)));
        for (const { value, conflicts } of reads) assert.deepEqual([value, conflicts], [reads[0].value, {}]);
        const { stock, tags, items } = reads[0].value;
        assert.equal(stock, sites.reduce((sum, site) => sum + site.cents[key], 0) / 100);
        const removed = sites.flatMap((site) => site.removed);
        const ids = sites.flatMap((site) => site.added).filter((id) => id.startsWith(key) && !removed.includes(id));
        assert.deepEqual(tags, ids.sort());
        assert.deepEqual(items.sort((a, b) => (a.id < b.id ? -1 : 1)), ids.map((id) => ({ id, qty: 1 })));
    }
});
