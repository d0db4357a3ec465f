// Queries, indexes, the two forms of reads, and their pages, against one node.

import assert from 'node:assert/strict';
import { after, before, describe, it } from 'node:test';
import {
    absent,
    allOf,
    atLeast,
    atMost,
    connect,
    exists,
    greaterThan,
    lessThan,
    notEqual,
    oneOf,
    startsWith,
    text,
} from 'polyarch';
import { Cluster, collect, DEADLINE_MS, eventually } from './cluster.js';

const ORDERS = [
    ['a', { customer: 'ada', total: 0.1, tags: ['gift'], 'a/b': 1, at: new Date(0), id: 2n ** 60n }],
    ['b', { customer: 'ada', total: 0.2, note: null, id: 2n ** 60n + 1n }],
    ['c', { customer: 'grace', total: 30, note: { op: 'exists' } }],
    ['d', { total: 4, tags: ['web', 'gift'] }],
];
const MANY_KEYS = Array.from({ length: 2_600 }, (_, at) => String(1_000 + at));

/**
 * @param {AsyncIterable<[string, unknown]>} entries
 * @returns {Promise<string[]>}
 */
async function keysOf(entries) {
    return (await collect(entries)).map(([key]) => key);
}

/**
 * @param {number} status
 * @param {string} code
 * @returns {Response}
 */
function problem(status, code) {
    return Response.json({ type: `urn:polyarch:problem:${code}`, code, status, detail: code }, { status });
}

/** @type {typeof fetch} It omits the request for the lean form. */
const inFullForm = (url, init) => fetch(url, { ...init, headers: { ...init.headers, Accept: '*/*' } });

const cluster = new Cluster([1]);
const open = (options) => connect(cluster.urls, { token: cluster.token, timeoutMs: DEADLINE_MS, ...options });

