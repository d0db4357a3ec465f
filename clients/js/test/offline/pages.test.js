// The offline store under the buttons, lists and lines of ordinary pages, against one node.
/* global createRoot, document, hooks, React, renderToString, store */

import assert from 'node:assert/strict';
import { after, before, describe, it } from 'node:test';
import { IDBObjectStore } from 'fake-indexeddb';
import { openDB } from 'idb';
import { absent, anyOf, atLeast, atMost, contains, element, noneOf, notEqual, oneOf, startsWith } from 'polyarch';
import { collect, DEADLINE_MS, eventually } from '../cluster.js';
import { isWrite, jwtOf, noise, valuesOf } from './fixture.js';
import { startLine } from './line.js';
import { startBrowser } from './page.js';
import { admin, cluster, loseResponse, open, race, start } from './tab.js';

const OPEN = { selection: { where: { stage: 'open' } } };
const range = (length) => [...Array(length).keys()];
const keysOf = (handle) => handle.snapshot().map(({ key }) => key);
const asOwner = (keyspace) => ({ keyspace, user: 'owner', token: cluster.token });

async function retryAll(tab) {
    await Promise.all((await tab.store.held()).map((change) => change.retry()));
    return tab.flush();
}

function order({ store, jobs, key }, id, members) {
    const batch = store.batch().update(jobs, `${key}/${id}`, () => ({ title: 'Order', ...members }));
    return batch.edit(jobs, key, (stock) => stock.hours--);
}

