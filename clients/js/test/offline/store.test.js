// The offline store against one node, case by case. A name such as "RxDB 6439" is the report of that bug elsewhere.

import assert from 'node:assert/strict';
import { after, before, describe, it } from 'node:test';
import { build } from 'esbuild';
import { IDBDatabase, IDBObjectStore, indexedDB } from 'fake-indexeddb';
import * as fc from 'fast-check';
import { connect, OpenConflictError } from 'polyarch';
import { openStore } from 'polyarch/offline';
import { collect, DEADLINE_MS, eventually } from '../cluster.js';
import { isWrite, jwtOf, valuesOf } from './fixture.js';
import { admin, cluster, loseResponse, open, race, start } from './tab.js';

const list = (ids) => [...ids].map((id) => ({ id }));
const addHour = (job) => job.hours++;

describe('the offline store', { timeout: 4 * DEADLINE_MS }, () => {
    before(start);
    after(() => cluster.remove());

    it('adds to a number that is stored as a string', async (context) => {
        const initial = { hours: '4', parts: [{ id: 'a', qty: '1.50' }] };
        const { held, read } = await race(context, initial, (job) => (job.hours += 1), { title: 'Valve' });
        assert.deepEqual([held, JSON.parse(read.text)], [[], { ...initial, hours: 5, title: 'Valve' }]);
    });

    it('gives a resolver numbers for decimal strings', async (context) => {
        await admin.setType('jobs', '/steps/*/cost', 'number');
        const version = (cost) => ({ steps: [{ id: 'a', cost }] });
        const { tab } = await race(context, version('1'), (job) => (job.steps[0].cost = '100'), version('5'));
        await tab.jobs.resolve(tab.key, { '/steps/*/cost': ([one, other]) => one.value + other.value });
        assert.deepEqual([await tab.flush(), (await tab.read()).value.steps], [[], version(105).steps]);
    });

    it('rejects changes of the objects that its readers share', async (context) => {
        const tab = await open(context, { steps: list('a') });
        assert.throws(() => tab.jobs.snapshot().pop(), TypeError);
        assert.throws(() => (tab.shown().value.steps[0].id = 'b'), TypeError);
    });

    describe('merges', { concurrency: 4 }, () => {
        it('sums of decimals, strings, null and large integers exactly', async (context) => {
            const large = 2n ** 60n;
            const cases = [[0.1, 0.3, 0.1, 0.4], ['19.99', '20.01', 1, 21.01], [null, -2, 0.5, -1.5]];
            for (const [hours, edited, added, sum] of [...cases, [large, large + 1n, 2, large + 3n]]) {
                const add = (tab) => tab.remote.add(tab.key, 'hours', added);
                const { read } = await race(context, { hours }, (job) => (job.hours = edited), add);
                assert.deepEqual(valuesOf(read, 'hours'), [sum]);
            }
        });

        it('moves, insertions, sets, whole objects and fields with rules', async (context) => {
            const address = { street: 'A', city: 'A' };
            const ours = { steps: list('daxbc'), tags: ['z'], score: 5, address: { ...address, city: 'B' } };
            const theirs = { steps: list('abyd'), tags: ['a', 'b'], score: 9, address: { street: 'C' } };
            const initial = { steps: list('abcd'), tags: ['a'], score: 1, address };
            const { read, held } = await race(context, initial, (job) => Object.assign(job, ours), theirs);
            assert.deepEqual(read.value, { ...ours, title: 'Pump', steps: list('daxby'), tags: ['b', 'z'], score: 9 });
            assert.deepEqual([valuesOf(read, 'address').length, held], [2, []]);
        });

        it('a document that two devices create from a default', async (context) => {
            const tabs = [await open(context), await open(context)];
            const handles = tabs.map((tab) => tab.store.documents('jobs', { prefix: 'twice' }));
            for (const [index, tab] of tabs.entries()) {
                tab.disconnect();
                const sell = (job) => Object.assign(job, { hours: job.hours - 1, note: index });
                await handles[index].edit('twice', sell, { default: { title: 'Tea', hours: 10 } });
            }
            assert.deepEqual([await tabs[0].flush(), await tabs[1].flush()], [[], [['/note', 'contested', 1]]]);
            assert.deepEqual((await admin.documents('jobs').get('twice')).value, { title: 'Tea', hours: 8, note: 0 });
        });

        it('a sum that two writers resolve alike', async (context) => {
            await admin.createKeyspace('counted', 'doc');
            const tab = await open(context, undefined, { keyspace: 'counted', user: 'owner', token: cluster.token });
            await tab.remote.put(tab.key, { n: 0 });
            const reads = [await tab.read(), await tab.read()];
            for (const [index, read] of reads.entries()) await tab.remote.save(read, { n: 20 - 10 * index });
            await admin.addRule('counted', '/n', '@sum');
            await eventually(() => tab.shown().conflicts['/n']?.length, 2);
            tab.disconnect();
            for (const handle of [tab.jobs, tab.remote]) await handle.resolve(tab.key, { '/n': () => 20 });
            assert.deepEqual([await tab.flush(), (await tab.read()).value], [[], { n: 20 }]);
        });

        it('an element that is put back while its removal is held', async (context) => {
            const tab = await open(context, { hours: 0, parts: [{ id: 1, qty: 5 }] });
            const lost = loseResponse(tab);
            const lose = tab.fault;
            const raised = tab.edit((job) => Object.assign(job, { hours: 1, parts: [] })).then(() => {
                return tab.remote.add(tab.key, '/parts/~[id]1/qty', 1);
            });
            tab.fault = (url, init) => raised.then(() => lose(url, init));
            await lost;
            await tab.edit((job) => job.parts.push({ id: 1, qty: 5 }));
            await tab.flush();
            assert.deepEqual((await tab.read()).value.parts, [{ id: 1, qty: 6 }]);
        });

        it('only the changes of a default into a document that was not downloaded', async (context) => {
            const tab = await open(context, { hours: 3 }, { isOffline: true });
            await tab.edit(addHour, { default: { title: 'New', hours: 0, note: 'none' } });
            assert.deepEqual([await tab.flush(), (await tab.read()).value], [[], { title: 'Pump', hours: 4 }]);
        });

        it('by declarations that have changed meanwhile, before and after a conversion', async (context) => {
            for (const keyspace of ['unconverted', 'converted']) {
                await admin.createKeyspace(keyspace, 'doc');
                const declare = async ({ remote, key }) => {
                    await admin.addRule(keyspace, '/n', '@sum');
                    await admin.addRule(keyspace, '/steps', '@list:id');
                    if (keyspace === 'converted') await admin.convert(keyspace);
                    await remote.patch(key, { n: 11, steps: [{ id: 'a', by: 'them' }, { id: 'c' }] });
                };
                const change = (job) => Object.assign(job, { n: 12, steps: [{ id: 'b' }, { id: 'a', by: 'us' }] });
                const options = { keyspace, user: 'owner', token: cluster.token };
                const { read, held } = await race(context, { n: 10, steps: list('a') }, change, declare, options);
                assert.deepEqual([read.value.n, read.value.steps.map(({ id }) => id).join('')], [13, 'bac']);
                assert.deepEqual(held, [['/steps/~[id]"a"/by', 'contested', 'us']]);
            }
        });

        it('into conflicts that only `resolve` ends, also offline and in a list', async (context) => {
            const version = (text) => ({ note: text, verdict: text, steps: [{ id: 'a', text }] });
            const change = (job) => Object.assign(job, version('A'));
            const { tab, read } = await race(context, version('0'), change, version('B'));
            assert.deepEqual(valuesOf(read, 'note'), ['A', 'B']);
            tab.disconnect();
            await assert.rejects(tab.edit((job) => (job.note = 'C')), OpenConflictError);
            await tab.jobs.resolve(tab.key, { '/note': () => 'A', '/steps/*/text': () => 'B', '/verdict': () => 'C' });
            assert.deepEqual(tab.shown().conflicts, {});
            await tab.edit((job) => job.steps.push({ id: 'b' }));
            assert.deepEqual(await tab.flush(), [['/verdict', 'rejected', 'C']]);
            const { value, conflicts } = await tab.read();
            assert.deepEqual(value.steps, [{ id: 'a', text: 'B' }, { id: 'b' }]);
            assert.deepEqual([value.note, Object.keys(conflicts)], ['A', ['/verdict']]);
        });

        it('any succession of shapes without a conflict or a held change', async (context) => {
            const some = (members, requiredKeys = []) => fc.record(members, { requiredKeys, noNullPrototype: true });
            const leaf = fc.constantFrom(null, 1, 'a', [], [1], {});
            const shape = fc.oneof(leaf, some({ a: fc.oneof(leaf, some({ b: leaf })), 0: leaf }));
            const sum = fc.constantFrom(null, 0, 0.1, -7, 'many');
            const part = some({ id: fc.constantFrom(1, '1', 'a/~'), qty: sum, shape }, ['id']);
            const parts = fc.option(fc.uniqueArray(part, { selector: ({ id }) => id }));
            const jobs = some({ shape, address: shape, hours: sum, parts, tags: fc.option(fc.subarray(['a', 'b'])) });
            const tab = await open(context, {});
            for (const members of await fc.sample(jobs, { seed: 1, numRuns: 25 })) {
                const job = { title: 'Pump', ...members };
                await tab.jobs.update(tab.key, () => job);
                const held = await tab.store.flushed();
                const { value, conflicts } = await tab.read();
                assert.deepEqual([held, value, conflicts], [[], job, {}]);
            }
        });

        it('members with any name, and keeps the deadline', async (context) => {
            const change = (job) => (job['__proto__'] = { 'a/~.b': 1, constructor: 2 });
            const { tab, read } = await race(context, {}, change, ({ remote, key }) => remote.expire(key, 3600));
            assert.deepEqual(read.value, JSON.parse('{"title": "Pump", "__proto__": {"a/~.b": 1, "constructor": 2}}'));
            assert.match(await cluster.cli('ttl', 'jobs', tab.key), /^\d+s$/);
        });
    });

    describe('holds', { concurrency: 4 }, () => {
        it('the edit of a deleted or expired document, until it is dismissed (PouchDB 9075)', async (context) => {
            const expire = async (tab) => {
                await tab.remote.expire(tab.key, 1);
                await eventually(async () => (await tab.read()).exists, false);
            };
            for (const remove of [(tab) => tab.remote.delete(tab.key), expire]) {
                const { tab, read, held } = await race(context, { hours: 1 }, addHour, remove);
                assert.deepEqual([read.exists, held], [false, [['', 'deleted', { title: 'Pump', hours: 2 }]]]);
                const other = await open(context, undefined, { name: tab.name });
                await (await other.store.held())[0].dismiss();
                await eventually(() => tab.store.status.held, 0);
            }
        });

        it('a change so that an edit can repeat it before the next download', async (context) => {
            const tab = await open(context, { hours: 1 });
            tab.fault = (url) => url.includes('/changes') && Promise.reject(new Error('no stream'));
            tab.disconnect();
            await tab.edit(addHour);
            await tab.remote.delete(tab.key);
            const [[, , edited]] = await tab.flush();
            await tab.jobs.update(tab.key, () => edited);
            await tab.flush();
            assert.deepEqual((await tab.read()).value, { title: 'Pump', hours: 2 });
        });

        it('only the edit of a removed element', async (context) => {
            const change = (job) => job.parts.forEach((part) => (part.qty = 1));
            const { read, held } = await race(context, { parts: list('ab') }, change, { parts: list('b') });
            assert.deepEqual(read.value.parts, [{ id: 'b', qty: 1 }]);
            assert.deepEqual(held, [['/parts/~[id]"a"', 'deleted', { id: 'a', qty: 1 }]]);
        });

        it('a delete only if another writer has changed the document (RxDB 7612)', async (context) => {
            const tab = await open(context, {});
            await tab.jobs.update(`${tab.name}/sent`, () => ({ title: 'New', tags: ['b', 'a'], hours: '1.50' }));
            await tab.flush();
            tab.disconnect();
            await tab.jobs.update(`${tab.name}/unsent`, () => ({ title: 'New' }));
            await Promise.all(tab.jobs.snapshot().map(({ key }) => tab.jobs.delete(key)));
            await tab.remote.patch(tab.key, { note: 'important' });
            assert.deepEqual(await tab.flush(), [['', 'contested', undefined]]);
            await eventually(() => tab.jobs.snapshot().map(({ key }) => key), [tab.key]);
        });

        it('a wrong type and a missing member without a known schema (Firebase Android 6181)', async (context) => {
            const tab = await open(context, {}, { isOffline: true });
            await tab.edit((job) => (job.title = 5), { default: { title: 'Pump' } });
            await tab.jobs.edit(`${tab.name}/2`, (job) => (job.note = 'no title'));
            await tab.jobs.edit(`${tab.name}/3`, (job) => (job.title = 'Valve'));
            assert.deepEqual(await tab.flush(), [['/title', 'rejected', 5], ['', 'rejected', { note: 'no title' }]]);
            assert.match((await tab.store.held())[1].message, /\/title/);
            await eventually(() => tab.jobs.snapshot().map(({ value }) => value.title), ['Pump', 'Valve']);
        });

        it('edits of certified, owned and other keyspaces, and then rejects them', async (context) => {
            await admin.createKeyspace('bank', 'doc', { certified: true });
            await admin.createKeyspace('pinned', 'doc');
            await cluster.cli('keyspace', 'pin', 'pinned', '1');
            const causes = { bank: /is certified/, pinned: /has key owners/, mv: /kind `mv`/, none: /`none`/ };
            for (const [keyspace, cause] of Object.entries(causes)) {
                const options = { keyspace, user: 'owner', token: cluster.token, isOffline: true };
                const tab = await open(context, undefined, options);
                await tab.edit((job) => (job.n = 1));
                assert.deepEqual(await tab.flush(), [['', 'rejected', { n: 1 }]]);
                await eventually(() => tab.store.status.waitingFor, 'setup');
                await assert.rejects(tab.edit((job) => (job.n = 2)), cause);
            }
        });

        it('the flight at a reset after the loss of its mark, and uploads later edits', async (context) => {
            const tab = await open(context, { hours: 0 }, { user: 'restored' });
            await tab.edit(addHour);
            await tab.flush();
            await Promise.all([loseResponse(tab), tab.edit(addHour)]);
            await tab.edit((job) => (job.hours += 10));
            const marks = admin.values('marks');
            await marks.delete((await collect(marks.keys({ prefix: 'restored/' })))[0]);
            await assert.rejects(tab.flush(), { code: 'reset' });
            await tab.store.reset();
            assert.deepEqual(await tab.flush(), [['/hours', 'unknown', 2]]);
            await assert.rejects((await tab.store.held())[0].retry(), /could count twice/);
            assert.equal((await tab.read()).value.hours, 12);
        });
    });

    describe('waits', { concurrency: 4 }, () => {
        it('for the keyspace and the grant of the marks, and names the repair', async (context) => {
            await cluster.cli('user', 'add', 'clerk', '--write', 'jobs', '--read', 'marks');
            const clerk = { user: 'clerk', token: await cluster.cli('user', 'token', 'clerk') };
            for (const options of [{ marks: 'later' }, clerk]) {
                const tab = await open(context, { hours: 0 }, options);
                await eventually(() => tab.store.status.waitingFor, 'setup');
                await tab.edit(addHour);
                await assert.rejects(tab.flush(), { code: 'setup' });
                await cluster.cli(...tab.store.status.error.message.match(/run `polyarch (.*?)`/)[1].split(' '));
                await eventually(() => [tab.store.status.pending, tab.store.status.error], [0, undefined]);
                assert.equal((await tab.read()).value.hours, 1);
            }
            const { store } = await open(context, undefined, { marks: 'lww' });
            await eventually(() => store.status.error?.message.includes('add "lww:{sub}/" to `write`'), true);
        });

        it('for its own login, if another replaces it during a write (Replicache 810)', async (context) => {
            const tab = await open(context, { hours: 0 });
            const expired = { Authorization: `Bearer ${jwtOf('ada', -1)}` };
            tab.fault = (url, init) => isWrite(init) && fetch(url, { ...init, headers: expired });
            tab.token = cluster.token;
            await tab.edit(addHour);
            await eventually(() => tab.store.status.error?.message.includes('the login is `owner`'), true);
            tab.fault = undefined;
            const other = await open(context, undefined, { name: tab.name, user: 'bob' });
            assert.deepEqual([other.store.status.pending, other.shown().value.hours], [0, 0]);
            tab.token = jwtOf('ada');
            assert.deepEqual([await tab.flush(), (await tab.read()).value.hours], [[], 1]);
        });

        it('after a 429 or at a captive portal, while downloads continue (PowerSync 162)', async (context) => {
            for (const [status, cause] of [[429, 'share'], [403, 'network'], [200, 'network']]) {
                const tab = await open(context, { hours: 0 });
                tab.fault = (url, init) => isWrite(init) && new Response('', { status });
                await tab.edit(addHour);
                await eventually(() => tab.store.status.waitingFor, cause);
                await tab.remote.put(`${tab.name}/2`, { title: 'Valve' });
                await eventually(() => tab.jobs.snapshot().length, 2);
                const responses = [new Response('', { status: 429, headers: { 'Retry-After': '1' } })];
                tab.fault = (url, init) => isWrite(init) && responses.pop();
                assert.deepEqual([await tab.flush(), (await tab.read()).value.hours], [[], 1]);
            }
        });

        it('in every tab for the edits of all tabs (Firebase 3816, TanStack DB 948)', async (context) => {
            const first = await open(context, { hours: 0 });
            const tabs = [first, await open(context, undefined, first), await open(context, undefined, first)];
            await Promise.all([...tabs, ...tabs].map((tab) => tab.edit(addHour)));
            await Promise.all(tabs.map((tab) => tab.flush()));
            assert.deepEqual(tabs.map((tab) => tab.shown().value.hours), [6, 6, 6]);
            assert.equal((await first.read()).value.hours, 6);
        });
    });

    it('shows its edits in a selection that was closed, and follows `where`', async (context) => {
        const tab = await open(context, { done: false }, { selection: { where: { done: false } } });
        const openAll = () => tab.store.documents('jobs', { prefix: tab.key });
        await eventually(() => openAll().snapshot().length, 1);
        await openAll().close();
        await tab.edit((job) => (job.done = true));
        await eventually(() => tab.jobs.snapshot(), []);
        tab.disconnect();
        assert.equal((await openAll().get(tab.key)).value.done, true);
        await openAll().edit(tab.key, (job) => (job.done = false));
        await tab.flush();
        await eventually(() => tab.jobs.snapshot().map(({ conflicts }) => conflicts), [{}]);
    });

    it('counts once after a restart of the node, with a wrong clock (Firebase Android 8440)', async (context) => {
        const tab = await open(context, { hours: 0 });
        const { now } = Date;
        for (const days of [5, -400]) {
            await Promise.all([loseResponse(tab), tab.edit(addHour)]);
            await tab.edit(addHour);
            await cluster.kill(1);
            await cluster.serve(1);
            const clock = context.mock.method(Date, 'now', () => now() + days * 86_400_000);
            assert.deepEqual(await tab.flush(), []);
            clock.mock.restore();
        }
        assert.equal((await tab.read()).value.hours, 4);
    });

    it('works in a placement', async (context) => {
        await cluster.cli('placement', 'create', 'eu');
        await cluster.cli('user', 'add', 'eve', '--role', 'admin', '--placement', 'eu');
        const token = await cluster.cli('user', 'token', 'eve', '--placement', 'eu');
        const eu = connect(cluster.urls, { token, timeoutMs: DEADLINE_MS });
        await eu.createKeyspace('jobs', 'doc');
        await eu.createKeyspace('marks', 'lww');
        const tab = await open(context, undefined, { user: 'eve', token });
        await Promise.all([loseResponse(tab), tab.edit((job) => (job.n = 1))]);
        await tab.flush();
        assert.deepEqual((await eu.documents('jobs').get(tab.key)).value, { n: 1 });
        assert.equal((await tab.read()).exists, false);
    });

    it('rejects and reverts an edit if the storage is full (Firebase 5031)', async (context) => {
        const tab = await open(context, { hours: 0 });
        const put = context.mock.method(IDBObjectStore.prototype, 'put', () => {
            throw new DOMException('full', 'QuotaExceededError');
        });
        const edit = tab.edit(addHour);
        assert.deepEqual([tab.shown().value.hours, tab.shown().isPending, tab.store.status.pending], [1, true, 1]);
        await assert.rejects(edit, { code: 'storage', message: /QuotaExceededError/ });
        assert.equal(tab.shown().value.hours, 0);
        put.mock.restore();
        await tab.edit(addHour);
        assert.deepEqual([await tab.flush(), (await tab.read()).value.hours], [[], 1]);
    });

    it('reopens a closed connection, and reports a deleted database (Firebase 2710, 9056)', async (context) => {
        const tab = await open(context, { hours: 0 });
        tab.disconnect();
        const { mock } = context.mock.method(IDBDatabase.prototype, 'transaction');
        await tab.edit(addHour);
        const connection = mock.calls.at(-1).this;
        connection.close();
        await tab.edit(addHour);
        assert.equal(tab.shown().value.hours, 2);
        await new Promise((resolve) => (indexedDB.deleteDatabase(connection.name).onsuccess = resolve));
        await assert.rejects(tab.flush(), /deleted with pending or held changes/);
        await eventually(() => tab.shown().value?.hours, 0);
    });

    it('erases only without unsent changes, and then downloads everything again (RxDB 3396)', async (context) => {
        const tab = await open(context, { hours: 0 });
        tab.disconnect();
        await tab.edit(addHour);
        await assert.rejects(tab.store.erase(), /nothing was erased/);
        await tab.store.erase({ force: true });
        await assert.rejects(tab.edit(addHour), /closed/);
        assert.equal((await open(context, undefined, tab)).shown().value.hours, 0);
    });

    it('keeps the order of edits before the first load, and stores them at a close', async (context) => {
        const tab = await open(context, undefined, { isOffline: true });
        const edits = [...'abc'].map((letter) => tab.edit((job) => (job.title = (job.title ?? '') + letter)));
        await Promise.all([...edits, tab.store.close()]);
        assert.equal((await open(context, undefined, tab)).shown().value.title, 'abc');
    });

    it('rejects invalid arguments, and stores nothing', async (context) => {
        const { jobs, store, edit, key } = await open(context, {});
        await assert.rejects(edit(addHour), /"\/hours" is NaN/);
        await assert.rejects(edit(async (job) => (job.n = 1)), /synchronous/);
        await assert.rejects(edit((job) => ({ ...job, n: 1 })), /use `update`/);
        await assert.rejects(edit((job) => (job.n = 1), { ttl: 5 }), /no option `ttl`/);
        await assert.rejects(jobs.delete('other/1'), /prefix/);
        await assert.rejects(jobs.update(key.repeat(2_000), () => ({ title: '' })), /^.{0,250}bytes in its key/);
        await assert.rejects(openStore(admin, {}), /`user`/);
        await assert.rejects(openStore(admin.withOptions({ writeConcern: 'all' }), { user: 'ada' }), /write concern/);
        assert.throws(() => store.documents('jobs', { limit: 5 }), /no option `limit`/);
        assert.equal(store.status.pending, 0);
    });

    it('is not loaded by the client alone, nor is React', async () => {
        const stdin = { contents: "export * from 'polyarch';", resolveDir: '.' };
        const { metafile } = await build({ stdin, bundle: true, write: false, metafile: true });
        assert.deepEqual(Object.keys(metafile.inputs).filter((path) => /\/(idb|react|offline)\b/.test(path)), []);
    });
});
