// Guards and the history, as the client and the offline store meet them, against one node.

import assert from 'node:assert/strict';
import { after, before, describe, it } from 'node:test';
import { connect } from 'polyarch';
import { collect, DEADLINE_MS, eventually } from '../cluster.js';
import { jwtOf } from './fixture.js';
import { admin, cluster, loseResponse, open, race, start } from './tab.js';

const SCHEMA = `
[keyspaces.invoices]
kind = "doc"
history = { into = "invoice-history" }
fields = { "/hours" = { merge = "sum" }, "/lines" = { merge = "list:id" }, "/address" = { merge = "whole" } }
guards.paid-is-final = { when = ["/stage=paid"], protect = ["/total"], except = ["managers"] }
guards.no-skipping = { when = ["/state=new"], becomes = ["/state=done"] }
guards.no-debt = { becomes = ["/hours<0"] }
guards.discounts = { each = "/lines/*", becomes = ["/lines/*/off>20"] }
guards.kept = { on = ["delete"], when = ["/stage=kept"] }
guards.archive = { when = ["/stage=archived"] }
`;
const keyspace = 'invoices';
const guard = 'paid-is-final';
const PAID = { stage: 'paid', total: 90 };
const lower = (invoice) => (invoice.total = 9);

async function entriesOf(key) {
    const entries = await collect(admin.documents('invoice-history').scan({ prefix: `${key}@` }));
    return entries.map(([, entry]) => entry.value);
}

async function authorsOf(key) {
    return (await entriesOf(key)).map(({ by }) => by);
}

async function expectGuarded(tab, ...expected) {
    assert.deepEqual(await tab.flush(), expected.map(([path, value]) => [path, 'rejected', value]));
    for (const change of await tab.store.held()) {
        assert.deepEqual([change.guard, change.guarded], [guard, { keyspace, key: tab.key, path: '/total' }]);
    }
}

