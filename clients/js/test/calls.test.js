// Many calls, large calls, their order and their tokens, against one node.

import assert from 'node:assert/strict';
import { after, before, describe, it } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { build } from 'esbuild';
import * as fc from 'fast-check';
import { connect, json, NoEffectError, text } from 'polyarch';
import { Agent, getGlobalDispatcher, setGlobalDispatcher } from 'undici';
import { Cluster, collect, DEADLINE_MS, eventually, run } from './cluster.js';
import { sendProblem, startProxy, startRelay } from './proxy.js';

const BURST_CALLS = Number(process.env.POLYARCH_CALLS ?? 1_000);
const range = (length) => Array.from({ length }, (_, index) => index);
const errorOf = (call) => call.then(assert.fail, (error) => error);
const isBatch = (request) => request.url === '/v1/batch';
const problem = (status, code) => {
    return Response.json({ type: `urn:polyarch:problem:${code}`, code, status, detail: code }, { status });
};

describe('the calls of a client', () => {
    const cluster = new Cluster([1]);
    const open = (options, urls = cluster.urls) => connect(urls, { timeoutMs: DEADLINE_MS, ...options });
    const proxy = (context, intercept) => startProxy(context, cluster.urls[0], intercept);
    before(() => cluster.start());
    after(() => cluster.remove());

    it('succeed in a burst over a bounded number of connections', async (context) => {
        const line = { connections: 0 };
        const values = open({}, await startRelay(context, cluster.urls[0], line)).values('lww', text);
        await values.putMany(range(10).map((at) => [`burst/${at}`, `${at}`]));
        const call = (at) => (at % 50 ? values.get(`burst/${at % 10}`) : values.put(`burst/new/${at}`, ''));
        const results = await Promise.all(range(BURST_CALLS).map(call));
        assert.deepEqual(results, range(BURST_CALLS).map((at) => (at % 50 ? `${at % 10}` : undefined)));
        assert.equal((await collect(values.keys({ prefix: 'burst/new/' }))).length, BURST_CALLS / 50);
        assert.ok(line.connections <= 37, `${line.connections} connections`);
    });

    it('run at most 128 at a time, however many keyspaces they have', async () => {
        let running = 0;
        let most = 0;
        const counting = (url, init) => {
            most = Math.max(most, ++running);
            return fetch(url, init).finally(() => running--);
        };
        const db = open({ fetch: counting });
        const errors = await Promise.all(range(200).map((at) => errorOf(db.values(`absent-${at}`).get('a'))));
        assert.deepEqual([new Set(errors.map((error) => error.code)), most], [new Set(['unknown-keyspace']), 128]);
    });

    it('begin their timeout when they leave the queue', async () => {
        let requests = 0;
        // Each call needs a second attempt, for which the time since the first call would leave no room.
        const tried = new Set();
        const slow = async (url, { body }) => {
            requests++;
            if (!tried.has(body) && tried.add(body)) return problem(503, 'stopping');
            await sleep(600);
            return Response.json({ items: JSON.parse(body).keys });
        };
        const values = open({ timeoutMs: 1_500, fetch: slow }).values('lww');
        await Promise.all(range(128).map((at) => values.get(`${at}`)));
        assert.equal(requests, 256);
    });

    it('fail together during an outage, instead of one timeout after another', async () => {
        let requests = 0;
        const refuse = async () => {
            requests++;
            throw new Error('no route', { cause: { code: 'ECONNREFUSED' } });
        };
        const values = open({ timeoutMs: 100, fetch: refuse }).values('lww', text);
        const errors = await Promise.all(range(2_000).map((at) => errorOf(values.put(`${at % 2 && at}`, ''))));
        assert.deepEqual(new Set(errors.map((error) => error.name)), new Set(['UnavailableError']));
        assert.ok(requests < 1_000, `${requests} requests`);
    });

    it('do not fail for an outage after a node has responded, even with an error', async () => {
        for (const [status, code] of [[404, 'unknown-keyspace'], [504, 'unreplicated']]) {
            let isUp = false;
            const recovering = async () => {
                if (!isUp) throw new Error('no route', { cause: { code: 'ECONNREFUSED' } });
                await sleep(50);
                return problem(status, code);
            };
            const values = open({ timeoutMs: 10, fetch: recovering }).values('lww', text);
            await assert.rejects(values.get('a'), { name: 'UnavailableError' });
            isUp = true;
            const errors = await Promise.all(range(40).map(() => errorOf(values.get('a'))));
            assert.deepEqual(new Set(errors.map((error) => error.message)), new Set([code]));
        }
    });

    it('survive a thread that was blocked for longer than their timeout', async () => {
        const values = open({ timeoutMs: 1 }).values('lww');
        const block = () => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 2_400);
        await open().values('lww').get('blocked');
        setImmediate(block);
        assert.equal(await values.get('blocked'), undefined);
    });

    it('write a key in their order', async () => {
        const db = open();
        const docs = db.documents('doc');
        const other = db.withOptions({ writeConcern: 1 }).documents('doc');
        const append = (letter) => (draft) => (draft.text += letter);
        await Promise.all([
            docs.put('order', { text: 'lost' }),
            docs.delete(Buffer.from('order')),
            docs.edit('order', append('a'), { default: { text: '' } }),
            other.edit('order', (draft) => sleep(50).then(() => append('b')(draft))),
            docs.update('order', (current) => ({ text: `${current.text}c` })),
            db.batch().patch(docs, 'order', { count: 1 }).put(docs, 'order/2', {}).commit(),
            assert.rejects(docs.edit('order', () => assert.fail('a failed edit releases its key'))),
            docs.edit('order', (draft) => draft.count++),
            docs.putMany([['order/2', { last: true }]]),
        ]);
        const read = [...(await docs.getMany(['order', 'order/2'])).values()];
        const expected = [[{ count: 2, text: 'abc' }, {}], [{ last: true }, {}]];
        assert.deepEqual(read.map(({ value, conflicts }) => [value, conflicts]), expected);

        const carts = db.siblings('mv', text);
        await Promise.all([...'abc'].map((letter) => carts.update('order', (all) => all.join() + letter)));
        assert.deepEqual(await carts.get('order'), ['abc']);
        const counters = db.counters('counter');
        const add = () => range(5).map(() => counters.add('order', 1));
        await Promise.all([...add(), counters.delete('order'), ...add()]);
        assert.equal(await counters.get('order'), 5n);
    });

    it('increment a key concurrently', async (context) => {
        let arrived = 0;
        const url = await proxy(context, async (request) => {
            if (isBatch(request) && ++arrived) await eventually(() => arrived, 3);
        });
        const counters = open({}, url).counters('counter');
        await Promise.all(range(3).map(() => counters.add('together', 1)));
        assert.equal(await counters.get('together'), 3n);
    });

    it('let the function of an edit write its key, and keep later writes behind both', async () => {
        const docs = open().documents('doc');
        const outer = docs.edit('nested', async (draft) => {
            await docs.get('nested');
            await docs.edit('nested', (inner) => (inner.inner = 1));
            draft.outer = 1;
        });
        await Promise.all([outer, docs.edit('nested', (draft) => (draft.sum = draft.inner + draft.outer))]);
        assert.deepEqual((await docs.get('nested')).value, { inner: 1, outer: 1, sum: 2 });
    });

    it('do not deadlock when two edits write each other’s keys', async () => {
        const docs = open().documents('doc');
        const cross = (own, other) => {
            return docs.edit(own, async (draft) => {
                await docs.patch(other, { patched: true });
                draft.edited = true;
            });
        };
        await Promise.all([cross('cross/a', 'cross/b'), cross('cross/b', 'cross/a')]);
        assert.deepEqual((await docs.get('cross/a')).value, { edited: true, patched: true });
    });

    it('give up the key of a slow edit only for a write that comes while its function runs', async () => {
        let second;
        const slowLine = async (url, init) => {
            if (url.endsWith('/v1/batch') && !second) {
                second = docs.edit('slow/ended', (draft) => (draft.text += 'b'));
                await docs.get('slow/ended');
            }
            return fetch(url, init);
        };
        const docs = open({ fetch: slowLine }).documents('doc');
        const ended = docs.edit('slow/ended', (draft) => sleep(5_100).then(() => (draft.text = 'a')));
        const other = open().documents('doc');
        let isOverdue = false;
        const late = eventually(() => isOverdue, true).then(() => other.patch('slow/running', { late: true }));
        const running = other.edit('slow/running', async (draft) => {
            await sleep(5_100);
            isOverdue = true;
            await late;
            draft.edited = true;
        });
        await Promise.all([ended, running]);
        await second;
        assert.deepEqual((await docs.get('slow/ended')).value, { text: 'ab' });
        assert.deepEqual((await docs.get('slow/running')).value, { edited: true, late: true });
    });

    it('put and get more than fits in one request', async () => {
        const db = open();
        const docs = db.documents('doc');
        const order = (at) => Object.fromEntries(range(20).map((field) => [`field${field}`, at]));
        const orders = new Map(range(250).map((at) => [`many/${at}`, order(at)]));
        await docs.putMany([['many/0', { replaced: true }], ...orders], { ttl: 3600 });
        const absent = range(1_000).map((at) => `absent/${at}`);
        const read = await docs.getMany([...absent, ...orders.keys(), 'many/0']);
        assert.deepEqual([...read].map(([key, document]) => [key, document.value]), [...orders]);
        assert.ok((await docs.expiresAt('many/249')) > new Date());

        const values = db.values('lww', text);
        const keys = [Uint8Array.of(0xff), Buffer.from('large/1'), ...range(3).map((at) => `large/é${at}`)];
        const large = new Map(keys.map((key) => [key, 'é'.repeat(450_000)]));
        await values.putMany(large);
        assert.deepEqual(await values.getMany(keys), large);
        assert.deepEqual([await values.getMany([]), await values.putMany([])], [new Map(), undefined]);
        await assert.rejects(values.getMany('key'), TypeError);
        await assert.rejects(values.putMany(['ab']), TypeError);
        await assert.rejects(docs.putMany([['many/good', {}], ['many/bad', { n: NaN }]]), TypeError);
        assert.equal((await docs.get('many/good')).exists, false);
    });

    it('read fewer keys at a time if they are too large or keep changing', async () => {
        const entries = range(7).map((at) => [`halved/${at}`, `${at}`]);
        await open().values('lww', text).putMany(entries);
        for (const refusal of [[413, 'too-large'], [503, 'busy']]) {
            const picky = (url, init) => {
                return JSON.parse(init.body).keys.length > 2 ? problem(...refusal) : fetch(url, init);
            };
            const values = open({ fetch: picky }).values('lww', text);
            assert.deepEqual([...(await values.getMany(entries.map(([key]) => key)))], entries);
        }
    });

    it('report which keys a failed putMany wrote', async () => {
        const entries = range(1_002).map((at) => [`partial/${at}`, '']);
        const keys = entries.map(([key]) => key);
        const values = open().values('lww', text);
        const rejected = await errorOf(values.putMany([...entries, ['k'.repeat(5_000), '']]));
        assert.ok(!(rejected instanceof NoEffectError));
        assert.deepEqual([rejected.name, rejected.cause.code], ['PartialWriteError', 'key-too-long']);
        assert.deepEqual([rejected.written, rejected.uncertain], [keys.slice(0, 1_000), []]);
        assert.deepEqual([...(await values.getMany(keys)).keys()], rejected.written);
        await assert.rejects(open().values('missing', text).putMany(entries), { code: 'unknown-keyspace' });

        const failing = (status, code) => {
            const send = (url) => (url.endsWith('/v1/batch') ? problem(status, code) : fetch(url));
            return open({ timeoutMs: 1, fetch: send }).values('lww', text).putMany(entries);
        };
        await assert.rejects(failing(500, 'storage-failed'), { written: [], uncertain: keys.slice(0, 1_000) });
        await assert.rejects(failing(504, 'unreplicated'), { written: keys.slice(0, 1_000), uncertain: [] });
    });

    it('read what the program wrote, after any accepted write', async () => {
        const docs = open().documents('doc');
        const name = fc.constantFrom('a', 'b', '', '/', '~1', '0', 'é', 'toString');
        const double = fc.double({ noNaN: true, noDefaultInfinity: true }).map((number) => number + 0);
        const { value } = fc.letrec((tie) => ({
            leaf: fc.oneof(fc.constant(null), fc.boolean(), double, fc.string(), fc.bigInt(2n ** 53n, 2n ** 64n - 1n)),
            object: fc.dictionary(name, tie('value'), { maxKeys: 3, noNullPrototype: true }),
            value: fc.oneof({ maxDepth: 3 }, tie('leaf'), fc.array(tie('value'), { maxLength: 2 }), tie('object')),
        }));
        const property = fc.property(value, value, async (before, after) => {
            await docs.put('property', { part: before, kept: before });
            await docs.edit('property', (draft) => (draft.part = after));
            assert.deepEqual((await docs.get('property')).value, { part: after, kept: before });
        });
        await fc.assert(property, { numRuns: 40, seed: 1 });
    });

    it('put and patch with the same result as a batch, whose body is printed in the general way', async () => {
        const db = open();
        const docs = db.documents('doc');
        const strings = ['binary-ascii', 'binary'].map((unit) => fc.string({ unit }));
        const keys = fc.oneof(...strings, fc.constantFrom('"', '\\', 'plain'));
        const deep = range(200).reduce((inner) => ({ inner }), 1);
        const rare = fc.constantFrom(2n ** 63n, 1e300, '\ud800', 'x'.repeat(5_000), deep);
        const values = fc.oneof(fc.jsonValue(), fc.dictionary(keys, fc.oneof(fc.jsonValue(), rare), { maxKeys: 2 }));
        let runs = 0;
        const property = fc.property(keys, values, fc.constantFrom({}, { ttl: 3600 }), async (key, value, ttl) => {
            const outcomeOf = async (write) => {
                const name = `forms/${runs++}/${key}`;
                const code = await write(name).catch((error) => error.code);
                return [code, (await docs.get(name)).value, (await docs.expiresAt(name)) !== undefined];
            };
            const expected = await outcomeOf((name) => db.batch().put(docs, name, value, ttl).commit());
            assert.deepEqual(await outcomeOf((name) => docs.put(name, value, ttl)), expected);
            assert.deepEqual(await outcomeOf((name) => docs.putMany([[name, {}], [name, value]], ttl)), expected);
            const patched = await outcomeOf((name) => db.batch().patch(docs, name, value, ttl).commit());
            assert.deepEqual(await outcomeOf((name) => docs.patch(name, value, ttl)), patched);
        });
        await fc.assert(property, { numRuns: 100, seed: 1 });
    });

    it('reject values that a read would not return', async () => {
        const docs = open().documents('doc');
        const inheriting = Object.create(Object.assign(Object.create(null), { inherited: 1 }));
        const named = Object.assign([1], { name: 'lost' });
        for (const bad of [new Map(), Infinity, new Date(NaN), Symbol(), Array(1), named, inheriting, /x/, Object(1)]) {
            await assert.rejects(docs.put('lossy', { bad }), TypeError);
            await assert.rejects(docs.patch('lossy', { bad }), TypeError);
            await assert.rejects(docs.edit('lossy', (draft) => (draft.bad = bad)), TypeError);
        }
        assert.equal((await docs.get('lossy')).exists, false);
        await docs.edit('lossy', (draft) => delete draft.only, { default: { only: 1 } });
        assert.deepEqual((await docs.get('lossy')).value, {});
    });

    it('yield the keys after an unreadable value, and then throw', async () => {
        await open().values('lww', text).putMany([['mixed/a', '1'], ['mixed/b', '{'], ['mixed/c', '3']]);
        const seen = [];
        const scan = async () => {
            for await (const [, value] of open().values('lww', json()).scan({ prefix: 'mixed/' })) seen.push(value);
        };
        await assert.rejects(scan, { name: 'InvalidValueError', message: /mixed\/b/, stored: ['{'] });
        assert.deepEqual(seen, [1, 3]);
    });

    it('never return the value of another key', async () => {
        const confused = async () => Response.json({ items: [{ key: 'theirs', siblings: [{ value: 'secret' }] }] });
        const values = open({ timeoutMs: 1, fetch: confused }).values('lww', text);
        await assert.rejects(values.get('mine'), { name: 'UnavailableError', message: /requested keys/ });
    });

    it('save a document that was kept as text, and keep what others wrote since', async () => {
        const key = Uint8Array.of(0xfe);
        const docs = open().documents('doc');
        await docs.put(key, { id: 2n ** 60n, title: 'old', stage: 'new' });
        const read = await docs.get(key);
        read.value.title = 'typed';
        const dump = read.dump();
        await docs.patch(key, { stage: 'paid' });
        const later = open().documents('doc');
        const restored = later.restore(dump);
        assert.deepEqual(restored, read);
        await later.save(restored);
        assert.deepEqual((await later.get(key)).value, { id: 2n ** 60n, title: 'typed', stage: 'paid' });
        await assert.rejects(later.save(later.restore(restored.dump())), /already saved/);
        assert.equal(docs.restore((await docs.get('none')).dump()).exists, false);
        for (const bad of ['', '{}', 'null', dump.slice(0, -1)]) assert.throws(() => docs.restore(bad), TypeError);
        assert.throws(() => open().documents('other').restore(dump), TypeError);
    });

    it('save a document again after a failure that wrote nothing, and only then', async () => {
        let failure;
        const failing = async (url, init) => (url.endsWith('/v1/batch') && failure?.()) || fetch(url, init);
        let isOffline = false;
        const token = () => (isOffline ? Promise.reject(new Error('offline')) : cluster.token);
        const db = open({ fetch: failing, token });
        const docs = db.documents('doc');
        const alone = (read, value) => docs.save(read, value);
        const inBatch = (read, value) => db.batch().save(docs, read, value).commit();
        for (const [index, save] of [alone, inBatch].entries()) {
            const read = await docs.get(`again/${index}`);
            failure = () => problem(412, 'condition-failed');
            await assert.rejects(save(read, { n: 1 }), { name: 'ConditionFailedError' });
            failure = () => problem(401, 'unauthenticated');
            isOffline = true;
            await assert.rejects(save(read, { n: 1 }), /offline/);
            failure = undefined;
            isOffline = false;
            await save(read, { n: 1 });
            assert.deepEqual((await docs.get(read.key)).value, { n: 1 });

            for (const [status, code] of [[504, 'unreplicated'], [409, 'retry-too-late']]) {
                const doubted = await docs.get(read.key);
                failure = () => problem(status, code);
                await assert.rejects(save(doubted, { n: 2 }), { name: /Unreplicated|OutcomeUnknown/ });
                await assert.rejects(async () => save(doubted, { n: 2 }), /already saved/);
            }
        }
    });

    it('ask the token function once, and again after a 401', async () => {
        const tokens = ['expired', cluster.token];
        const values = open({ token: async () => tokens.shift() }).values('lww', text);
        await Promise.all(range(50).map((at) => values.put(`token/${at}`, '')));
        assert.deepEqual(tokens, []);

        let calls = 0;
        await assert.rejects(open({ token: () => `wrong${++calls}` }).values('lww').get('a'), { status: 401 });
        assert.equal(calls, 2);
        const failure = new Error('the login has ended');
        const flaky = open({ token: () => (++calls === 3 ? Promise.reject(failure) : cluster.token) }).values('lww');
        assert.equal(await errorOf(flaky.get('a')), failure);
        assert.equal(await flaky.get('a'), undefined);
        await assert.rejects(open({ token: () => undefined }).values('lww').get('a'), /`token` must be/);
    });

    it('stay in doubt if the token function fails after a lost response', async (context) => {
        let batches = 0;
        const url = await proxy(context, (request, response) => {
            if (!isBatch(request)) return false;
            if (++batches === 1) return response.destroy();
            return batches === 2 && sendProblem(response, 401, 'unauthenticated');
        });
        let calls = 0;
        const token = () => (++calls === 2 ? Promise.reject('offline') : cluster.token);
        const counters = open({ token }, url).counters('counter');
        const error = await errorOf(counters.add('doubt', 1));
        assert.equal(error.name, 'OutcomeUnknownError');
        await error.retry();
        assert.equal(await counters.get('doubt'), 1n);
    });

    it('leave a reset session empty when an earlier response arrives', async (context) => {
        let release;
        const url = await proxy(context, (request) => isBatch(request) && new Promise((go) => (release = go)));
        const db = open({}, url);
        const empty = db.sessionToken;
        const write = db.values('lww', text).put('reset', '');
        await eventually(() => release !== undefined, true);
        db.resetSession();
        release(false);
        await write;
        assert.equal(db.sessionToken, empty);
    });

    it('do not return to a node that is missing writes of the session', async (context) => {
        const served = [];
        let isBehind = true;
        const record = (name) => (request, response) => {
            served.push(`${name} ${request.url}`);
            return name === 'site' && isBehind && sendProblem(response, 503, 'behind');
        };
        const urls = [await proxy(context, record('site')), await proxy(context, record('far'))];
        const values = open({}, urls).values('lww');
        const after = (wanted) => eventually(() => values.get('a').then(() => served.includes(wanted)), true);
        await values.get('a');
        served.length = 0;
        await after('site /v1/keyspaces');
        assert.ok(!served.includes('site /v1/read'));
        isBehind = false;
        await after('site /v1/read');
    });

    it('use the global dispatcher, a replaced fetch, and a path in the URL', async (context) => {
        const paths = [];
        class Recorder extends Agent {
            dispatch(options, handler) {
                paths.push(options.path);
                return super.dispatch({ ...options, path: options.path.replace('/db', '') }, handler);
            }
        }
        const original = getGlobalDispatcher();
        context.after(() => setGlobalDispatcher(original));
        setGlobalDispatcher(new Recorder());
        await open({}, `${cluster.urls[0]}/db/`).values('lww').get('a');
        assert.deepEqual(paths, ['/db/v1/read']);
        const replaced = context.mock.method(globalThis, 'fetch');
        await open().values('lww').get('a');
        assert.equal(replaced.mock.callCount(), 1);
    });

    it('use a fetch that was replaced before the import, and otherwise none', async (context) => {
        const agents = [];
        const url = await proxy(context, (request) => void agents.push(request.headers['user-agent']));
        const replace = `
            const original = fetch;
            const headers = { 'User-Agent': 'mock', 'Content-Type': 'application/json' };
            globalThis.fetch = (url, init) => original(url, { ...init, headers });`;
        const read = `
            const { connect } = await import('polyarch');
            await connect('${url}', { timeoutMs: ${DEADLINE_MS} }).values('lww').get('a');`;
        for (const program of [replace + read, read]) {
            await run(process.execPath, ['--input-type=module', '-e', program]);
        }
        assert.deepEqual(agents, ['mock', 'polyarch-js']);
    });

    it('work with a fetch whose responses have no body, which streams explain', async () => {
        const bodiless = async (url, init) => {
            const response = await fetch(url, init);
            return { ok: response.ok, status: response.status, headers: response.headers, text: () => response.text() };
        };
        const values = open({ fetch: bodiless }).values('lww', text);
        await values.put('bodiless', 'works');
        assert.equal(await values.get('bodiless'), 'works');
        await assert.rejects(values.live().next(), { name: 'TypeError', message: /have a `body`/ });
    });

    it('leave nothing that keeps a process alive, also in a bundle', async () => {
        const contents = `
            import { connect } from 'polyarch';
            const docs = connect('${cluster.urls[0]}', { timeoutMs: ${10 * DEADLINE_MS} }).documents('doc');
            await docs.edit('exit', (draft) => (draft.runs = (draft.runs ?? 0) + 1));
            for await (const view of docs.live({ prefix: 'exit' })) break;`;
        const options = { bundle: true, write: false, platform: 'node', format: 'esm', minify: true };
        const bundle = await build({ stdin: { contents, resolveDir: '.' }, ...options });
        for (const program of [contents, bundle.outputFiles[0].text]) {
            const running = run(process.execPath, ['--input-type=module'], { timeout: DEADLINE_MS });
            running.child.stdin.end(program);
            await running;
        }
        assert.deepEqual((await open().documents('doc').get('exit')).value, { runs: 2 });
    });
});
