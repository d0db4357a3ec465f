// What programs for the released clients can name, and what they have stored. `freeze.js` writes the latter.

import 'fake-indexeddb/auto';
import assert from 'node:assert/strict';
import { existsSync, readdirSync, readFileSync, renameSync, rmSync } from 'node:fs';
import { after, before, describe, it } from 'node:test';
import { deserialize } from 'node:v8';
import { deleteDB, openDB } from 'idb';
import { connect } from 'polyarch';
import { openStore } from 'polyarch/offline';
import { Cluster, DEADLINE_MS, eventually, run } from './cluster.js';
import { publicNames } from './names.js';

const FIXTURES = `${process.env.POLYARCH_REPOSITORY}/tests/released/fixtures`;

const storedBy = (release) => JSON.parse(readFileSync(`${FIXTURES}/${release}/javascript-stored.json`, 'utf8'));
const disconnected = () => connect('http://127.0.0.1:1', { fetch: () => Promise.reject(new Error('offline')) });

it('the package has every public name of the released clients', async () => {
    const files = readdirSync(FIXTURES).map((release) => `${FIXTURES}/${release}/javascript-names.txt`);
    const released = files.filter(existsSync).flatMap((file) => readFileSync(file, 'utf8').trim().split('\n'));
    assert.ok(released.includes('member ConnectOptions.timeoutMs'));
    const declared = publicNames();
    assert.deepEqual(released.filter((name) => !declared.includes(name)), []);
    for (const [kind, name, entry = 'polyarch'] of released.map((line) => line.split(' '))) {
        // React is not installed here.
        if (kind === 'value' && entry !== 'polyarch/react') assert.ok(name in (await import(entry)), name);
    }
});

for (const release of ['0.6.0', '0.7.0', '0.8.0', '0.9.0']) {
    it(`the document and the views that ${release} stored are restored`, async () => {
        const stored = storedBy(release);
        const shop = disconnected().documents('shop');
        const tea = { name: 'Tea', stock: 10, tags: ['green'] };
        assert.deepEqual(shop.restore(stored.document).value, { ...tea, stock: 9 });
        const view = await first(shop.live({ where: { name: 'Tea' }, stored: stored.view }));
        assert.deepEqual(view.get('tea').value, tea);
        if (!stored.top) return;
        const top = await first(shop.live({ prefix: 'device/', sort: '-stock', limit: 2, stored: stored.top }));
        assert.deepEqual([...top.keys()], ['device/unanswered', 'device/pending']);
        if (!stored.invoice) return;
        assert.equal(disconnected().documents('invoices').restore(stored.invoice).value.total, 90);
    });
}

for (const release of ['0.7.0', '0.8.0', '0.9.0']) {
    describe(`with the data directory of ${release}`, { timeout: 3 * DEADLINE_MS }, () => useDataOf(release));
}

function useDataOf(release) {
    const hasBatches = release !== '0.7.0';
    const hasGuardedSteps = hasBatches && release !== '0.8.0';
    const cluster = new Cluster([1]);
    let db;
    before(async () => {
        await cluster.start();
        await cluster.kill(0, 'SIGTERM');
        const data = `${cluster.directory}/data/node-1`;
        await run('tar', ['-xzf', `${FIXTURES}/${release}/sled.tar.gz`, '-C', `${cluster.directory}/data`]);
        rmSync(data, { recursive: true });
        renameSync(`${cluster.directory}/data/data`, data);
        await cluster.serve(1);
        db = connect(cluster.urls, { token: await cluster.cli('user', 'token', 'ada'), timeoutMs: DEADLINE_MS });
    });
    after(() => cluster.remove());

    it('a stored form that is submitted twice counts once', async () => {
        const shop = db.documents('shop');
        const submit = () => shop.save(shop.restore(storedBy(release).document));
        await submit();
        await submit();
        assert.equal((await shop.get('tea')).value.stock, 9);
    });

    it('an offline store lists its held edit, and uploads each pending edit once', async (context) => {
        await createDatabase(deserialize(readFileSync(`${cluster.directory}/data/device.v8`)));
        let store = await openStore(disconnected(), { user: 'ada' });
        context.after(() => store.close());
        const stocks = () => store.documents('shop', { prefix: 'device/' }).snapshot().map(({ value }) => value.stock);
        await eventually(stocks, [14, 1, 12, 13]);
        assert.equal(store.status.pending, 4 + (hasBatches ? 2 : 0) + (hasGuardedSteps ? 1 : 0));
        await store.close();

        const shop = db.documents('shop');
        await shop.add('device/pending', 'stock', 100);
        store = await openStore(db, { user: 'ada' });
        const held = (await store.flushed()).map(({ key, path, before, reason }) => [key, path, before, reason]);
        assert.deepEqual(held[0], ['device/held', '/name', 'Pump', 'rejected']);
        assert.equal(held.length, hasBatches ? 3 : 1);
        const uploaded = {
            created: { name: 'Pump', stock: 14 },
            deleted: undefined,
            pending: { name: 'Pump', stock: 112, tags: ['new'] },
            unanswered: { name: 'Pump', stock: 13, tags: ['old'] },
        };
        for (const key in uploaded) assert.deepEqual((await shop.get(`device/${key}`)).value, uploaded[key]);
        await eventually(stocks, [14, 1, 112, 13]);
        if (hasBatches) await checkBatches(cluster, store, db.documents('invoices'));
        if (hasGuardedSteps) await checkGuardedSteps(cluster);
    });
}

/** The pending batch is uploaded, and the batch that a guard has rejected can be retried as a whole. */
async function checkBatches(cluster, store, invoices) {
    assert.deepEqual((await invoices.get('device/open')).value, { stage: 'open', total: 90, reminders: 1 });
    assert.deepEqual((await invoices.get('device/fee')).value, { total: 5 });
    const [, paid, sent] = await store.held();
    assert.deepEqual([paid.guard, paid.guarded.path, sent.batch], ['paid-is-final', '/total', paid.batch]);
    await cluster.cli('user', 'grant', 'ada', '--group', 'managers');
    await paid.retry();
    assert.equal((await store.flushed()).length, 1);
    for (const { key } of [paid, sent]) assert.equal((await invoices.get(key)).value.total, 80);
}

/** Two edits of a field that a guard reads are uploaded separately, so each has an entry in the history. */
async function checkGuardedSteps(cluster) {
    const lines = await cluster.cli('history', 'invoices', 'device/steps', '--json');
    const stages = lines.split('\n').map((line) => JSON.parse(line).changes.find(({ path }) => path === '/stage').new);
    assert.deepEqual(stages, ['sent', 'checked', 'steps']);
}

async function first(views) {
    for await (const view of views) return view;
}

async function createDatabase({ name, version, stores }) {
    const upgrade = (database) => {
        for (const { name, options, indexes, keys, values } of stores) {
            const store = database.createObjectStore(name, options);
            for (const index of indexes) store.createIndex(...index);
            values.forEach((value, at) => store.put(value, options.keyPath ? undefined : keys[at]));
        }
    };
    await deleteDB(name);
    (await openDB(name, version, { upgrade })).close();
}