describe('a keyspace with guards and a history', { timeout: 4 * DEADLINE_MS, concurrency: 4 }, () => {
    before(async () => {
        await start();
        await admin.ensureSchema(SCHEMA);
    });
    after(() => cluster.remove());

    it('names the guard and the change in the error, unlike a missing grant', async () => {
        const db = connect(cluster.urls, { token: jwtOf('ada'), timeoutMs: DEADLINE_MS });
        await db.documents(keyspace).put('paid', PAID);
        await db.documents(keyspace).put('old', { stage: 'archived' });
        const error = { name: 'RejectedError', code: 'forbidden', status: 403, keyspace };
        const invoices = db.documents(keyspace);
        await assert.rejects(invoices.edit('paid', lower), { ...error, guard, key: 'paid', path: '/total' });
        await assert.rejects(invoices.delete('old'), { ...error, guard: 'archive', key: 'old', path: '' });
        const ungranted = await db.documents('private').put('a', PAID).catch((thrown) => thrown);
        assert.deepEqual([ungranted.code, ungranted.guard, ungranted.path], ['forbidden', undefined, undefined]);
    });

    it('accepts a put of an unchanged read, in which JavaScript spells a number differently', async () => {
        const body = '{"stage":"paid","total":9.50}';
        const headers = { authorization: `Bearer ${jwtOf('ada')}` };
        await fetch(`${cluster.urls[0]}/v1/keyspaces/${keyspace}/keys/spelt`, { method: 'PUT', headers, body });
        const invoices = connect(cluster.urls, { token: jwtOf('ada'), timeoutMs: DEADLINE_MS }).documents(keyspace);
        const { value } = await invoices.get('spelt');
        await invoices.put('spelt', { ...value, note: 'Dented' });
        const { changes } = (await entriesOf('spelt')).at(-1);
        assert.deepEqual([value.total, changes.map(({ path }) => path)], [9.5, ['/note']]);
    });

    for (const lost of ['no response', 'a rejection', 'an acknowledgement']) {
        it(`holds a guarded change, and records each other change once, if ${lost} is lost`, async (context) => {
            const tab = await open(context, PAID, { keyspace });
            const others = [`${tab.name}/earlier`, `${tab.name}/later`];
            const work = (key) => tab.jobs.edit(key, (invoice) => (invoice.hours += 2), { default: { hours: 0 } });
            tab.disconnect();
            await work(others[0]);
            await tab.edit(lower);
            await work(others[1]);
            if (lost !== 'no response') {
                const isGuarded = lost === 'a rejection';
                const selects = ({ body }) => body.includes(others[0]) && body.includes(tab.key) === isGuarded;
                await Promise.race([loseResponse(tab, selects), tab.flush().then(() => assert.fail('nothing lost'))]);
            }
            await expectGuarded(tab, ['/total', 9]);
            await eventually(() => tab.shown().value.total, 90);
            assert.deepEqual(await authorsOf(tab.key), ['owner']);
            for (const key of others) {
                assert.deepEqual((await tab.remote.get(key)).value, { hours: 2 });
                assert.deepEqual(await authorsOf(key), ['jwt:ada']);
            }
        });
    }

    it('uploads each step that a guard reads, and combines the others', async (context) => {
        const tab = await open(context, { state: 'new', total: 90 }, { keyspace });
        tab.disconnect();
        for (const change of [{ note: 'D' }, { note: 'Dented' }, { state: 'started' }, { state: 'done' }]) {
            await tab.edit((invoice) => Object.assign(invoice, change));
        }
        await tab.edit((invoice) => (invoice.stage = 'paid'));
        await tab.edit(lower);
        await expectGuarded(tab, ['/total', 9]);
        const written = (await entriesOf(tab.key)).slice(1).map(({ changes }) => changes.map((one) => one.new));
        assert.deepEqual(written, [['Dented'], ['started'], ['done'], ['paid']]);
    });

    it('holds the correction of a forbidden sum together with it', async (context) => {
        const tab = await open(context, { hours: 50 }, { keyspace });
        tab.disconnect();
        await tab.edit((invoice) => (invoice.hours = -400));
        await tab.edit((invoice) => (invoice.hours = 40));
        assert.deepEqual(await tab.flush(), [['/hours', 'rejected', 40]]);
        assert.deepEqual((await tab.read()).value.hours, 50);
        await (await tab.store.held())[0].retry();
        assert.deepEqual(await tab.flush(), []);
        assert.deepEqual((await tab.read()).value.hours, 40);
    });

    it('holds the document that replaces one whose delete is forbidden', async (context) => {
        const stored = { stage: 'kept', total: 90 };
        const tab = await open(context, stored, { keyspace });
        tab.disconnect();
        await tab.jobs.delete(tab.key);
        await tab.jobs.update(tab.key, () => ({ stage: 'kept', hours: 1 }));
        await tab.edit((invoice) => (invoice.hours += 1));
        const replacement = { stage: 'kept', hours: 2 };
        assert.deepEqual(await tab.flush(), [['', 'rejected', replacement]]);
        assert.deepEqual((await tab.read()).value, { title: 'Pump', ...stored });
        await (await tab.store.held())[0].retry();
        assert.deepEqual([await tab.flush(), (await tab.read()).value], [[], replacement]);
    });

    it('uploads the edit of a document that was put back after a forbidden delete', async (context) => {
        const tab = await open(context, { stage: 'kept' }, { keyspace });
        tab.disconnect();
        await tab.jobs.delete(tab.key);
        await tab.jobs.update(tab.key, () => ({ title: 'Pump', stage: 'kept' }));
        await tab.edit((invoice) => (invoice.note = 'Dented'));
        await tab.flush();
        assert.equal((await tab.read()).value.note, 'Dented');
    });

    it('holds no forbidden change that a later edit has corrected', async (context) => {
        const tab = await open(context, { lines: [{ id: 1, off: 10 }, { id: 2, off: 0 }] }, { keyspace });
        tab.disconnect();
        await tab.edit(({ lines }) => (lines[0].off = 100));
        await tab.edit(({ lines }) => (lines[0].off = 10));
        assert.deepEqual(await tab.flush(), []);
        tab.disconnect();
        await tab.edit(({ lines }) => ([lines[0].off, lines[1].off] = [100, 30]));
        await tab.edit(({ lines }) => (lines[0].off = 10));
        assert.deepEqual(await tab.flush(), [['/lines', 'rejected', [{ id: 1, off: 10 }, { id: 2, off: 30 }]]]);
    });

    it('holds nothing of a forbidden element that the page has removed again', async (context) => {
        const tab = await open(context, { lines: [{ id: 1, off: 0 }] }, { keyspace });
        tab.disconnect();
        await tab.edit(({ lines }) => lines.push({ id: 2, off: 50 }));
        await tab.edit(({ lines }) => (lines[1].qty = 2));
        await tab.edit(({ lines }) => lines.pop());
        assert.deepEqual(await tab.flush(), []);
    });

    it('retries a whole object as one value', async (context) => {
        const tab = await open(context, { stage: 'archived', address: { street: 'Old', city: 'Oslo' } }, { keyspace });
        await tab.edit(({ address }) => (address.street = 'New'));
        const own = { street: 'New', city: 'Oslo' };
        assert.deepEqual(await tab.flush(), [['/address', 'rejected', own]]);
        await admin.documents(keyspace).patch(tab.key, { stage: 'new', address: { city: 'Rome' } });
        await eventually(() => tab.shown().value.address.city, 'Rome');
        await (await tab.store.held())[0].retry();
        assert.deepEqual(await tab.flush(), [['/address', 'contested', own]]);
        assert.deepEqual((await tab.read()).value.address, { street: 'Old', city: 'Rome' });
    });

    it('keeps a held resolution while its conflict is open', async (context) => {
        const { tab } = await race(context, { total: 80 }, lower, { total: 90 }, { keyspace });
        await admin.documents(keyspace).patch(tab.key, { stage: 'paid' });
        await eventually(() => tab.shown().value.stage, 'paid');
        const { total } = tab.shown().value;
        await tab.jobs.resolve(tab.key, { '/total': () => total });
        await expectGuarded(tab, ['/total', total]);
        await eventually(() => Object.keys(tab.shown().conflicts), ['/total']);
        await assert.rejects((await tab.store.held())[0].retry(), /resolve it again/);
    });

    it('names the guard if the other writer has also changed the field', async (context) => {
        const { tab, read } = await race(context, { total: 80 }, lower, PAID, { keyspace });
        await expectGuarded(tab, ['/total', 9]);
        assert.deepEqual([read.value.total, read.conflicts], [90, {}]);
    });

    it('holds the fields of an edit together, and retries each with the current groups', async (context) => {
        const tab = await open(context, PAID, { keyspace });
        await tab.edit((invoice) => Object.assign(invoice, { total: 9, note: 'Dented' }));
        await expectGuarded(tab, ['/total', 9], ['/note', 'Dented']);
        await (await tab.store.held())[1].retry();
        await expectGuarded(tab, ['/total', 9]);
        tab.token = jwtOf('ada', 3600, undefined, ['managers']);
        await (await tab.store.held())[0].retry();
        assert.deepEqual(await tab.flush(), []);
        assert.deepEqual((await tab.read()).value, { title: 'Pump', stage: 'paid', total: 9, note: 'Dented' });
        assert.deepEqual(await authorsOf(tab.key), ['owner', 'jwt:ada', 'jwt:ada']);
    });

    it('holds a batch completely, and names its guarded document', async (context) => {
        const tab = await open(context, PAID, { keyspace });
        const refund = `${tab.name}/refund`;
        await tab.store.batch().edit(tab.jobs, tab.key, lower).update(tab.jobs, refund, () => ({ total: 81 })).commit();
        await expectGuarded(tab, ['', { title: 'Pump', ...PAID, total: 9 }], ['', { total: 81 }]);
        assert.deepEqual([(await tab.remote.get(refund)).exists, await authorsOf(refund)], [false, []]);
    });

    it('records an upload with a conflicting and another field as one entry', async (context) => {
        const change = (invoice) => Object.assign(invoice, { total: 9, note: 'Dented' });
        const { tab } = await race(context, { total: 80 }, change, { total: 90 }, { keyspace });
        assert.deepEqual(await authorsOf(tab.key), ['owner', 'owner', 'jwt:ada']);
        const { changes } = (await entriesOf(tab.key)).at(-1);
        assert.deepEqual(changes.map((one) => [one.path, one.new]).sort(), [['/note', 'Dented'], ['/total', 9]]);
    });
});
