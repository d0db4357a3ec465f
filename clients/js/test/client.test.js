// The client's methods against a healthy cluster. The last test compares their requests with the OpenAPI document.

import assert from 'node:assert/strict';
import { readFile } from 'node:fs/promises';
import { after, before, describe, it } from 'node:test';
import { bytes, connect, json, REMOVE, text } from 'polyarch';
import { Cluster, collect, DEADLINE_MS } from './cluster.js';
import { checkInterfaces, checkRequest } from './openapi.js';

describe('a client', () => {
    const cluster = new Cluster();
    const requests = [];
    let db;
    let docs;

    before(async () => {
        await cluster.start();
        const recording = (url, init) => {
            requests.push({ url, ...init });
            return fetch(url, init);
        };
        db = connect(cluster.urls, { token: cluster.token, timeoutMs: DEADLINE_MS, fetch: recording });
        docs = db.documents('doc');
    });
    after(() => cluster.remove());

    /** Writes versions of a document concurrently. */
    async function diverge(handle, key, ...versions) {
        const reads = await Promise.all(versions.map(() => handle.get(key)));
        for (const [index, read] of reads.entries()) await handle.save(read, { ...read.value, ...versions[index] });
    }

    it('keeps the fields of two first writers, and of a writer between a read and its write', async () => {
        await diverge(docs, 'first', { phone: '1', price: 20 }, { address: { city: 'Paris' } });
        await docs.edit('first', async (draft) => {
            await docs.patch('first', { price: 25, address: { zip: '75' } });
            draft.phone = undefined;
            delete draft.address.city;
        });
        const { value, conflicts } = await docs.get('first');
        assert.deepEqual([value, conflicts], [{ address: { zip: '75' }, price: 25 }, {}]);
    });

    it('stores any JSON value and any field name exactly', async () => {
        const numbers = [2n ** 64n - 1n, -(2n ** 63n), 2n ** 53n, 2 ** 53 - 1, 1e18, 1e300, 0.1];
        const value = { numbers, none: null, empty: {}, '': 1, 'a/b~': '"12345678901234567890\\', constructor: [] };
        for (const next of [value, null, 7n ** 20n, [], { a: { b: 1 } }, { a: 1 }, { a: {} }, {}]) {
            await docs.update('any', () => next);
            assert.deepEqual((await docs.get('any')).value, next);
        }
        await docs.edit('any', (draft) => (draft['__proto__'] = { isAdmin: true }));
        await docs.edit('any', (draft) => (draft['__proto__'].id = 2n ** 60n));
        const stored = (await docs.get('any')).value;
        assert.deepEqual(Object.entries(stored), [['__proto__', { id: 2n ** 60n, isAdmin: true }]]);
        assert.equal(stored.isAdmin, undefined);
    });

    it('edits a document whose context does not fit in a header', async () => {
        await docs.put('large', Object.fromEntries(Array.from({ length: 4000 }, (_, at) => [`field-${at}`, at])));
        await docs.edit('large', (draft) => (draft['field-7'] = null));
        const { value } = await docs.get('large');
        assert.deepEqual([Object.keys(value).length, value['field-7']], [4000, null]);
    });

    it('rejects what it cannot store, and writes nothing', async () => {
        const cyclic = {};
        cyclic.self = cyclic;
        for (const bad of [NaN, new Set([1]), [undefined], () => 1, cyclic, Uint8Array.of(1)]) {
            await assert.rejects(docs.edit('bad', (draft) => (draft.field = bad)), TypeError);
        }
        await assert.rejects(docs.update('bad', () => undefined), TypeError);
        await assert.rejects(docs.put('bad', { n: 2n ** 64n + 1n }), { name: 'RejectedError', code: 'document' });
        await assert.rejects(docs.put('bad\ud800', {}), { name: 'RejectedError', status: 400 });
        await assert.rejects(db.counters('counter').add('bad', 0.5), TypeError);
        await assert.rejects(db.documents('lww').get('bad'), { name: 'InvalidValueError' });
        await assert.rejects(db.documents('missing').get('bad'), { code: 'unknown-keyspace' });
        await assert.rejects(db.dropKeyspace('..'), TypeError);
        await docs.edit('bad', () => {});
        assert.deepEqual(await collect(docs.scan({ prefix: 'bad' })), []);
        for (const options of [{ session: 'AQ==' }, { token: 'a\nb' }, { ca: 'ca.pem' }, { timeoutMs: NaN }]) {
            assert.throws(() => connect(cluster.urls, options), TypeError);
        }
        for (const urls of [[], 'localhost']) assert.throws(() => connect(urls), TypeError);
    });

    it('rejects a prefix or a lifetime instead of the options', async () => {
        const expected = { name: 'TypeError', message: /options must be an object/ };
        await docs.put('options', { n: 1 });
        for (const method of ['scan', 'keys', 'live', 'watch']) {
            for (const prefix of ['tmp/', Buffer.from('tmp/'), ['tmp/'], 7]) {
                await assert.rejects(async () => {
                    for await (const item of docs[method](prefix)) assert.fail(`${method} yielded ${item}`);
                }, expected);
            }
        }
        const read = await docs.get('options');
        const writes = [
            () => docs.put('options', {}, 60),
            () => docs.putMany([['options', {}]], 60),
            () => docs.patch('options', { n: 2 }, 60),
            () => docs.edit('options', (draft) => draft.n++, 60),
            () => docs.update('options', () => ({}), 60),
            () => docs.save(read, {}, 60),
            () => db.siblings('mv', text).update('options', () => '', 60),
            () => db.batch().patch(docs, 'options', { n: 2 }, 60).commit(),
        ];
        for (const write of writes) await assert.rejects(async () => write(), expected);
        assert.deepEqual((await docs.get('options')).value, { n: 1 });
    });

    it('starts without a session, a cursor or a view that localStorage does not have', async () => {
        const first = connect(cluster.urls, { timeoutMs: DEADLINE_MS, session: null }).documents('doc');
        const events = first.watch({ after: null });
        const views = first.live({ prefix: 'none/', stored: null });
        assert.equal((await events.next()).value.kind, 'ready');
        assert.equal((await views.next()).value.isSynced, true);
        await Promise.all([events.return(), views.return()]);
    });

    it('saves a read and commits a batch only once', async () => {
        await docs.put('once', { done: false });
        const read = await docs.get('once');
        const batch = db.batch().save(docs, read, { done: true }).increment(db.counters('counter'), 'once', 1);
        await batch.commit();
        await assert.rejects(batch.commit(), /already committed/);
        await assert.rejects(docs.save(read, { done: false }), /already saved/);
        assert.equal(await db.counters('counter').get('once'), 1n);
    });

    it('accepts in a batch or a transaction only the handles of the same `connect`', async () => {
        const foreign = connect(cluster.urls, { placement: 'eu' }).documents('doc');
        const refused = { name: 'TypeError', message: /another client/ };
        assert.throws(() => db.batch().put(foreign, 'foreign', {}), refused);
        assert.throws(() => db.batch().requireAbsent(foreign, 'foreign'), refused);
        await assert.rejects(db.transaction((tx) => tx.get(foreign, 'foreign')), refused);
        await assert.rejects(db.transaction((tx) => tx.put(foreign, 'foreign', {})), refused);
        assert.equal((await docs.get('foreign')).exists, false);
        await db.withOptions({ writeConcern: 1 }).batch().put(docs, 'foreign', {}).commit();
        assert.equal((await docs.get('foreign')).exists, true);
    });

    it('changes a conflicting field only after a resolver, also under the rule review', async () => {
        await db.createKeyspace('reviewed', 'doc');
        await db.addRule('reviewed', '/**', 'review');
        for (const handle of [docs, db.documents('reviewed')]) {
            const key = '../ü?';
            await diverge(handle, key, { a: { n: 2n ** 60n }, b: 1, c: 1 }, { a: { n: 2 }, b: 2, c: 2 });
            const refused = { name: 'OpenConflictError', fields: ['/a/n'] };
            await assert.rejects(handle.edit(key, (draft) => (draft.a.n = 3)), refused);
            await assert.rejects(handle.edit(key, (draft) => delete draft.a), refused);
            await handle.edit(key, (draft) => (draft.ab = 1));
            const seen = await handle.get(key);
            assert.deepEqual(Object.keys(seen.conflicts), ['/a/n', '/b', '/c']);
            await handle.resolve(seen, { '/a/n': (all) => all.find((one) => one.value > 2), '/c': () => REMOVE });
            await handle.edit(key, (draft) => (draft.b += 10), { resolve: { '/b': (all) => all.length + 1 } });
            const { value, conflicts } = await handle.get(key);
            assert.deepEqual([value, conflicts], [{ a: { n: 2n ** 60n }, ab: 1, b: 13 }, {}]);
        }
    });

    it('creates keyspaces and rules', async () => {
        await db.createKeyspace('ruled', 'doc');
        await db.createKeyspace('ruled', 'doc', { existOk: true });
        await assert.rejects(db.createKeyspace('ruled', 'set', { existOk: true }), { code: 'keyspace-exists' });
        const source = await readFile(`${process.env.POLYARCH_REPOSITORY}/examples/repairs/stage.lua`, 'utf8');
        await db.defineRule('stage', source, ['new', 'repaired']);
        await db.addRule('ruled', '/stage', 'stage');
        const ruled = db.documents('ruled');
        await diverge(ruled, 'job', { stage: 'repaired' }, { stage: 'new' });
        assert.deepEqual((await ruled.get('job')).value, { stage: 'repaired' });
        await db.removeRule('ruled', '/stage');
        assert.equal((await ruled.get('job')).conflicts['/stage'].length, 2);
        await db.dropKeyspace('ruled');
        await assert.rejects(ruled.get('job'), { code: 'unknown-keyspace' });
    });

    it('stores any key and any bytes, with deadlines', async () => {
        const values = db.values('lww');
        const sets = db.sets('set', bytes);
        const keys = ['.', '..', 'a/b c+%2F?#', '\ufeffé', Uint8Array.of(0xff, 0)];
        const contents = [Uint8Array.of(), Uint8Array.of(0xef, 0xbb, 0xbf), Uint8Array.of(0xff, 0)];
        const entries = keys.map((key, index) => [key, contents[index % contents.length]]);
        for (const [key, content] of entries) {
            await values.put(key, content, { ttl: 3600 });
            await sets.add(key, content);
            assert.deepEqual([await values.get(key), await sets.get(key)], [content, new Set([content])]);
        }
        assert.deepEqual(await collect(values.scan()), entries);
        assert.deepEqual(await collect(values.scan({ prefix: 'a/b c+' })), [entries[2]]);
        await assert.rejects(db.values('lww', text).get(keys[2]), { name: 'InvalidValueError' });
        const deadline = await values.expiresAt('.');
        await values.expire('.', 7200);
        assert.ok((await values.expiresAt('.')) > deadline);
        await values.persist('.');
        await values.delete('..');
        assert.deepEqual([await values.expiresAt('.'), await values.get('..')], [undefined, undefined]);
    });

    it('keeps a sibling that an update has not seen', async () => {
        const carts = db.siblings('mv', text);
        await carts.update('ada', async () => {
            await carts.put('ada', 'tea');
            return 'milk';
        });
        await assert.rejects(db.values('mv').get('ada'), { name: 'OpenConflictError' });
        await carts.update('ada', (siblings) => siblings.sort().join());
        assert.deepEqual(await carts.get('ada'), ['milk,tea']);
    });

    it('pages through many keys and large sets', async () => {
        const counters = db.counters('counter');
        const sets = db.sets('set');
        const names = Array.from({ length: 1200 }, (_, index) => `page/${1000 + index}`);
        for (const part of [names.slice(0, 600), names.slice(600)]) {
            await part.reduce((batch, name) => batch.increment(counters, name, 2), db.batch()).commit();
            await sets.add('page/a', ...part);
        }
        await db.batch().add(sets, 'page/ab', 'x').remove(sets, 'page/a', names[0]).commit();
        const range = { start: names[1], end: names.at(-1) };
        assert.deepEqual(await collect(counters.scan(range)), names.slice(1, -1).map((name) => [name, 2n]));
        const large = new Set(names.slice(1));
        const expected = [['page/a', large], ['page/ab', new Set(['x'])]];
        assert.deepEqual(await collect(sets.scan({ prefix: 'page/' })), expected);
        assert.deepEqual([await sets.get('page/a'), await sets.get('page/')], [large, new Set()]);
        assert.ok(requests.at(-1).url.endsWith('/v1/read'), 'a set that fits in a response is read atomically');

        const tooLarge = { type: 'urn:polyarch:problem:document', code: 'document', status: 422, detail: 'too large' };
        const refusing = async (url, init) => {
            return url.endsWith('/v1/read') ? Response.json(tooLarge, { status: 422 }) : fetch(url, init);
        };
        const options = { timeoutMs: DEADLINE_MS, session: db.sessionToken, fetch: refusing };
        const paged = connect(cluster.urls, options).sets('set');
        assert.deepEqual([await paged.get('page/a'), await paged.get('page/')], [large, new Set()]);
        assert.deepEqual(await paged.getMany(['page/a', 'page/', 'page/ab']), new Map(expected));
    });

    it('scans up to a limit, in reverse and without values', async () => {
        const counters = db.counters('counter');
        const names = Array.from({ length: 1200 }, (_, index) => `page/${1000 + index}`);
        const prefix = 'page/';
        for (const limit of [0, 1, 499, 500, 501, 1300]) {
            assert.deepEqual(await collect(counters.keys({ prefix, limit })), names.slice(0, limit));
        }
        assert.deepEqual(await collect(counters.scan({ prefix, limit: 1 })), [[names[0], 2n]]);
        await assert.rejects(counters.keys({ limit: -1 }).next(), TypeError);
        const sets = db.sets('set');
        const large = ['page/a', new Set(names.slice(1))];
        assert.deepEqual(await collect(sets.scan({ prefix, limit: 1 })), [large]);
        assert.deepEqual(await collect(sets.keys({ prefix })), ['page/a', 'page/ab']);

        const reverse = true;
        const range = { start: names[1], end: names.at(-1), reverse };
        assert.deepEqual(await collect(counters.keys(range)), names.slice(1, -1).reverse());
        assert.deepEqual(await collect(counters.scan({ prefix, reverse, limit: 1 })), [[names.at(-1), 2n]]);
        assert.deepEqual(await collect(sets.scan({ prefix, reverse })), [['page/ab', new Set(['x'])], large]);
    });

    it('writes nothing of a batch whose condition fails', async () => {
        const values = db.values('lww', text);
        const claim = (name) => db.batch({ local: true }).requireAbsent(values, 'lock').put(values, 'lock', name);
        await claim('ada').commit();
        await assert.rejects(claim('grace').put(values, 'other', '').commit(), { name: 'ConditionFailedError' });
        await db.batch({ local: true }).requireValue(values, 'lock', 'ada').delete(values, 'lock').commit();
        assert.deepEqual([await values.get('lock'), await values.get('other')], [undefined, undefined]);
    });

    it('repeats concurrent transactions and certified edits until each has committed once', async () => {
        await db.createKeyspace('bank', 'lww', { certified: true });
        await db.createKeyspace('tallies', 'doc', { certified: true });
        const options = { session: db.sessionToken, timeoutMs: DEADLINE_MS };
        const work = async (url) => {
            const client = connect(url, options);
            const bank = client.values('bank', json());
            const tallies = client.documents('tallies');
            for (let round = 0; round < 4; round++) {
                await client.transaction(async (tx) => {
                    for (const key of ['a', 'b', 'b']) tx.put(bank, key, ((await tx.get(bank, key)) ?? 0) + 1);
                    const tally = await tx.get(tallies, 'all');
                    tx.save(tallies, tally, { count: (tally.value?.count ?? 0) + 1 });
                });
                await tallies.edit('all', (draft) => draft.count++);
            }
        };
        await Promise.all(cluster.urls.map(work));
        const bank = db.values('bank', json());
        assert.deepEqual(await collect(bank.scan()), [['a', 12], ['b', 24]]);
        assert.deepEqual((await db.withOptions({ stale: true }).documents('tallies').get('all')).exists, true);
        assert.deepEqual((await db.documents('tallies').get('all')).value, { count: 24 });

        let attempts = 0;
        const sum = await db.transaction(async (tx) => {
            const a = await tx.get(bank, 'a');
            if (attempts++ === 0) await db.batch().put(bank, 'a', 1).put(bank, 'b', 2).commit();
            return a + (await tx.get(bank, 'b'));
        });
        assert.equal(sum, 3, 'a transaction that only reads is certified too');
    });

    it('resumes a watch from a cursor, and ends it by a signal or a drop', async () => {
        await db.createKeyspace('watched', 'doc');
        const watched = db.documents('watched');
        const controller = new AbortController();
        const first = watched.watch({ signal: controller.signal });
        const { cursor } = (await first.next()).value;
        const waiting = first.next();
        controller.abort();
        assert.equal((await waiting).done, true);

        await db.withOptions({ writeConcern: 'all' }).documents('watched').put('a', { n: 1 });
        const second = watched.watch({ after: cursor });
        assert.equal((await second.next()).value.kind, 'ready');
        const current = { values: ['{"n":1}'], expiresAt: undefined, deadlines: [undefined] };
        const change = { op: 'put', key: 'a', field: '/n', value: '1', supersedes: [], current };
        assert.deepEqual((await second.next()).value.changes, [change]);
        await db.dropKeyspace('watched');
        await assert.rejects(second.next(), { name: 'RejectedError', code: 'keyspace-dropped' });
    });

    it('shows a changed rule in a live view', async () => {
        await db.createKeyspace('shown', 'doc');
        const shown = db.documents('shown');
        await diverge(shown, 'a', { n: 9 }, { n: 1 });
        const views = shown.live();
        const before = (await views.next()).value;
        await db.addRule('shown', '/n', 'max');
        for await (const view of views) {
            assert.equal(view.size, 1);
            if (view.get('a').value.n === 9) break;
        }
        assert.equal(before.get('a').conflicts['/n'].length, 2);
    });

    it('uses only routes, parameters and members of the OpenAPI document', async () => {
        await db.cutLink(2);
        await db.healLink(2);
        await db.createKeyspace('structured', 'doc', { required: ['/id'] });
        await db.setRequiredMembers('structured', await db.requiredMembers('structured'));
        await db.convert('structured');
        await db.addIndex('structured', ['id']);
        await db.indexes('structured');
        await db.removeIndex('structured', ['id']);
        const structured = db.withOptions({ stale: true }).documents('structured');
        const range = { prefix: 'a', start: Uint8Array.of(0), end: 'b' };
        await structured.findPage({ id: 1 }, { ...range, sort: 'id', reverse: true, context: false });
        await structured.totals({ id: 1 }, { ...range, sum: 'price', by: 'id' });
        await structured.report({ id: 1 }, { ...range, avg: 'price', by: 'id', zone: 'UTC', top: 1, strings: true });
        const views = structured.live({ where: { id: 1 } });
        await views.next();
        await views.return();
        const document = await (await fetch(`${cluster.urls[0]}/v1/openapi.json`)).json();
        const routes = new Set(requests.map((request) => checkRequest(document, request)));
        assert.equal(routes.size, 23, [...routes].join('\n'));
        const types = await readFile(`${process.env.POLYARCH_REPOSITORY}/clients/js/src/wire.ts`, 'utf8');
        assert.equal(checkInterfaces(document, types), types.split('export interface').length - 1);
    });
});
