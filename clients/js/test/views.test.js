// Live views and the ends of streams, against one node.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { getEventListeners } from 'node:events';
import { after, before, describe, it } from 'node:test';
import { connect, json, text } from 'polyarch';
import { Cluster, DEADLINE_MS, eventually } from './cluster.js';
import { startProxy } from './proxy.js';

const offline = () => Promise.reject(new TypeError('Failed to fetch'));
const valuesOf = (view) => Object.fromEntries([...view].map(([key, document]) => [key, document.value]));

describe('a live view', () => {
    const cluster = new Cluster([1]);
    const open = (options, urls = cluster.urls) => connect(urls, { timeoutMs: DEADLINE_MS, ...options });
    before(() => cluster.start());
    after(() => cluster.remove());

    /** Starts a view for the duration of a test, and returns a function that waits for its next state. */
    function follow(context, handle, options) {
        const views = handle.live(options);
        context.after(() => views.return());
        return async (isWanted = () => true) => {
            for (;;) {
                const { value } = await views.next();
                if (isWanted(value)) return value;
            }
        };
    }

    /** A `fetch` that appends all that its streams receive to `tap.text`. */
    function tapping(tap) {
        return async (url, init) => {
            const response = await fetch(url, init);
            const transform = (chunk, output) => {
                tap.text += Buffer.from(chunk);
                output.enqueue(chunk);
            };
            return new Response(response.body.pipeThrough(new TransformStream({ transform })), response);
        };
    }

    it('is current for a slow reader in one iteration, and leaves earlier views unchanged', async (context) => {
        const tap = { text: '' };
        const values = open().values('lww', text);
        await values.put('slow/gone', '');
        const next = follow(context, open({ fetch: tapping(tap) }).values('lww', text), { prefix: 'slow/' });
        const first = await next();
        const stored = JSON.stringify(first);
        await values.delete('slow/gone');
        for (let version = 1; version <= 40; version++) await values.put('slow/key', `version ${version}`);
        await eventually(() => /version 40.*\n\n/.test(tap.text), true);
        assert.deepEqual(await next(), new Map([['slow/key', 'version 40']]));
        assert.deepEqual([structuredClone(first), JSON.stringify(first)], [new Map([['slow/gone', '']]), stored]);
    });

    it('is current in one iteration for a reader that blocks its thread', async (context) => {
        const next = follow(context, open().values('lww', text), { prefix: 'blocking' });
        await next();
        // The writer ends when its own view, which is younger than the reader's, has the last write.
        const program = `
            import { connect, text } from 'polyarch';
            const values = connect('${cluster.urls[0]}', { timeoutMs: ${DEADLINE_MS} }).values('lww', text);
            for (let version = 1; version <= 20; version++) await values.put('blocking', String(version));
            for await (const view of values.live({ prefix: 'blocking' })) if (view.get('blocking') === '20') break;`;
        execFileSync(process.execPath, ['--input-type=module', '-e', program]);
        assert.equal((await next()).get('blocking'), '20');
    });

    it('updates one map between iterations with inPlace, also for keys of bytes', async (context) => {
        const prefix = Uint8Array.of(0xfd);
        const values = open().values('lww', text);
        await values.put(prefix, 'a');
        const next = follow(context, values, { prefix, inPlace: true });
        const view = await next();
        await values.put(prefix, 'b');
        assert.deepEqual([...view], [[prefix, 'a']]);
        assert.equal(await next(), view);
        assert.deepEqual([...view], [[prefix, 'b']]);
        await values.delete(prefix);
        await next(({ size }) => size === 0);
    });

    it('ends by return, throw or a signal, whatever it waits for', async () => {
        const never = () => new Promise(() => {});
        const timers = () => process.getActiveResourcesInfo().filter((kind) => kind === 'Timeout').length;
        const timersBefore = timers();
        for (const kind of ['live', 'watch']) {
            for (const options of [{}, { fetch: offline }, { fetch: never }, { token: never }]) {
                for (const ending of ['return', 'throw', 'abort']) {
                    const controller = new AbortController();
                    const stream = open(options).values('lww')[kind]({ prefix: 'quiet', signal: controller.signal });
                    if (Object.keys(options).length === 0) await stream.next();
                    const waiting = stream.next();
                    await new Promise(setImmediate);
                    if (ending === 'return') await stream.return();
                    else if (ending === 'throw') await assert.rejects(stream.throw(new Error('mine')), /mine/);
                    else controller.abort();
                    assert.equal((await waiting).done, true);
                    await eventually(() => getEventListeners(controller.signal, 'abort'), []);
                }
            }
        }
        assert.ok(timers() <= timersBefore, 'a timer would keep the process alive');
    });

    it('keeps trying if it starts without its node or its token, as does a watch with a cursor', async (context) => {
        const events = open().values('lww').watch();
        const { cursor } = (await events.next()).value;
        await events.return();
        const codes = [];
        const onRetry = (error) => codes.push(error.code);
        const late = (url, init) => (codes.length < 4 ? offline() : fetch(url, { ...init, signal: null }));
        const token = () => (codes.length < 2 ? offline() : cluster.token);
        const handle = () => open({ timeoutMs: 1, fetch: late, token }).values('lww');
        assert.equal((await follow(context, handle(), { prefix: 'late', onRetry })()).isSynced, true);
        assert.deepEqual(codes.splice(0), ['token-function', 'token-function', 'unreachable', 'unreachable']);
        const resumed = handle().watch({ after: cursor, onRetry });
        assert.equal((await resumed.next()).value.kind, 'ready');
        await resumed.return();
    });

    it('starts from a stored copy without a node, and receives only the differences', async (context) => {
        const docs = open().documents('doc');
        const prefix = 'stored/';
        await docs.putMany([['stored/same', { id: 2n ** 60n }], ['stored/changed', { n: 1 }], ['stored/gone', {}]]);
        const reads = [await docs.get('stored/conflict'), await docs.get('stored/conflict')];
        for (const [index, read] of reads.entries()) await docs.save(read, { id: 2n ** 60n + BigInt(index) });
        const earlier = await follow(context, docs, { prefix })();
        const stored = JSON.stringify(earlier);
        await docs.patch('stored/changed', { n: 2 });
        await docs.delete('stored/gone');

        for (const form of [stored, JSON.parse(stored), earlier]) {
            const copy = await follow(context, open({ fetch: offline }).documents('doc'), { prefix, stored: form })();
            assert.deepEqual([copy, copy.isSynced, copy.cursor], [earlier, false, earlier.cursor]);
        }
        const tap = { text: '' };
        const next = follow(context, open({ fetch: tapping(tap) }).documents('doc'), { prefix, stored });
        const current = await next((view) => view.isSynced);
        assert.deepEqual(valuesOf(current), valuesOf(await follow(context, docs, { prefix })()));
        assert.deepEqual([current.size, tap.text.includes('stored/same')], [3, false]);

        const damaged = follow(context, docs, { prefix, stored: { ...JSON.parse(stored), cursor: 'damaged' } });
        assert.deepEqual(valuesOf(await damaged((view) => view.isSynced)), valuesOf(current));
        for (const bad of ['', '{}', 'null', stored.slice(0, -1), { ...JSON.parse(stored), items: '[1]' }]) {
            await assert.rejects(docs.live({ prefix, stored: bad }).next(), { name: 'TypeError', message: /`stored`/ });
        }
        await assert.rejects(docs.live({ prefix, stored: Buffer.from(stored) }).next(), /read the file as UTF-8/);
        await assert.rejects(docs.live({ prefix, stored: new Map(earlier) }).next(), /a copy of a view/);
        await assert.rejects(docs.live({ stored }).next(), /another keyspace or prefix/);
    });

    it('continues past a value that it cannot read, until that is repaired', async (context) => {
        const values = open().values('lww', text);
        await values.putMany([['mixed/a', '{'], ['mixed/b', '2']]);
        const next = follow(context, open().values('lww', json()), { prefix: 'mixed/' });
        const view = await next();
        assert.deepEqual([[...view], [...view.errors.keys()], view.get('mixed/b')], [[['mixed/b', 2]], ['mixed/a'], 2]);
        assert.throws(() => view.get('mixed/a'), { name: 'InvalidValueError', stored: ['{'] });
        await values.put('mixed/a', '1');
        assert.equal((await next(({ errors }) => errors.size === 0)).get('mixed/a'), 1);
        await assert.rejects(open().documents('lww').live({ prefix: 'mixed/' }).next(), /has no documents/);
    });

    it('renews a token that is revoked while it runs', async (context) => {
        await cluster.cli('user', 'add', 'viewer', '--read', 'lww');
        const create = async () => JSON.parse(await cluster.cli('user', 'token', 'viewer', '--json'));
        const tokens = [await create(), await create()];
        const { id } = tokens[0];
        const next = follow(context, open({ token: () => tokens.shift().secret }).values('lww'), { prefix: 'renewed' });
        await next();
        await cluster.cli('user', 'token', 'viewer', '--revoke', id);
        await open().values('lww', text).put('renewed', '');
        await next((view) => view.has('renewed'));
        assert.deepEqual(tokens, []);
    });

    it('returns to the first node with its cursor', async (context) => {
        const streams = [];
        let isUp = false;
        const record = (name) => (request, response) => {
            if (name === 'site' && !isUp) return response.destroy();
            if (request.url.startsWith('/v1/changes')) streams.push([name, request.url.includes('after=')]);
            return false;
        };
        const proxy = (name) => startProxy(context, cluster.urls[0], record(name));
        const urls = [await proxy('site'), await proxy('far')];
        const next = follow(context, open({}, urls).values('lww', text), { prefix: 'return' });
        await next();
        isUp = true;
        const values = open().values('lww', text);
        await eventually(() => values.put('return', '').then(() => streams), [['far', false], ['site', true]]);
        await values.put('return', 'last');
        await next((view) => view.get('return') === 'last');
    });
});