describe('documents', () => {
    let db;
    let orders;

    before(async () => {
        await cluster.start();
        db = open();
        for (const keyspace of ['orders', 'many']) await db.createKeyspace(keyspace, 'doc');
        orders = db.documents('orders');
        await orders.putMany(ORDERS);
        await db.documents('many').putMany(MANY_KEYS.map((key, at) => [key, { next: key, rank: -at }]));
    });
    after(() => cluster.remove());

    it('are found by each operator, and by plain values that are always data', async () => {
        const cases = [
            [{}, 'abcd'],
            [{ customer: 'ada', total: 0.2 }, 'b'],
            [{ customer: notEqual('ada') }, 'c'],
            [{ customer: oneOf('grace', 'alan') }, 'c'],
            [{ customer: oneOf() }, ''],
            [{ customer: startsWith('gr') }, 'c'],
            [{ total: lessThan(4) }, 'ab'],
            [{ total: atMost(4) }, 'abd'],
            [{ total: greaterThan(4) }, 'c'],
            [{ total: allOf(atLeast(0.2), lessThan(30)) }, 'bd'],
            [{ note: exists() }, 'bc'],
            [{ note: absent() }, 'ad'],
            [{ note: null }, 'b'],
            [{ '/tags/*': allOf('gift', 'web') }, 'd'],
            [{ tags: ['gift'] }, 'a'],
            [{ 'a/b': 1, at: atMost(new Date(1)) }, 'a'],
            [{ id: 2n ** 60n + 1n }, 'b'],
            [JSON.parse('{"note": {"op": "exists"}}'), 'c'],
            [JSON.parse('{"note": {"comparisons": [{"op": "exists"}]}}'), ''],
            [JSON.parse('{"__proto__": 1}'), ''],
        ];
        for (const [where, keys] of cases) {
            assert.deepEqual([where, await keysOf(orders.find(where))], [where, [...keys]]);
            assert.equal(await orders.count(where), keys.length);
        }
    });

    it('are not queried with a condition that would be dropped', async () => {
        const conditions = [undefined, atLeast(undefined), oneOf(1, undefined), allOf(undefined), NaN, exists];
        const nested = { address: { city: exists() } };
        const invalid = [undefined, null, 'a', [], new Map([['a', 1]]), { [Symbol()]: 1 }, { '*': 1 }, nested];
        for (const where of [...invalid, ...conditions.map((total) => ({ total }))]) {
            await assert.rejects(orders.find(where).next(), TypeError);
            await assert.rejects(orders.count(where), TypeError);
            assert.throws(() => orders.live({ where }), TypeError);
        }
        for (const method of ['scan', 'keys', 'watch']) {
            await assert.rejects(async () => orders[method]({ where: { total: 4 } }).next(), /no option `where`/);
        }
        for (const call of [() => exists(false), () => allOf(), () => JSON.stringify({ total: atLeast(1) })]) {
            assert.throws(call, TypeError);
        }
        await assert.rejects(orders.sum({}), TypeError);
        await assert.rejects(orders.findPage({}, { limit: 0 }), TypeError);
        await assert.rejects(orders.find({}, { sort: '/tags/*' }).next(), { name: 'RejectedError', code: 'malformed' });
        await assert.rejects(db.documents('lww').count({}), { code: 'wrong-kind' });
    });

    it('are sorted, limited and paged', async () => {
        const sorted = { sort: 'total', reverse: true };
        assert.deepEqual(await keysOf(orders.find({}, { ...sorted, limit: 3 })), ['c', 'd', 'b']);
        assert.deepEqual(await keysOf(orders.find({}, { start: Buffer.from('b'), end: 'd' })), ['b', 'c']);
        assert.deepEqual(await keysOf(orders.find({}, { prefix: 'd' })), ['d']);
        assert.deepEqual(await keysOf(orders.find({}, { limit: 0 })), []);
        const first = await orders.findPage({}, { ...sorted, limit: 3, after: null });
        const last = await open().documents('orders').findPage({}, { ...sorted, after: first.next });
        assert.deepEqual([await keysOf(first.items), await keysOf(last.items)], [['c', 'd', 'b'], ['a']]);
        assert.equal(last.next, null);

        const many = db.documents('many');
        assert.deepEqual(await keysOf(many.find({}, { context: false })), MANY_KEYS);
        const page = await many.findPage({}, { limit: 1_001, context: false });
        assert.deepEqual(await keysOf(page.items), MANY_KEYS.slice(0, 1_001));
        assert.deepEqual(await keysOf(many.find({}, { after: page.next, limit: 1 })), [MANY_KEYS[1_001]]);
    });

    it('are found and counted across pages that are empty before the end', async () => {
        const slicing = async (url, init) => {
            const { after, ...query } = JSON.parse(init.body);
            if (after === 'slice') return fetch(url, { ...init, body: JSON.stringify(query) });
            if (after !== undefined) return fetch(url, init);
            return Response.json({ items: [], totals: null, next: 'slice', index: null, examined: 100 });
        };
        const sliced = open({ fetch: slicing }).documents('orders');
        assert.deepEqual(await keysOf(sliced.find({ customer: 'ada' })), ['a', 'b']);
        const { items, examined } = await sliced.findPage({ customer: 'ada' });
        assert.deepEqual([items.length, examined], [2, 104]);
        assert.equal(await sliced.count({ customer: 'ada' }), 2);
    });

    it('reports by periods and values, as numbers or exact strings', async () => {
        const options = { by: ['at:day', 'customer'], zone: 'America/Lima', sum: 'id', max: ['total', 'at'] };
        const [undated, dated] = await orders.report({ customer: 'ada' }, options);
        assert.deepEqual([undated.group['at:day'], undated.sum.id, undated.max.at], [null, 2n ** 60n + 1n, null]);
        assert.deepEqual([dated.group, dated.max.total], [{ 'at:day': '1969-12-31', customer: 'ada' }, 0.1]);
        const largest = await orders.report({ customer: 'ada' }, { by: 'customer', avg: 'id', top: 1, strings: true });
        assert.deepEqual(largest.map((row) => [row.count, row.avg.id]), [[2, `${2n ** 60n}.5`]]);
        await assert.rejects(orders.report({}, { timeZone: 'UTC' }), /`zone`/);
    });

    it('have exact sums, also by group', async () => {
        assert.equal(await orders.sum({ customer: 'ada' }, 'total'), 0.3);
        assert.equal(await orders.sum({}, 'id'), 2n ** 61n + 1n);
        assert.equal(await orders.sum({}, 'total', { prefix: 'none' }), 0);
        assert.deepEqual(await orders.totals({}, { sum: 'total', by: 'customer' }), [
            { count: 1, sum: 4 },
            { group: 'ada', count: 2, sum: 0.3 },
            { group: 'grace', count: 1, sum: 30 },
        ]);
    });

    it('are found by an index while it exists', async () => {
        const paths = ['/customer', '/total'];
        const where = { customer: 'grace' };
        await db.addIndex('orders', ['customer', 'total']);
        await db.addIndex('orders', paths);
        const states = async () => (await db.indexes('orders')).map((index) => [index.paths, index.state]);
        await eventually(states, [[paths, 'ready']]);
        assert.deepEqual(await orders.explain(where), { index: paths, examined: 1 });
        await db.removeIndex('orders', paths);
        await eventually(states, []);
        assert.deepEqual(await orders.explain(where), { index: null, examined: 4 });
        await assert.rejects(db.removeIndex('orders', paths), { name: 'RejectedError' });
        await assert.rejects(db.addIndex('orders', '/total'), TypeError);
    });

    it('enter and leave a view with conditions, also from a stored copy', async () => {
        const docs = db.documents('doc');
        const options = { prefix: 'card/', where: { owner: 'ada' } };
        const until = async (views, keys) => {
            for (;;) {
                const { value } = await views.next();
                if (value.isSynced && [...value.keys()].sort().join() === keys) return value;
            }
        };
        await docs.putMany([['card/1', { owner: 'ada' }], ['card/2', { owner: 'grace' }]]);
        const views = docs.live(options);
        await until(views, 'card/1');
        await docs.patch('card/2', { owner: 'ada' });
        await until(views, 'card/1,card/2');
        await docs.patch('card/1', { owner: 'grace' });
        const stored = JSON.stringify(await until(views, 'card/2'));
        await views.return();

        await docs.putMany([['card/2', {}], ['card/3', { owner: 'ada' }], ['card/4', {}]]);
        const resumed = docs.live({ ...options, stored });
        await until(resumed, 'card/3');
        await resumed.return();
        await assert.rejects(docs.live({ prefix: 'card/', stored }).next(), /another `where`/);
    });

    it('are the same in both forms, and saved by their differences from the read', async () => {
        const numbers = '[1e18, 1.0, 18446744073709551615, -9007199254740993, 0.30000000000000004, "1234567890123456"]';
        const stored = db.values('doc', text);
        await stored.put('form/null', 'null');
        await stored.put('form/object', `{"__proto__": {"id": 9007199254740993}, "numbers": ${numbers}, "n": 0}`);
        const [lean, full] = [db, open({ fetch: inFullForm })].map((client) => client.documents('doc'));
        const keys = ['form/null', 'form/object'];
        const readers = {
            get: async (docs) => new Map([[keys[0], await docs.get(keys[0])], [keys[1], await docs.get(keys[1])]]),
            getMany: (docs) => docs.getMany(['form/absent', ...keys]),
            scan: async (docs) => new Map(await collect(docs.scan({ prefix: 'form/' }))),
            find: async (docs) => new Map(await collect(docs.find({}, { prefix: 'form/' }))),
            live: async (docs) => {
                for await (const view of docs.live({ prefix: 'form/' })) return view;
            },
        };
        const visible = (reads) => [...reads].map(([key, one]) => [key, one.exists, one.value, one.conflicts]);
        for (const read of Object.values(readers)) {
            const reads = await read(lean);
            assert.deepEqual(visible(reads), visible(await read(full)));
            assert.deepEqual([[...reads.keys()], reads.get(keys[0]).value], [keys, null]);
            const object = reads.get(keys[1]);
            assert.deepEqual(object.value.numbers.slice(0, 4), [1e18, 1, 2n ** 64n - 1n, -(2n ** 53n) - 1n]);
            assert.deepEqual(Object.entries(object.value)[0], ['__proto__', { id: 2n ** 53n + 1n }]);
            const copy = JSON.stringify(reads);
            object.value.n++;
            assert.equal(JSON.stringify(reads), copy, 'a stored view has no unsaved changes');
            await lean.save(lean.restore(object.dump()));
        }
        const { value, conflicts } = await lean.get(keys[1]);
        assert.deepEqual([value.n, conflicts], [5, {}]);
        assert.match(await stored.get(keys[1]), /\[1e\+?18,1\.0,/, 'an unchanged field is not written');
    });

    it('have values of their own, if one call reads a key twice', async () => {
        const [one, other] = (await orders.getMany(['a', Buffer.from('a')])).values();
        one.value.tags.pop();
        assert.deepEqual(other.value.tags, ['gift']);
        const abandoned = db.transaction(async (tx) => {
            (await tx.get(orders, 'a')).value.tags.pop();
            throw new Error((await tx.get(orders, 'a')).value.tags[0]);
        });
        await assert.rejects(abandoned, { message: 'gift' });
    });

    it('are read-only without a context', async () => {
        const options = { prefix: 'd', context: false };
        const full = open({ fetch: inFullForm }).documents('orders');
        const expected = { name: 'TypeError', message: /"d" was read with `context: false`/ };
        for (const entries of [orders.scan(options), full.scan(options), orders.find({}, options)]) {
            const [[, read]] = await collect(entries);
            assert.deepEqual([read.exists, read.value], [true, ORDERS[3][1]]);
            const writes = [
                () => orders.save(read, {}),
                () => db.batch().save(orders, read, {}),
                () => db.transaction((tx) => tx.save(orders, read, {})),
                () => orders.resolve(read, {}),
                () => orders.discardRemnants(read),
                () => read.dump(),
            ];
            for (const write of writes) await assert.rejects(async () => write(), expected);
        }
        assert.deepEqual((await orders.get('d')).value, ORDERS[3][1]);
    });

    it('are listed one page ahead, which is requested again after a failure', async () => {
        let requests = 0;
        let hasFailed = false;
        const failingOnce = (url, init) => {
            if (++requests !== 3) return fetch(url, init);
            hasFailed = true;
            return problem(400, 'malformed');
        };
        const keys = [];
        for await (const key of open({ fetch: failingOnce }).documents('many').keys()) {
            keys.push(key);
            if (keys.length === 1) assert.equal(requests, 1);
            if (keys.length !== 600) continue;
            await eventually(() => hasFailed, true);
            await orders.get('a');
            assert.equal(requests, 3);
        }
        assert.deepEqual([keys, requests], [MANY_KEYS, 5]);
    });
});
