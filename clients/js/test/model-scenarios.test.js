// The scenarios of clients/model-scenarios.json, and what else a handle does with its model.

import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { after, it } from 'node:test';
import { TestCluster } from 'polyarch/testing';
import * as z from 'zod';
import { collect, DEADLINE_MS } from './cluster.js';

const file = `${process.env.POLYARCH_REPOSITORY}/clients/model-scenarios.json`;
const { scenarios } = JSON.parse(readFileSync(file, 'utf8'));
const cluster = await TestCluster.start(2);
const [paris, rome] = [1, 2].map((id) => cluster.client(id, { timeoutMs: DEADLINE_MS }));
after(() => cluster.stop());

function version(card, line, order) {
    const Card = z.object({ kind: z.literal('card'), last4: z.string(), ...card });
    const Line = z.object({ id: z.int(), qty: z.int().default(1), ...line });
    return z.object({
        title: z.string(),
        paid: z.boolean().default(false),
        price: z.string().meta({ format: 'decimal' }).default('0'),
        pay: z.discriminatedUnion('kind', [Card, z.object({ kind: z.literal('cash') })]).nullable().default(null),
        lines: z.array(Line).meta({ 'x-merge': 'list:id' }).default([]),
        updated_at: z.iso.datetime().nullable().default(null),
        ...order,
    });
}

const no = z.boolean().default(false);
const stock = z.int().meta({ 'x-merge': 'sum' }).default(10);
const MODELS = { old: version(), new: version({ settled: no }, { gift: no }, { stock }) };

function changed(order, { set = {}, add = {} }) {
    const copy = structuredClone(order);
    for (const [path, value] of Object.entries(set)) {
        const names = path.split('/').slice(1);
        const last = names.pop();
        names.reduce((outer, name) => outer[name], copy)[last] = value;
    }
    for (const [path, amount] of Object.entries(add)) copy[path.slice(1)] += amount;
    return copy;
}

function perform(key, step) {
    const model = MODELS[step.model];
    const orders = [paris, rome][step.site - 1].documents('orders', model);
    if (step.do === 'put') return orders.put(key, step.value);
    return step.do === 'delete' ? orders.delete(key) : orders.update(key, (order) => model.parse(changed(order, step)));
}

it('two versions of a model give each scenario its result', async () => {
    for (const model of Object.values(MODELS)) await paris.ensure('orders', model);
    for (const { name, stored } of scenarios) if (stored) await paris.documents('orders').put(name, stored);
    await cluster.cut(2);
    for (const { name, steps } of scenarios) for (const step of steps) await perform(name, step);
    await cluster.heal(2);
    for (const { name, result, remnants = [] } of scenarios) {
        for (const db of [paris, rome]) {
            const read = await db.documents('orders', MODELS.new).get(name);
            const paths = read.remnants.map(({ path }) => path);
            const stored = JSON.parse(read.text ?? null);
            assert.deepEqual([name, stored, read.conflicts, paths], [name, result, {}, remnants]);
        }
    }
});

it('reads, queries and additions use the defaults', async () => {
    const orders = await paris.ensure('defaults', MODELS.new);
    await paris.documents('defaults').put('a', { title: 'Tea', price: '19.90' });
    assert.deepEqual((await orders.get('a')).value, MODELS.new.parse({ title: 'Tea', price: '19.90' }));
    assert.deepEqual([await orders.count({ paid: false }), await orders.sum({}, 'stock')], [1, 10]);
    const [[, selected]] = await collect(orders.find({ paid: false }, { fields: ['price'] }));
    assert.deepEqual(selected.value, { price: '19.90' });
    await orders.add('a', 'stock', -1);
    assert.equal((await orders.get('a')).value.stock, 9);
});

it('a write inside an absent object keeps its default', async () => {
    const credit = z.int().meta({ 'x-merge': 'sum' }).default(0);
    const wallet = z.object({ currency: z.string(), credit }).default({ currency: 'EUR', credit: 10 });
    const customers = await paris.ensure('customers', z.object({ name: z.string(), wallet }));
    const stored = { add: {}, own: { wallet: { currency: 'GBP' } }, set: {} };
    for (const key of Object.keys(stored)) await paris.documents('customers').put(key, { name: 'A', ...stored[key] });
    for (const key of ['add', 'own']) await customers.add(key, '/wallet/credit', -1);
    await customers.set('set', '/wallet/currency', 'GBP');
    const wallets = (await collect(customers.scan())).map(([, { value }]) => Object.values(value.wallet).sort());
    assert.deepEqual(wallets, [[9, 'EUR'], [-1, 'GBP'], [10, 'GBP']]);
});

