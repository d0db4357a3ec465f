// Plain writes, deadlines and watches of keys that several writers change.

import assert from 'node:assert/strict';
import { after, before, describe, it } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { connect, json, text } from 'polyarch';
import { Cluster, DEADLINE_MS } from './cluster.js';

/** Longer than the resolution of timestamps. */
const TICK_MS = 10;
const BUSY = { type: 'urn:polyarch:problem:busy', code: 'busy', status: 503, detail: 'the node is busy' };

describe('a register', () => {
    const cluster = new Cluster();
    const open = (urls, options) => connect(urls, { token: cluster.token, timeoutMs: DEADLINE_MS, ...options });
    /** A client of node 1 that reads the writes of another client. */
    const nearAfter = (other) => open(cluster.urls[0], { session: other.sessionToken });
    let near;
    let far;

    before(async () => {
        await cluster.start();
        near = open(cluster.urls[0]);
        far = open(cluster.urls[2]);
    });
    after(() => cluster.remove());

    async function withoutNode3(body) {
        await cluster.setLinks(3, 'cut');
        try {
            return await body();
        } finally {
            await cluster.setLinks(3, 'heal');
        }
    }

    /** A client whose first node rejects writes while `isBusy` returns true. */
    function failingOver(isBusy) {
        const send = async (url, init) => {
            const isRejected = String(url) === `${cluster.urls[0]}/v1/batch` && isBusy();
            return isRejected ? Response.json(BUSY, { status: 503 }) : fetch(url, init);
        };
        return open(cluster.urls, { fetch: send });
    }

    it('keeps the values of another site and of another login through a plain write', async () => {
        await far.siblings('mv', text).put('shared', 'jam');
        await open(cluster.urls[0], { token: undefined }).siblings('mv', text).put('shared', 'rye');
        const db = nearAfter(far);
        const carts = db.siblings('mv', text);
        await carts.put('shared', 'milk');
        await carts.put('shared', 'tea');
        await assert.rejects(carts.delete('shared'), { code: 'context', message: /another writer/ });
        assert.deepEqual((await carts.get('shared')).sort(), ['jam', 'rye', 'tea']);
        await carts.putMany([['shared', 'oats']], { replace: true });
        assert.deepEqual(await carts.get('shared'), ['oats']);
        await db.values('mv').delete('shared', { replace: true });
        assert.deepEqual(await carts.get('shared'), []);
    });

    it('has one value after overwrites through a failover', async () => {
        let number = 0;
        const numbers = failingOver(() => number >= 100).siblings('mv', json());
        for (; number < 200; number++) await numbers.put('overwritten', number);
        assert.deepEqual(await numbers.get('overwritten'), [199]);
    });

    it('assigns a first write that another node accepts to the first node', async () => {
        const db = failingOver(() => true);
        await db.siblings('mv', text).put('retried', 'first');
        const carts = nearAfter(db).siblings('mv', text);
        await carts.put('retried', 'second');
        assert.deepEqual(await carts.get('retried'), ['second']);
    });

    it('shows a checkout that is concurrent with an edit, and keeps a logout', async () => {
        await near.withOptions({ writeConcern: 'all' }).siblings('mv', text).put('cart', 'tea');
        await withoutNode3(async () => {
            await far.siblings('mv', text).update('cart', (values) => [...values, 'jam'].join());
            await far.values('lww', text).put('session', 'open');
            await sleep(TICK_MS);
            await near.siblings('mv').delete('cart');
            await near.values('lww').delete('session');
        });
        const db = nearAfter(far);
        assert.equal(await db.values('lww').get('session'), undefined);
        const carts = db.siblings('mv', text);
        const read = await carts.siblings('cart');
        assert.deepEqual([read.values, read.deletes.map(({ serverId }) => serverId)], [['tea,jam'], [1]]);
        await carts.resolve(read, 'jam');
        assert.deepEqual((await carts.siblings('cart')).deletes, []);
    });

    it('keeps its deadline through an update and a resolution, unless they get one', async () => {
        const carts = near.siblings('mv', text);
        await carts.put('expiring', 'tea', { ttl: 600 });
        const deadline = await carts.expiresAt('expiring');
        await carts.update('expiring', () => 'milk');
        await carts.resolve(await carts.siblings('expiring'), 'jam');
        assert.deepEqual([await carts.get('expiring'), await carts.expiresAt('expiring')], [['jam'], deadline]);
        await carts.update('expiring', () => 'rye', { ttl: 3600 });
        assert.ok((await carts.expiresAt('expiring')) > deadline);
    });

    it('is read again by an update after a delete, and rejects a resolution', async () => {
        const carts = near.siblings('mv', text);
        await carts.put('deleted', 'tea', { ttl: 600 });
        const received = [];
        await carts.update('deleted', async (values) => {
            received.push(values);
            await carts.delete('deleted', { replace: true });
            return [...values, 'jam'].join();
        });
        assert.deepEqual(received, [['tea'], []]);
        assert.deepEqual([await carts.get('deleted'), await carts.expiresAt('deleted')], [['jam'], undefined]);

        const read = await carts.siblings('deleted');
        await carts.delete('deleted', { context: read.context });
        await assert.rejects(carts.resolve(read, 'milk'), { name: 'ConditionFailedError' });
        assert.deepEqual(await carts.get('deleted'), []);
    });

    it('accepts an update in `lww` only if the keyspace is certified', async () => {
        const increment = (keyspace) => near.siblings(keyspace, json()).update('count', ([count = 0]) => count + 1);
        await assert.rejects(increment('lww'), { name: 'RejectedError', message: /of kind `lww`/ });
        assert.equal(await near.values('lww').get('count'), undefined);
        await near.createKeyspace('certified', 'lww', { certified: true });
        assert.deepEqual([await increment('certified'), await increment('certified')], [1, 2]);
    });

    it('keeps an unread value in `lww` through a delete with an old context', async () => {
        const values = near.siblings('lww', text);
        await values.put('old', 'read');
        const { context } = await values.siblings('old');
        await values.put('old', 'unread');
        await values.delete('old', { context });
        assert.deepEqual(await values.get('old'), ['unread']);
    });

    it('loses a sale in a document only to a put with `replace`', async () => {
        await near.createKeyspace('products', 'doc');
        await near.addRule('products', '/stock', '@sum');
        const products = near.documents('products');
        const product = { price: 4, stock: 10 };
        const overwrites = [
            (options) => products.put('tea', product, options),
            (options) => products.putMany([['tea', product]], options),
            (options) => near.batch().put(products, 'tea', product, options).commit(),
        ];
        await products.put('tea', product);
        for (const overwrite of overwrites) {
            await products.add('tea', '/stock', -3);
            await assert.rejects(overwrite(), { code: 'context', message: /the sum `\/stock`/ });
            assert.equal((await products.get('tea')).value.stock, 7);
            await overwrite({ replace: true });
            assert.equal((await products.get('tea')).value.stock, 10);
        }
    });

    it('has its winner in the change of a loser, and its deadline in that of a renewal', async (context) => {
        const values = near.values('lww', text);
        const events = values.watch({ prefix: 'watched' });
        context.after(() => events.return());
        const nextChange = async () => (await events.next()).value.changes[0];
        await events.next();
        const winner = await withoutNode3(async () => {
            await far.values('lww', text).put('watched', 'earlier');
            await sleep(TICK_MS);
            await values.put('watched', 'later');
            return (await events.next()).value;
        });
        assert.match(winner.hlc, /^\d+\.\d+$/);
        const loser = await nextChange();
        assert.deepEqual([loser.value, loser.current.values], ['earlier', ['later']]);

        await values.expire('watched', 600);
        const renewal = await nextChange();
        assert.deepEqual([renewal.op, renewal.current.expiresAt], ['expire', await values.expiresAt('watched')]);
        await values.delete('watched');
        const deletion = await nextChange();
        assert.deepEqual(deletion.current.values, []);
        assert.ok(deletion.supersedes.includes(winner.gtid));
    });

    it('is watched with the deadline of each sibling', async (context) => {
        const codes = near.siblings('mv', text);
        await codes.put('timed', 'brief', { ttl: 600 });
        const deadline = await codes.expiresAt('timed');
        const events = codes.watch({ prefix: 'timed' });
        context.after(() => events.return());
        await events.next();
        await far.siblings('mv', text).put('timed', 'permanent');
        const { values, deadlines } = (await events.next()).value.changes[0].current;
        assert.deepEqual(deadlines, values.map((value) => (value === 'brief' ? deadline : undefined)));
        assert.equal(values.length, 2);
    });

    it('is watched through an unknown operation', async (context) => {
        const rename = (chunk, output) => output.enqueue(chunk.replace('"op":"put"', '"op":"future"'));
        const renaming = async (url, init) => {
            const response = await fetch(url, init);
            const decoded = response.body.pipeThrough(new TextDecoderStream());
            const renamed = decoded.pipeThrough(new TransformStream({ transform: rename }));
            return new Response(renamed.pipeThrough(new TextEncoderStream()), response);
        };
        const events = open(cluster.urls[0], { fetch: renaming }).values('lww').watch({ prefix: 'unknown' });
        context.after(() => events.return());
        await events.next();
        await near.values('lww', text).put('unknown', 'value');
        assert.equal((await events.next()).value.changes[0].op, 'future');
        await near.values('lww').delete('unknown');
        assert.equal((await events.next()).value.changes[0].op, 'delete');
    });
});
