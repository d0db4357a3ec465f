// Times and decimals that the three clients exchange. The command line stands for the Rust client.

import assert from 'node:assert/strict';
import { after, before, describe, it } from 'node:test';
import { anyOf, atLeast, connect, oneOf } from 'polyarch';
import { Cluster, collect, DEADLINE_MS, run } from './cluster.js';

const PYTHON = `
import sys, polyarch
from dataclasses import make_dataclass
from datetime import UTC, datetime
from decimal import Decimal
Payment = make_dataclass("Payment", [("paid", datetime), ("amount", Decimal)])
payments = polyarch.connect(sys.argv[1]).documents("doc", Payment)
march = datetime(2026, 3, 1, tzinfo=UTC)
payments.put("python", Payment(march.replace(microsecond=250000), Decimal("12.00")))
for field, least in [("paid", march), ("amount", Decimal("9.50"))]:
    print(*(key for key, _ in payments.find({field: polyarch.at_least(least)}, sort=field)))
`;

describe('types of paths', () => {
    const cluster = new Cluster([1]);
    before(() => cluster.start());
    after(() => cluster.remove());

    it('let each client find and sort the times and decimals of the others', async (context) => {
        const db = connect(cluster.urls, { token: cluster.token, timeoutMs: DEADLINE_MS });
        const payments = db.documents('doc');
        const march = new Date('2026-03-01');
        await payments.put('script', { paid: march, amount: 9.5 });
        await cluster.cli('put', 'doc', 'command', '{"paid": "2026-02-28T19:00:01-05:00", "amount": "100"}');
        const warn = context.mock.method(console, 'warn', () => {});
        assert.deepEqual([await payments.sum({}, 'amount'), await payments.sum({}, 'amount')], [9.5, 9.5]);
        assert.deepEqual(warn.mock.calls.map((call) => call.arguments[0].includes('/amount=number')), [true]);

        await db.setType('doc', 'paid', 'time');
        assert.deepEqual(await db.setType('doc', 'amount', 'integer'), { count: 1, keys: ['script'], complete: true });
        await db.setType('doc', 'amount', 'number');
        assert.deepEqual(await db.types('doc'), { '/amount': 'number', '/paid': 'time' });
        await assert.rejects(payments.patch('script', { paid: 'today' }), /`\/paid` has the type time/);
        const order = ['script', 'python', 'command'];
        for (const indexes of [[], ['/paid', '/amount']]) {
            for (const path of indexes) await cluster.cli('index', 'add', 'doc', path);
            const { stdout } = await run(process.env.POLYARCH_PYTHON, ['-c', PYTHON, cluster.urls[0]]);
            assert.equal(stdout, `${order.join(' ')}\n`.repeat(2));
            for (const [sort, least] of [['/paid', march], ['/amount', 9.5]]) {
                const found = await collect(payments.find({ [sort]: atLeast(least) }, { sort }));
                assert.deepEqual(found.map(([key]) => key), order);
                const condition = `${sort}>=${JSON.stringify(least)}`;
                const listed = await cluster.cli('find', 'doc', condition, '--sort', sort, '--keys-only');
                assert.equal(listed, order.join('\n'));
            }
        }
    });

    it('give every read numbers for decimal strings, and write only those that change', async () => {
        const db = connect(cluster.urls, { token: cluster.token, timeoutMs: DEADLINE_MS });
        const tills = db.documents('doc');
        await db.setType('doc', '/till/*', 'number');
        await db.setType('doc', '/till/code', 'string');
        const stored = { cash: '100', code: '007', fee: '0.50', huge: '9007199254740993', long: '20000000.123456789' };
        await tills.put('till', { till: stored });
        const reads = [await tills.get('till'), (await tills.getMany(['till'])).get('till')];
        for await (const [, read] of tills.scan({ prefix: 'till', context: false })) reads.push(read);
        for await (const [, read] of tills.find({ '/till/cash': 100 })) reads.push(read);
        for await (const view of tills.live({ prefix: 'till' })) {
            reads.push(view.get('till'));
            break;
        }
        const numbers = { ...stored, cash: 100, fee: 0.5, huge: 9007199254740993n };
        assert.deepEqual(reads.map((read) => read.value.till), Array(5).fill(numbers));

        await assert.rejects(tills.edit('till', ({ till }) => (till.long += 5)), /more digits than a number/);
        const form = tills.restore(reads[0].dump());
        form.value.till.cash += form.value.till.fee;
        await tills.save(form);
        assert.deepEqual(JSON.parse(await cluster.cli('get', 'doc', 'till')).till, { ...stored, cash: 100.5 });
    });

    const third = `33.${'3'.repeat(26)}`;
    const add = ([one, other]) => one.value + other.value;

    async function numericDocuments() {
        const db = connect(cluster.urls, { token: cluster.token, timeoutMs: DEADLINE_MS });
        for (const path of ['/v', '/total', '/rows/*/v']) await db.setType('doc', path, 'number');
        return db.documents('doc');
    }

    async function withConflict(key, values, path = 'v') {
        const shop = await numericDocuments();
        await shop.put(key, { [path]: null });
        const reads = [await shop.get(key), await shop.get(key)];
        for (const value of values) await shop.save(reads.pop(), { [path]: value });
        return shop;
    }

    it('give a resolver numbers', async () => {
        const shop = await withConflict('added', ['100', '5']);
        await shop.resolve('added', { '/v': add });
        assert.equal((await shop.get('added')).text, '{"v":105}');
    });

    it('give a resolver a number for a string that only a candidate has', async () => {
        const shop = await withConflict('hidden', ['100', 5]);
        assert.equal(add((await shop.get('hidden')).conflicts['/v']), 105);
    });

    it('keep the spelling of the candidate that a resolver chooses', async () => {
        const shop = await withConflict('chosen', [[{ v: '1.50' }], [{ v: '2.50' }]], 'rows');
        const read = shop.restore((await shop.get('chosen')).dump());
        await shop.resolve(read, { '/rows': (all) => all.find(({ value }) => value[0].v === 1.5) });
        assert.equal((await shop.get('chosen')).text, '{"rows":[{"v":"1.50"}]}');
    });

    it('reject a resolver that joins or rounds a long decimal', async () => {
        const shop = await withConflict('joined', ['1', third]);
        for (const resolver of [add, ([one, other]) => one.value - other.value]) {
            await assert.rejects(shop.resolve('joined', { '/v': resolver }), /more digits than a number/);
        }
    });

    for (const [v, change] of [
        ['20000000.123456789', (d) => (d.v -= 1)],
        ['20000000.123456789', (d) => (d.v = 5 + d.v)],
        [third, (d) => (d.total += d.v)],
        [third, (d) => (d.v += 1e-7)],
        [third, (d) => (d.rows = [{ v: 1 + d.v + 2 }])],
    ]) {
        it(`reject ${change} for a long decimal`, async () => {
            const shop = await numericDocuments();
            await shop.put('long', { v, total: 1 });
            await assert.rejects(shop.edit('long', change), /more digits than a number/);
            assert.deepEqual((await shop.get('long')).value, { v, total: 1 });
        });
    }

    it('let a program copy, move, replace and exactly compute a long decimal', async () => {
        const shop = await numericDocuments();
        const expected = { v: third, total: 2, rows: [{ v: third }, { v: `1${third}` }, { v: 1 / 3 }] };
        await shop.put('exact', expected);
        for (const change of [
            (d) => d.rows.reverse(),
            (d) => Object.assign(d, { total: `-${d.v}`, copy: d.v, note: `1 of ${d.v}` }),
            (d) => (d.v = `1.${'3'.repeat(28)}e+2`),
            (d) => (d.v = 133.33),
        ]) {
            await shop.edit('exact', change);
            change(expected);
            assert.deepEqual((await shop.get('exact')).value, expected);
        }
    });

    it('reject a put that joins or rounds a long decimal that its transaction has read', async () => {
        const db = connect(cluster.urls, { token: cluster.token, timeoutMs: DEADLINE_MS });
        await db.createKeyspace('bank', 'doc', { certified: true });
        await db.setType('bank', 'v', 'number');
        const bank = db.documents('bank');
        await bank.put('from', { v: third });
        const put = (key, compute) => db.transaction(async (tx) => {
            const { value } = await tx.get(bank, 'from');
            value.v = compute(value.v);
            tx.put(bank, key, value);
        });
        for (const [key, compute] of [['from', (v) => v + 5], ['from', (v) => v - 5], ['to', (v) => 5 + v]]) {
            await assert.rejects(put(key, compute), /more digits than a number/);
        }
        await put('to', () => 1 / 3);
        await put('to', (v) => v);
        assert.deepEqual((await bank.get('to')).value, { v: third });
    });

    it('convert the declared numbers of a default, and keep its other strings', async () => {
        const db = connect(cluster.urls, { token: cluster.token, timeoutMs: DEADLINE_MS });
        await db.createKeyspace('tills', 'doc');
        for (const field of ['cash', 'float']) await db.setType('tills', field, 'number');
        await db.addRule('tills', '/sold', '@sum');
        const tills = db.documents('tills');
        const sell = (till) => Object.assign(till, { cash: till.cash + 5, sold: till.sold + 1, code: till.code + 7 });
        for (const way of ['edit', 'update']) {
            await tills[way](way, sell, { default: { cash: '100', sold: '10', code: '01', float: '2.50' } });
            const { value, text } = await tills.get(way);
            assert.deepEqual(value, { cash: 105, sold: 11, code: '017', float: 2.5 });
            assert.match(text, /"2.50"/);
        }
    });

    it('leave a cursor valid for the same conditions in another order', async () => {
        const pairs = connect(cluster.urls, { token: cluster.token, timeoutMs: DEADLINE_MS }).documents('doc');
        for (const b of [1, 2]) await pairs.put(`pair/${b}`, { a: 1, b });
        const options = { sort: 'b', limit: 1 };
        const { next } = await pairs.findPage(anyOf({ a: 1, b: oneOf(1, 2) }, { a: 2 }), options);
        const page = await pairs.findPage(anyOf({ a: 2 }, { b: oneOf(2, 1), a: 1 }), { ...options, after: next });
        assert.equal(page.items[0][0], 'pair/2');
    });
});
