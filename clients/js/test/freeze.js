// `node freeze.js URL TOKEN` is a step of tests/released/make-fixtures.sh. It prints stored documents and views,
// and writes the database of an offline store to `device.v8`, as a structured clone.

import 'fake-indexeddb/auto';
import { writeFileSync } from 'node:fs';
import { serialize } from 'node:v8';
import { openDB } from 'idb';
import { connect } from 'polyarch';
import { openStore } from 'polyarch/offline';
import { eventually } from './cluster.js';
import { isWrite } from './offline/fixture.js';

const [url, token] = process.argv.slice(2);
const shop = connect(url, { token }).documents('shop');
for (const [stock, key] of ['deleted', 'held', 'pending', 'unanswered'].entries()) {
    await shop.put(`device/${key}`, { name: 'Pump', stock, tags: ['old'] });
}
const invoices = connect(url, { token }).documents('invoices');
for (const stage of ['open', 'paid', 'sent', 'steps']) await invoices.put(`device/${stage}`, { stage, total: '90.00' });

let network = fetch;
const store = await openStore(connect(url, { token, fetch: (...request) => network(...request) }), { user: 'ada' });
const local = store.documents('shop', { prefix: 'device/' });
const bills = store.documents('invoices', { prefix: 'device/' });
await eventually(() => store.status.isLoading, false);
// The store checks the schema at an edit, but only a node rejects a number of this length.
await local.edit('device/held', (pump) => (pump.name = 2n ** 70n + 1n));
await store.flushed();
// A guard rejects the first edit, so the store holds both.
const discount = (invoice) => (invoice.total = 80);
await store.batch().edit(bills, 'device/paid', discount).edit(bills, 'device/sent', discount).commit();
await store.flushed();

// The node applies the next write, but the device goes offline before the response.
const offline = () => Promise.reject(new Error('offline'));
network = async (address, init) => {
    const response = await fetch(address, init);
    if (!isWrite(init)) return response;
    network = offline;
    return offline();
};
await local.edit('device/unanswered', (pump) => (pump.stock += 10));
await eventually(() => network, offline);
await local.update('device/pending', (pump) => ({ ...pump, stock: pump.stock + 10, tags: ['new'] }));
await local.edit('device/created', (pump) => (pump.stock += 10), { default: { name: 'Pump', stock: 4 } });
await local.delete('device/deleted');
const opened = await bills.get('device/open');
await store
    .batch()
    .save(bills, opened, { ...opened.value, reminders: 1 })
    .update(bills, 'device/fee', () => ({ total: 5 }))
    .commit();
// A guard reads the stage, so each of these edits needs an upload of its own.
for (const stage of ['checked', 'sent']) await bills.edit('device/steps', (invoice) => (invoice.stage = stage));
await store.close();

const [{ name, version }] = await globalThis.indexedDB.databases();
const database = await openDB(name);
const stores = [];
for (const name of database.objectStoreNames) {
    const { store } = database.transaction(name);
    const indexes = Array.from(store.indexNames, (index) => [index, store.index(index).keyPath]);
    const options = { keyPath: store.keyPath, autoIncrement: store.autoIncrement };
    stores.push({ name, options, indexes, keys: await store.getAllKeys(), values: await store.getAll() });
}
writeFileSync('device.v8', serialize({ name, version, stores }));

// These writes leave a default and the receipt of a saved read in the data.
await shop.edit('saved', (jam) => (jam.stock += 1), { default: { name: 'Jam', stock: 5 } });
const saved = await shop.get('saved');
saved.value.stock += 1;
await shop.save(shop.restore(saved.dump()));

await shop.put('tea', { name: 'Tea', stock: 10, tags: ['green'] });
const form = await shop.get('tea');
form.value.stock = 9;
const view = await firstView({ where: { name: 'Tea' } });
const top = await firstView({ prefix: 'device/', sort: '-stock', limit: 2 });
const invoice = (await invoices.get('device/paid')).dump();
console.log(JSON.stringify({ document: form.dump(), view, top, invoice }, null, 2));

async function firstView(options) {
    for await (const view of shop.live(options)) return JSON.stringify(view);
}