describe('in a page,', { timeout: 4 * DEADLINE_MS }, () => {
    before(start);
    after(() => cluster.remove());

    describe('a document outside the selection', { concurrency: 4 }, () => {
        it('can be reopened and deleted after the device has closed it', async (context) => {
            const tab = await open(context, { stage: 'open', hours: 5 }, OPEN);
            const former = tab.shown().value;
            const cases = [
                [() => tab.jobs.update(tab.key, () => former), former],
                [() => tab.jobs.save(tab.shown(), former), former],
                [() => tab.edit((job) => (job.stage = 'open')), former],
                [() => tab.jobs.delete(tab.key), undefined],
            ];
            for (const [click, expected] of cases) {
                await tab.edit((job) => (job.stage = 'done'));
                await eventually(() => tab.shown().exists, false);
                await click();
                assert.deepEqual([await tab.flush(), (await tab.read()).value], [[], expected]);
            }
        });

        it('gets no sum twice from a default, a form or an edit before the first download', async (context) => {
            const former = { title: 'Pump', stage: 'open', hours: 5 };
            const saveLate = async (tab) => {
                const empty = tab.shown();
                await tab.remote.patch(tab.key, { stage: 'open' });
                await eventually(() => tab.shown().exists, true);
                await tab.jobs.save(empty, former);
            };
            const cases = [
                [OPEN, (tab) => tab.jobs.update(tab.key, () => former, { default: { ...former, hours: 0 } })],
                [OPEN, saveLate],
                [{ isOffline: true }, (tab) => tab.jobs.update(tab.key, () => former)],
            ];
            for (const [options, click] of cases) {
                const tab = await open(context, { stage: 'done', hours: 5 }, options);
                await click(tab);
                assert.deepEqual(await tab.flush(), [['', 'contested', former]]);
                await eventually(() => tab.store.status.isLoading, false);
                assert.deepEqual([await retryAll(tab), (await tab.read()).value], [[], former]);
            }
        });

        it('is not taken for absent after a colleague has closed it', async (context) => {
            for (const value of [{ title: 'Pump', stage: 'open', hours: 5 }, undefined]) {
                const tab = await open(context, { stage: 'done', hours: 5, note: 'n' }, OPEN);
                await assert.rejects(tab.edit((job) => (job.stage = 'open')), /selection does not have/);
                await (value ? tab.jobs.update(tab.key, () => value) : tab.jobs.delete(tab.key));
                assert.deepEqual([await tab.flush(), (await tab.read()).value.hours], [[['', 'contested', value]], 5]);
                const expected = value && { ...value, note: 'n' };
                assert.deepEqual([await retryAll(tab), (await tab.read()).value], [[], expected]);
            }
        });
    });

    describe('an input that is bound to a number', { concurrency: 4 }, () => {
        const places = { price: (job) => job, hours: (job) => job, qty: (job) => job.parts[0] };
        for (const [name, objectOf] of Object.entries(places)) {
            it(`stores what was typed into ${name}`, async (context) => {
                const tab = await open(context, { price: '10.0', parts: [{ id: 1 }] });
                await tab.edit((job) => (objectOf(job)[name] = 1));
                for (const key of '0.05') {
                    const text = `${objectOf(tab.shown().value)[name]}${key}`;
                    await tab.edit((job) => (objectOf(job)[name] = text));
                    await tab.flush();
                    await tab.remote.patch(tab.key, { title: text });
                    await eventually(() => tab.shown().value.title, text);
                }
                assert.equal(objectOf((await tab.read()).value)[name], 10.05);
            });
        }

        it('adds to a typed number, and to a string of the default', async (context) => {
            const tab = await open(context, { price: 1 });
            tab.disconnect();
            await tab.edit((job) => (job.price = '2.0'));
            await tab.edit((job) => (job.price += 1));
            const key = `${tab.name}/new`;
            await tab.jobs.edit(key, (job) => (job.hours += 5), { default: { title: 'Pump', hours: '100' } });
            await tab.flush();
            assert.deepEqual([(await tab.read()).value.price, (await tab.remote.get(key)).value.hours], [3, 105]);
        });
    });

    describe('a form', { concurrency: 4 }, () => {
        it('keeps a later addition if its handle has not loaded the schema yet', async (context) => {
            const tab = await open(context, { hours: 1 });
            tab.disconnect();
            const read = tab.shown();
            await tab.edit((job) => (job.hours += 10));
            await tab.store.documents('jobs', { prefix: tab.key }).save(read, { ...read.value, hours: 3 });
            await tab.flush();
            assert.equal((await tab.read()).value.hours, 13);
        });

        it('is saved beside another form of the same read', async (context) => {
            const tab = await open(context, { phone: '1', hours: 1, tags: [], note: '' });
            const read = tab.shown();
            await tab.jobs.save(read, { ...read.value, phone: '2', tags: ['a'] });
            await tab.jobs.save(read, { ...read.value, note: 'ours', hours: 3, tags: ['b'] });
            await assert.rejects(tab.jobs.save(read, { ...read.value, phone: '2' }), /already saved/);
            await tab.flush();
            const { value, conflicts } = await tab.read();
            assert.deepEqual(value, { title: 'Pump', phone: '2', hours: 3, tags: ['a', 'b'], note: 'ours' });
            assert.deepEqual(conflicts, {});
        });

        it('keeps what the office has changed, and counts once', async (context) => {
            const tab = await open(context, { phone: '1', hours: 1, tags: [], note: '' });
            const read = tab.shown();
            await tab.remote.patch(tab.key, { phone: '2', hours: 4, tags: ['office'], note: 'theirs' });
            await eventually(() => tab.shown().value.phone, '2');
            tab.disconnect();
            const form = { ...read.value, hours: 3, tags: ['mine'], note: 'ours' };
            await tab.edit((job) => (job.hours += 10));
            await tab.jobs.save(read, form);
            await tab.edit((job) => (job.hours += 100));
            await assert.rejects(tab.jobs.save(read, form), /already saved/);
            await assert.rejects(tab.jobs.save(read, read.value), /already saved/);
            await assert.rejects(tab.jobs.save({ ...read }, form), /needs the object/);
            const merged = { ...form, phone: '2', hours: 116, tags: ['mine', 'office'] };
            assert.deepEqual([tab.shown().value, await tab.flush(), (await tab.read()).value], [merged, [], merged]);
            assert.deepEqual(valuesOf(await tab.read(), 'note'), ['ours', 'theirs']);
        });

        it("replaces its handle's later value, but not a colleague's", async (context) => {
            for (const isUploaded of [false, true]) {
                const tab = await open(context, { note: 'a', phone: '1' });
                const read = tab.shown();
                tab.disconnect();
                await tab.edit((job) => Object.assign(job, { note: 'b', phone: '2' }));
                if (isUploaded) await tab.flush();
                await tab.remote.patch(tab.key, { phone: 'theirs' });
                await tab.jobs.save(read, { ...read.value, note: 'c', phone: '3' });
                assert.deepEqual([await tab.flush(), valuesOf(await tab.read(), 'note')], [[], ['c']]);
                assert.deepEqual(valuesOf(await tab.read(), 'phone').slice(-2), ['3', 'theirs']);
            }
        });

        it('is saved after its document has left, and held after its delete', async (context) => {
            for (const isDeleted of [false, true]) {
                const tab = await open(context, { stage: 'open', hours: '1.5' }, OPEN);
                const read = tab.shown();
                await (isDeleted ? tab.remote.delete(tab.key) : tab.remote.patch(tab.key, { stage: 'done' }));
                await eventually(() => tab.shown().exists, false);
                const form = { ...read.value, hours: read.value.hours + 1 };
                await tab.jobs.save(read, form);
                assert.deepEqual(await tab.flush(), isDeleted ? [['', 'deleted', form]] : []);
                const expected = { ...form, stage: isDeleted ? 'open' : 'done' };
                assert.deepEqual([await retryAll(tab), (await tab.read()).value], [[], expected]);
            }
        });

        it('throws offline for exactly the values that a node rejects', async (context) => {
            await admin.createKeyspace('typed', 'doc', { required: ['/title', '/items/*/id'] });
            await admin.addRule('typed', '/items', '@list:id');
            const types = ['number', 'integer', 'time', 'text', 'boolean'];
            for (const type of types) await admin.setType('typed', `/${type}`, type);
            const times = ['2027-02-28', '2027-02-29', '2027-02-28T10:00', '2027-02-28 10:00:00.5+01:00'];
            const values = ['', null, 1, 1.5, '1.0', '1e3', true, [], {}, ...times];
            const titles = [undefined, null, 'x'.repeat(2_500_000), range(5_000), { ...range(5_000) }];
            const cases = [
                ...types.flatMap((type) => values.map((value) => ({ [type]: value }))),
                ...[[{}], [{ id: 1 }], [{ id: 1 }, { id: 1 }], [1]].map((items) => ({ items })),
                ...[...titles, '😀', '\ud83d', '\\ud83d', '\\\ude00'].map((title) => ({ title })),
            ];
            const tab = await open(context, {}, asOwner('typed'));
            tab.disconnect();
            const outcome = (promise) => promise.then(() => 'accepted', ({ name }) => name);
            for (const members of cases) {
                const job = { title: 'Pump', ...members };
                const local = await outcome(tab.jobs.update(tab.key, () => job));
                assert.equal(local, await outcome(tab.remote.put('other', job)), JSON.stringify(job).slice(0, 80));
            }
        });

        it('loses only the field that a later type forbids, until the type changes', async (context) => {
            await admin.createKeyspace('retyped', 'doc');
            const fill = (job) => Object.assign(job, { due: '', note: 'kept' });
            const declare = () => admin.setType('retyped', '/due', 'time');
            const { tab, held, read } = await race(context, {}, fill, declare, asOwner('retyped'));
            assert.deepEqual([held, read.value.note], [[['/due', 'rejected', '']], 'kept']);
            await admin.setType('retyped', '/due', 'string');
            assert.deepEqual([await retryAll(tab), (await tab.read()).value.due], [[], '']);
            await eventually(() => tab.edit((job) => (job.due = 'soon')).catch(String), undefined);
        });
    });

    describe('a held change', { concurrency: 4 }, () => {
        it('of a delete or a removal keeps the edits before it', async (context) => {
            for (const remove of [(tab) => tab.jobs.delete(tab.key), (tab) => tab.edit((job) => job.parts.pop())]) {
                const contest = (tab) => remove(tab).then(() => tab.remote.add(tab.key, '/parts/~[id]1/qty', 2));
                const use = (job) => (job.parts[0].qty += 3);
                const { tab, held, read } = await race(context, { parts: [{ id: 1, qty: 0 }] }, use, contest);
                assert.deepEqual([held.length, read.value.parts], [1, [{ id: 1, qty: 5 }]]);
                assert.deepEqual([await retryAll(tab), (await tab.read()).value?.parts[0]], [[], undefined]);
            }
        });

        it('restores an element once from two tabs, and stays if its document is gone', async (context) => {
            const use = (job) => job.parts[0].qty++;
            const edit = () => race(context, { parts: [{ id: 1, qty: 1 }] }, use, { parts: [] });
            const { tab } = await edit();
            await Promise.all([tab, await open(context, undefined, tab)].map(retryAll));
            assert.deepEqual((await tab.read()).value.parts, [{ id: 1, qty: 2 }]);
            const { tab: other } = await edit();
            await other.jobs.delete(other.key);
            await assert.rejects(retryAll(other), /stays held/);
            assert.equal((await other.store.held()).length, 1);
        });

        it('that was rejected does not overrule a colleague at its retry', async (context) => {
            const tab = await open(context, { note: '', phone: '' }, { keyspace: 'orders' });
            await tab.edit((job) => Object.assign(job, { note: 'ours', phone: '1' }));
            assert.equal((await tab.flush()).length, 2);
            await tab.remote.patch(tab.key, { note: 'theirs' });
            await eventually(() => tab.shown().value.note, 'theirs');
            tab.token = jwtOf('ada', undefined, tab.name);
            assert.deepEqual(await retryAll(tab), [['/note', 'contested', 'ours']]);
            assert.deepEqual((await tab.read()).value, { title: 'Pump', note: 'theirs', phone: '1' });
            assert.deepEqual([await retryAll(tab), valuesOf(await tab.read(), 'note')], [[], ['ours']]);
        });
    });

    describe('a batch', { concurrency: 4 }, () => {
        it('is held as a whole, without the other orders of its stock (DovesDataViewer 60)', async (context) => {
            const tab = await open(context, { hours: 100 });
            const customer = `${tab.name}/customer`;
            await tab.jobs.update(customer, () => ({ title: 'Eve', hours: 0 }));
            await tab.flush();
            tab.disconnect();
            await tab.remote.delete(customer);
            for (const id of range(8)) {
                const batch = order(tab, id, id === 2 ? { serial: 2n ** 70n + 1n } : {});
                if (id === 5) batch.edit(tab.jobs, customer, (one) => one.hours++);
                await batch.commit();
            }
            const countOrders = () => tab.remote.count({}, { prefix: `${tab.key}/` });
            const state = async () => [(await tab.flush()).length, await countOrders(), (await tab.read()).value.hours];
            assert.deepEqual(await state(), [5, 6, 94]);
            await retryAll(tab);
            assert.deepEqual(await state(), [2, 7, 93]);
            await (await tab.store.held())[0].dismiss();
            assert.deepEqual(await state(), [0, 7, 93]);
        });

        it('stores nothing if a part is invalid', async (context) => {
            const tab = await open(context, { hours: 1 });
            const other = await open(context);
            await assert.rejects(order(tab, 1).edit(tab.jobs, tab.key, (job) => (job.due = '')).commit(), /`\/due`/);
            await assert.rejects(order(tab, 1).save(tab.jobs, tab.shown(), { title: '' }).commit(), /only edit/);
            assert.throws(() => order(tab, 1).delete(other.jobs, other.key), /same offline store/);
            const large = tab.store.batch();
            for (const id of range(5)) large.update(tab.jobs, tab.key + id, () => ({ title: 'x'.repeat(1e6) }));
            await assert.rejects(large.commit(), /bytes, the limit/);
            await assert.rejects(large.commit(), /already committed/);
            assert.deepEqual([keysOf(tab.jobs), tab.shown().value.hours, tab.store.status.pending], [[tab.key], 1, 0]);
        });

        it('stays one batch at a reset during its upload', async (context) => {
            const tab = await open(context, { hours: 5 });
            await Promise.all([loseResponse(tab), order(tab, 1).commit(), order(tab, 2).commit()]);
            await tab.store.reset();
            const batches = (await tab.store.held()).map(({ batch, reason }) => `${reason} ${batch}`);
            assert.deepEqual(batches.sort(), ['unknown 1', 'unknown 1', 'unknown 2', 'unknown 2']);
        });
    });

    describe('uploads', { concurrency: 4 }, () => {
        it('follow the edits, in few requests that fit a proxy (CHT 6143, LiveSync 541)', async (context) => {
            const tab = await open(context);
            const writes = [];
            tab.fault = (url, init) => {
                if (!isWrite(init)) return;
                if (init.body.length > 12_000) return new Response('', { status: 413 });
                writes.push(JSON.parse(init.body).edits.slice(1).map(({ key }) => key));
            };
            const keys = range(300).map((index) => `${tab.name}/${999 - index}`);
            await Promise.all(keys.map((key) => tab.jobs.update(key, () => ({ title: key }))));
            assert.deepEqual([await tab.flush(), writes.flat()], [[], keys]);
            assert.ok(writes.length < 15, `${writes.length} writes`);
        });

        it('pass a large document that the line keeps dropping', async (context) => {
            const tab = await open(context, { hours: 0 });
            tab.fault = (url, init) => init.body?.length > 500_000 && Promise.reject(new Error('dropped'));
            await tab.jobs.update(`${tab.name}/photo`, () => ({ title: noise(1, 800_000) }));
            await tab.edit((job) => job.hours++);
            await eventually(async () => [(await tab.read()).value.hours, tab.store.status.pending], [1, 1]);
            tab.fault = undefined;
            assert.deepEqual([await tab.flush(), (await tab.remote.get(`${tab.name}/photo`)).exists], [[], true]);
        });

        it('get the claim of a new team', async (context) => {
            const tab = await open(context, undefined, { keyspace: 'orders' });
            tab.token = jwtOf('ada', undefined, tab.name);
            await Promise.all(range(20).map((id) => tab.jobs.update(tab.key + id, () => ({ id }))));
            assert.deepEqual([await tab.flush(), await tab.remote.count({}, { prefix: tab.key })], [[], 20]);
        });

        it('wait for a renamed keyspace, and continue for others', async (context) => {
            await admin.createKeyspace('moved', 'doc');
            const tab = await open(context, { n: 0 }, asOwner('moved'));
            await cluster.cli('keyspace', 'rename', 'moved', 'away');
            const others = tab.store.documents('doc');
            await others.get(tab.key);
            await Promise.all([tab.edit((job) => job.n++), others.update(tab.key, () => ({ n: 5 }))]);
            await assert.rejects(tab.flush(), { code: 'setup', message: /`moved`/ });
            assert.deepEqual([(await admin.documents('doc').get(tab.key)).value.n, tab.store.status.held], [5, 0]);
            await cluster.cli('keyspace', 'rename', 'away', 'moved');
            await eventually(async () => (await tab.read()).value.n, 1);
        });
    });

    describe('a selection', { concurrency: 4 }, () => {
        it('without a grant is an error, and has no documents', async (context) => {
            const token = jwtOf('ada', undefined, 'red');
            const tab = await open(context, {}, { keyspace: 'private', name: 'red', token });
            await tab.remote.put('blue/1', { title: 'Chiller' });
            tab.token = jwtOf('ada', undefined, 'blue');
            const blue = tab.store.documents('private', { prefix: 'blue/' });
            await eventually(() => keysOf(blue), ['blue/1']);
            tab.disconnect();
            await tab.flush();
            await eventually(() => tab.store.status.error?.message.includes('no grant for `private:red/`'), true);
            await eventually(() => [tab.store.status.isLoading, keysOf(tab.jobs)], [true, []]);
        });

        it('borrows no document of a lost grant', async (context) => {
            const token = jwtOf('ada', undefined, 'old');
            const selection = { ...OPEN.selection, prefix: '' };
            const tab = await open(context, { stage: 'open' }, { keyspace: 'private', name: 'old', token, selection });
            await tab.remote.putMany([['old/2', { stage: 'done' }], ['new/1', { stage: 'open' }]]);
            const closed = tab.store.documents('private', { prefix: 'old/' });
            await eventually(() => keysOf(closed), ['old/1', 'old/2']);
            await closed.close();
            await tab.edit((job) => (job.stage = 'done'));
            await eventually(() => tab.shown().exists, false);
            await tab.store.close();
            const options = { keyspace: 'private', name: 'old', selection };
            const moved = await open(context, undefined, { ...options, token: jwtOf('ada', undefined, 'new') });
            await eventually(() => keysOf(moved.jobs), ['new/1']);
            moved.disconnect();
            await eventually(() => keysOf(moved.store.documents('private')), ['new/1']);
            await moved.store.close();
            const back = await open(context, undefined, { ...options, token, selection: {} });
            await eventually(() => keysOf(back.jobs), ['old/1', 'old/2']);
        });

        it('shows no document of a lost grant once its edit is held', async (context) => {
            const token = jwtOf('ada', undefined, 'left');
            const tab = await open(context, { stage: 'open' }, { keyspace: 'private', name: 'left', token });
            tab.disconnect();
            await tab.edit((job) => (job.stage = 'done'));
            tab.token = jwtOf('ada', undefined, 'joined');
            await tab.store.close();
            const options = { keyspace: 'private', name: 'left', token: tab.token };
            const moved = await open(context, undefined, options);
            await eventually(async () => [(await moved.store.held()).length, keysOf(moved.jobs)], [1, []]);
        });

        it('keeps few versions of a document while its download never ends', async (context) => {
            const token = admin.sessionToken;
            const part = (id) => {
                const items = [{ key: id === 0 ? 'endless/first' : 'endless/1', document: { id } }];
                return `event: part\nid: c${id}\ndata: ${JSON.stringify({ items, gone: [], token })}\n\n`;
            };
            const bodies = [range(40).map(part).join('')];
            const urls = [];
            const fault = async (url, init) => {
                if (!url.includes('/changes')) return;
                urls.push(url);
                if (bodies.length === 0) throw new Error('dropped');
                const { body, headers } = await fetch(url, init);
                await body.cancel();
                return new Response(bodies.pop(), { headers });
            };
            await open(context, undefined, { name: 'endless', fault, isLoading: true });
            await eventually(() => urls.some((url) => new URL(url).searchParams.get('after') === 'c39'), true);
            const database = await openDB('polyarch ["endless","","ada"]');
            const parts = await database.getAll('buckets');
            const texts = parts.flatMap((one) => [...one.values()].map(({ text }) => text));
            database.close();
            assert.deepEqual([texts[0], texts.at(-1), texts.length <= 20], ['{"id":0}', '{"id":39}', true]);
        });

        it("of Tuesday shows the matches of Monday's copy offline, which can then be erased", async (context) => {
            const prefix = 'week/';
            const job = (id) => {
                const due = `2027-01-0${4 + (id % 3)}${id % 2 ? 'T10:00:00+01:00' : ''}`;
                return { title: `Job ${id}`, due, score: id || undefined, parts: [{ id }] };
            };
            await admin.documents('jobs').putMany(range(9).map((id) => [prefix + id, job(id)]));
            const monday = { where: { due: atLeast('2027-01-04') } };
            const tab = await open(context, undefined, { name: 'week', selection: monday });
            tab.disconnect();
            await tab.jobs.update('week/9', () => job(1));
            await tab.remote.put('week/9', job(1));
            await tab.jobs.close();
            const filters = [
                ...[atLeast('2027-01-05'), atMost('2027-01-05'), new Date('2027-01-05T09:00Z')].map((due) => ({ due })),
                ...[absent(), notEqual(1), oneOf(1, 2), noneOf(1), atLeast(7)].map((score) => ({ score })),
                anyOf({ title: contains('b 3') }, { title: startsWith('Job 4') }, { parts: element({ id: 5 }) }),
            ];
            for (const where of filters) {
                const expected = (await collect(tab.remote.find(where, { prefix }))).map(([key]) => key);
                await eventually(() => keysOf(tab.store.documents('jobs', { prefix, where })), expected);
            }
            const unused = (await tab.store.copies()).filter(({ isOpen }) => !isOpen);
            assert.deepEqual(unused.map(({ where }) => where), [[{ path: '/due', op: 'gte', value: '2027-01-04' }]]);
            await unused[0].erase();
            const { isLoading, pending } = tab.store.status;
            assert.deepEqual([(await tab.store.copies()).length, isLoading, pending], [filters.length, true, 1]);
        });

        it('continues its first download in a new tab, with the changes in between', async (context) => {
            const remote = admin.documents('jobs');
            await remote.putMany(range(100).map((id) => [`big/${100 + id}`, { title: noise(id, 10_000) }]));
            const line = await startLine(context, cluster.urls[0], { bytesPerSecond: 500_000, downloadMax: 600_000 });
            const first = await open(context, undefined, { name: 'big', url: line.url, isLoading: true });
            await eventually(() => first.store.status.waitingFor, 'network');
            assert.deepEqual([first.store.status.isLoading, keysOf(first.jobs)], [true, []]);
            await first.store.close();
            await remote.delete('big/100');
            await remote.put('big/101', { title: 'Changed' });
            line.downloadMax = Infinity;
            const { jobs } = await open(context, undefined, { name: 'big', url: line.url });
            assert.deepEqual([keysOf(jobs).length, jobs.peek('big/101').value.title], [99, 'Changed']);
            assert.ok(line.bytes.down < 1_300_000, `${line.bytes.down} bytes`);
        });

        it('has the time of its last download, and the cause of a failed login', async (context) => {
            const startedAt = Date.now();
            const first = await open(context, {});
            await first.store.close();
            const closedAt = Date.now();
            const cause = Object.assign(new Error('session ended'), { status: 401, retry() {} });
            const getToken = () => Promise.reject(cause);
            const tab = await open(context, undefined, { name: first.name, getToken, isOffline: true });
            await eventually(() => tab.store.status.waitingFor, 'network');
            await tab.flush();
            await eventually(() => tab.store.status.waitingFor, 'login');
            const { syncedAt, error } = tab.store.status;
            assert.deepEqual([error.cause, startedAt <= syncedAt && syncedAt <= closedAt], [cause, true]);
        });
    });

    it('a full storage causes no further download (CHT 7149)', async (context) => {
        const { put } = IDBObjectStore.prototype;
        let failures = 0;
        context.mock.method(IDBObjectStore.prototype, 'put', function (...values) {
            if (this.name === 'buckets' && ++failures < 3) throw new DOMException('full', 'QuotaExceededError');
            return put.apply(this, values);
        });
        const urls = [];
        const tab = await open(context, {}, { fault: (url) => void urls.push(url), isLoading: true });
        await eventually(() => tab.store.status.waitingFor, 'storage');
        await eventually(() => tab.shown().exists, true);
        assert.equal(urls.filter((url) => url.includes('/changes') && !url.includes('after=')).length, 1);
    });

    it('hooks own their selections under StrictMode, and ten in two tabs block no upload', async (context) => {
        const remote = admin.documents('jobs');
        const putAll = (title) => remote.putMany(range(10).map((id) => [`ui${id}/1`, { title }]));
        await putAll('a');
        const visit = await startBrowser(context);
        const pages = [await visit(cluster.urls[0]), await visit(cluster.urls[0])];
        for (const [index, page] of pages.entries()) assert.equal(await page.evaluate(renderLists, 5 * index), '');
        const texts = () => Promise.all(pages.map((page) => page.locator('main').textContent()));
        await eventually(texts, ['aaaaa', 'aaaaa']);
        await putAll('b');
        await eventually(texts, ['bbbbb', 'bbbbb']);
        await pages[0].evaluate("store.documents('jobs', { prefix: 'ui1/' }).update('ui1/1', () => ({ title: 'c' }))");
        await eventually(async () => (await remote.get('ui1/1')).value.title, 'c');
        await pages[0].evaluate('root.unmount()');
        const openCopies = async () => (await store.copies()).filter((one) => one.isOpen).map((one) => one.prefix);
        await eventually(() => pages[0].evaluate(openCopies), ['ui1/']);
    });
});

/** Runs in the page, and returns what a server renders. */
function renderLists(first) {
    const { createElement, StrictMode, useEffect, useMemo } = React;
    const useTitles = (jobs) => hooks.useList(jobs).map(({ value }) => value.title).join('');
    const Owned = ({ owner, prefix }) => {
        const jobs = hooks.useDocuments(owner, 'jobs', { prefix });
        hooks.useStatus(owner);
        hooks.useHeld(owner);
        hooks.useDocument(jobs, `${prefix}1`);
        return useTitles(jobs);
    };
    const Manual = ({ prefix }) => {
        const jobs = useMemo(() => store.documents('jobs', { prefix }), [prefix]);
        useEffect(() => () => void jobs.close(), [jobs]);
        return useTitles(jobs);
    };
    const tree = (owner, ...types) => {
        const lists = types.map((type, index) => createElement(type, { owner, prefix: `ui${first + index}/` }));
        return createElement(StrictMode, {}, ...lists);
    };
    globalThis.root = createRoot(document.querySelector('main'));
    globalThis.root.render(tree(store, Manual, Owned, Owned, Owned, Owned));
    return renderToString(tree(undefined, Owned)) + renderToString(tree(store, Owned));
}