it('a generated default is new for each object, and is stored by the next edit', async () => {
    const id = z.string().default(randomUUID);
    const Note = z.object({ id, title: z.string(), parts: z.array(z.object({ id })) });
    const notes = await paris.ensure('generated', Note);
    await notes.put('a', { title: '', parts: [{}, {}] });
    await notes.edit('b', (note) => Object.assign(note, { title: '', parts: [] }));
    await paris.documents('generated').put('c', { title: '', parts: [] });
    await notes.edit('c', (note) => (note.title = 'Old'));
    const stored = (await collect(paris.documents('generated').scan())).map(([, read]) => read.value);
    const ids = [...stored, ...stored[0].parts].map((one) => one.id);
    assert.equal(new Set(ids.filter(Boolean)).size, 5);
});

it('a sum of decimal strings is read as a string', async () => {
    const total = z.string().meta({ format: 'decimal', 'x-merge': 'sum' });
    const accounts = await paris.ensure('accounts', z.object({ total }));
    await accounts.put('a', { total: '19.90' });
    await accounts.edit('a', (account) => (account.total = '20.50'));
    assert.deepEqual((await accounts.get('a')).value, { total: '20.5' });
});

it('an unknown member is removed only in place, and never passes to another element', async () => {
    const Old = z.object({ rows: z.array(z.object({ n: z.int() })) });
    const tables = await paris.ensure('unknown', Old);
    await paris.documents('unknown').put('a', { legacy: 1, rows: [{ n: 1, note: 'x' }, { n: 2 }] });
    await assert.rejects(tables.update('a', () => ({ rows: [{ n: 3 }, { n: 2 }] })), /change the elements in place/);
    await tables.update('a', (table) => Old.parse({ rows: [...table.rows].reverse() }));
    assert.deepEqual((await tables.get('a')).value, { legacy: 1, rows: [{ n: 2 }, { n: 1, note: 'x' }] });
    await tables.edit('a', (table) => {
        delete table.legacy;
        table.rows[1].n = 5;
        table.rows.push({ n: 6 });
    });
    assert.deepEqual((await tables.get('a')).value, { rows: [{ n: 2 }, { n: 5, note: 'x' }, { n: 6 }] });
});

it('a default is the input of its field, also in a document that fails a check', async () => {
    const rows = z.array(z.object({ id: z.string().default(randomUUID) }));
    const cents = z.number().default(5).transform((euros) => euros * 100);
    const bills = await paris.ensure('inputs', z.object({ n: z.int().min(0), cents, rows }));
    for (const n of [1, -1]) {
        await bills.put('a', { n, rows: [{}, {}] });
        const { value } = await bills.get('a');
        assert.deepEqual([value.cents, value.rows[0].id === value.rows[1].id], [5, false]);
    }
});

it('an edit in place leaves each unknown member where it is', async () => {
    const part = z.object({ size: z.enum(['s', 'm']) }).nullable();
    const tables = await paris.ensure('placed', z.object({ part, rows: z.array(z.object({ n: z.int() })) }));
    await paris.documents('placed').put('a', { part: { size: 'xl', x: 1 }, rows: [{ n: 1, x: 1 }, { n: 2 }] });
    await tables.edit('a', (table) => {
        table.part.size = 's';
        table.rows[0].n = 3;
        table.rows[1].n = 1;
    });
    assert.deepEqual((await tables.get('a')).value, { part: { size: 's', x: 1 }, rows: [{ n: 3, x: 1 }, { n: 1 }] });
});

it('a default function runs for each write', async () => {
    let user = 'ada';
    const notes = await paris.ensure('authors', z.object({ by: z.string().default(() => user) }));
    for (user of ['ada', 'ada', 'bob', 'eve']) {
        await notes.put('a', {});
        assert.deepEqual((await paris.documents('authors').get('a')).value, { by: user });
    }
});

it('the default of a sum in a new object counts once', async () => {
    const credit = z.object({ left: z.int().default(10).meta({ 'x-merge': 'sum' }) });
    const model = z.object({ credits: z.record(z.string(), credit).default({}), spare: credit.optional() });
    const rooms = await paris.ensure('credits', model);
    await rooms.put('a', {});
    const reads = [await rooms.get('a'), await rooms.get('a')];
    await rooms.save(reads[0], { credits: { x: { left: 9 } }, spare: { left: 9 } });
    await rooms.save(reads[1], { credits: { x: { left: 8 } }, spare: { left: 8 } });
    assert.deepEqual((await rooms.get('a')).value, { credits: { x: { left: 7 } }, spare: { left: 7 } });
});

it('the removal of one of two elements that look equal is rejected', async () => {
    const model = z.object({ rows: z.array(z.object({ n: z.int() })) });
    const tables = await paris.ensure('twins', model);
    await paris.documents('twins').put('a', { rows: [{ n: 1, x: 'A' }, { n: 1, x: 'B' }] });
    const withoutFirst = ({ rows }) => model.parse({ rows: rows.slice(1) });
    await assert.rejects(tables.update('a', withoutFirst), { name: 'InvalidValueError' });
});
