// The client through cuts, killed nodes and lost responses, and with TLS and placements.

import assert from 'node:assert/strict';
import { readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { after, before, describe, it } from 'node:test';
import { connect, NoEffectError, OutcomeUnknownError, text } from 'polyarch';
import { Cluster, collect, DEADLINE_MS, eventually, IDS, run } from './cluster.js';
import { sendProblem, startProxy } from './proxy.js';

/** Waits for each response, however slow the machine is. */
const patient = (url, init) => fetch(url, { ...init, signal: undefined });
/** For calls that cannot succeed. */
const BRIEF = { timeoutMs: 300, fetch: patient };
const errorOf = (call) => call.then(assert.fail, (error) => error);

describe('a client in a failing cluster', () => {
    const cluster = new Cluster();
    const open = (urls, options) => connect(urls, { timeoutMs: DEADLINE_MS, ...options });
    const isBatch = (request) => request.url === '/v1/batch';

    before(async () => {
        await cluster.start();
        await cluster.separate();
    });
    after(() => cluster.remove());

    async function expectCount(key, count) {
        for (const url of cluster.urls) await eventually(() => open(url).counters('counter').get(key), count);
    }

    /** Completes a write whose outcome can stay unknown for a while, as the manual describes. */
    async function complete(write) {
        const failure = await write.then(() => undefined, (error) => error);
        if (failure === undefined) return;
        assert.ok(failure instanceof OutcomeUnknownError && failure.canRetry, failure);
        await eventually(() => failure.retry().catch((error) => error.message), undefined);
    }

    it('applies a write once after a lost, truncated or replaced response', async (context) => {
        const faults = [
            (response) => response.destroy(),
            (response) => response.writeHead(200).end('{"gtid":'),
            (response) => response.writeHead(502).end('Bad Gateway'),
            (response) => response.writeHead(503).end('upstream connect error'),
        ];
        let pending = [];
        const url = await startProxy(context, cluster.urls[0], (request, response) => {
            return isBatch(request) && pending.shift()?.(response);
        });
        for (const fault of faults) {
            for (const urls of [[url], [url, cluster.urls[1]]]) {
                pending = [fault];
                await open(urls).counters('counter').add('lost', 1);
                assert.deepEqual(pending, []);
            }
        }
        await expectCount('lost', 8n);

        const db = open(url, { token: cluster.token });
        await db.createKeyspace('bank', 'lww', { certified: true });
        const bank = db.values('bank', text);
        pending = [faults[0]];
        await db.transaction(async (tx) => tx.put(bank, 'log', `${(await tx.get(bank, 'log')) ?? ''}x`));
        assert.deepEqual([await bank.get('log'), pending], ['x', []]);
    });

    it('stays in doubt after a 503 or a rejection, and repeats the same write', async (context) => {
        const attempts = [];
        let problem = [503, 'busy'];
        const url = await startProxy(context, cluster.urls[0], (request, response) => {
            if (!isBatch(request)) return false;
            attempts.push(request.headers);
            return attempts.length === 1 ? response.destroy() : problem && sendProblem(response, ...problem);
        });
        const error = await errorOf(open(url, BRIEF).counters('counter').add('doubt', 1));
        assert.ok(error instanceof OutcomeUnknownError && !(error instanceof NoEffectError));
        problem = [401, 'unauthenticated'];
        await assert.rejects(error.retry(), { name: 'OutcomeUnknownError', canRetry: true });
        problem = undefined;
        await complete(error.retry());
        await expectCount('doubt', 1n);
        assert.equal(new Set(attempts.map((one) => one['idempotency-key'] + one['polyarch-deciding-member'])).size, 1);
        assert.deepEqual(attempts.filter((one) => one['polyarch-first-attempt']), [attempts[0]]);
    });

    it('does not report a put as without effect after a 503 in a browser', async (context) => {
        const url = await startProxy(context, cluster.urls[0], (request, response) => {
            return isBatch(request) && sendProblem(response, 503, 'stopping');
        });
        const program = `
            import { connect, text } from 'polyarch';
            const db = connect('${url}', { timeoutMs: 1, fetch: ${patient} });
            await db.values('lww', text).put('browser', '').catch((error) => console.log(error.name, error.canRetry));`;
        const { stdout } = await run(process.execPath, ['--conditions=browser', '--input-type=module', '-e', program]);
        assert.match(stdout, /^OutcomeUnknownError .*true/);
    });

    it('leaves a silent node, and retries safely with a wrong clock', async (context) => {
        const now = Date.now;
        context.mock.method(Date, 'now', () => now() + 3_600_000);
        const silent = await startProxy(context, cluster.urls[0], isBatch);
        const impatient = (url, init) => (url === `${silent}/v1/batch` ? fetch : patient)(url, init);
        const db = open([silent, cluster.urls[0]], { ...BRIEF, fetch: impatient });
        await db.counters('counter').add('silent', 1);
        await expectCount('silent', 1n);
    });

    it('never repeats a write whose idempotency key the node has rejected', async (context) => {
        let plainWrites = 0;
        const url = await startProxy(context, cluster.urls[0], (request, response) => {
            return isBatch(request) && !request.headers['idempotency-key'] && ++plainWrites > 1 && response.destroy();
        });
        const ahead = (address, init) => {
            const key = init.headers['Idempotency-Key'];
            const headers = key ? { ...init.headers, 'Idempotency-Key': `f${key.slice(1)}` } : init.headers;
            return fetch(address, { ...init, headers });
        };
        const counters = open(url, { fetch: ahead }).counters('counter');
        await counters.add('clock', 1);
        await assert.rejects(counters.add('clock', 1), { name: 'OutcomeUnknownError', canRetry: false });
        await expectCount('clock', 2n);
    });

    it('keeps the newer write in its session when an older response arrives late', async (context) => {
        let release;
        const url = await startProxy(context, cluster.urls[0], (request) => {
            return request.url === '/v1/read' && new Promise((resolve) => (release = resolve));
        });
        const db = open(url);
        const slow = db.values('lww', text).get('late');
        await eventually(() => release !== undefined, true);
        await cluster.setLinks(1, 'cut');
        await db.values('lww', text).put('late', 'new');
        release(false);
        assert.equal(await slow, undefined);
        const elsewhere = open(cluster.urls[1], { ...BRIEF, session: db.sessionToken });
        await assert.rejects(elsewhere.values('lww').get('late'), { name: 'SessionBehindError' });
        await cluster.setLinks(1, 'heal');
        assert.equal(await elsewhere.withOptions({ timeoutMs: DEADLINE_MS }).values('lww', text).get('late'), 'new');
    });

    it('keeps later writes in its session when a repeated write stays unreplicated', async (context) => {
        let isLossy = true;
        const url = await startProxy(context, cluster.urls[0], (request, response) => {
            return isLossy && isBatch(request) && response.destroy();
        });
        await cluster.setLinks(1, 'cut');
        const db = open(url, { fetch: patient });
        const demanding = db.withOptions({ timeoutMs: BRIEF.timeoutMs, writeConcern: 'all' });
        const unknown = await errorOf(demanding.counters('counter').add('older', 1));
        isLossy = false;
        await db.counters('counter').add('older', 1);
        const token = db.sessionToken;
        await assert.rejects(unknown.retry(), { name: 'UnreplicatedError' });
        await cluster.setLinks(1, 'heal');
        assert.equal(db.sessionToken, token);
    });

    describe('at a node without a quorum', () => {
        const cutOff = () => cluster.urls[2];
        const many = (length, call) => Promise.all(Array.from({ length }, call));
        const inTime = { timeout: DEADLINE_MS / 3 };

        before(async () => {
            const admin = open(cutOff(), { token: cluster.token });
            await admin.createKeyspace('seats', 'doc', { certified: true });
            await admin.withOptions({ writeConcern: 'all' }).counters('counter').add('seats', 1);
            await cluster.setLinks(3, 'cut');
            const read = () => open(cutOff(), BRIEF).documents('seats').get('a');
            await eventually(() => read().catch((error) => error.code), 'no-quorum');
        });
        after(() => cluster.setLinks(3, 'heal'));

        it('lets plain calls pass those that wait for other nodes', inTime, async (context) => {
            // A rejection ends the calls that still wait after the test.
            const controller = new AbortController();
            const { signal } = controller;
            const abortable = (url, init) => {
                return fetch(url, { ...init, signal }).catch(() => new Response('', { status: 400 }));
            };
            context.after(() => controller.abort());
            const db = open(cutOff(), { fetch: abortable });
            const replicated = db.withOptions({ writeConcern: 'all' }).counters('counter');
            const waiting = Promise.race([
                many(150, () => db.documents('seats').get('a')),
                many(150, () => replicated.add('passed', 1)),
            ]).catch((error) => error);
            await many(10, () => db.counters('counter').add('passing', 1));
            assert.equal(await db.counters('counter').get('passing'), 10n);
            const stale = db.withOptions({ stale: true }).documents('seats').get('a');
            assert.equal((await Promise.race([waiting, stale])).exists, false);
        });

        it('sends each queued call, and does not multiply the timeout', inTime, async () => {
            let reads = 0;
            const counting = (url, init) => {
                reads++;
                return patient(url, init);
            };
            const seats = open(cutOff(), { timeoutMs: 1_000, fetch: counting }).documents('seats');
            const errors = await many(35, () => errorOf(seats.edit('a', () => {})));
            assert.deepEqual(new Set(errors.map((error) => error.code)), new Set(['no-quorum']));
            assert.ok(reads >= errors.length, `${reads} reads`);
        });

        it('leaves it only for calls that need one', async () => {
            await open(cluster.urls[0]).documents('seats').put('b', {});
            const db = open([cutOff(), cluster.urls[0]], { fetch: patient });
            assert.ok((await db.newSession().withOptions({ timeoutMs: 6_000 }).documents('seats').get('b')).exists);
            await db.counters('counter').add('stays', 1);
            assert.equal(await open(cutOff()).counters('counter').get('stays'), 1n);
        });
    });

    it('resumes a watch at an idle cursor, and resets it only when every node has a gap', async (context) => {
        const cursors = [];
        const intercept = (request, response) => {
            const cursor = new URL(request.url, cluster.urls[0]).searchParams.get('after');
            cursors.push(cursor);
            if (cursors.length === 1) return response.end('event: ready\nid: old\ndata: {}\n\nid: idle\n\n');
            return cursor !== null && sendProblem(response, 410, 'watch-gap');
        };
        const urls = await Promise.all(cluster.urls.slice(0, 2).map((url) => startProxy(context, url, intercept)));
        const events = open(urls).values('lww').watch();
        assert.deepEqual([(await events.next()).value.kind, (await events.next()).value.kind], ['ready', 'reset']);
        await events.return();
        assert.deepEqual(cursors, [null, 'idle', 'idle', null]);
    });

    it('ends a live view whose session the reachable nodes stay behind', async (context) => {
        let requests = 0;
        const url = await startProxy(context, cluster.urls[0], (request, response) => {
            if (++requests > 1) return sendProblem(response, 503, 'behind');
            return response.end('event: reset\ndata: {}\n\nevent: synced\nid: cursor\ndata: {}\n\n');
        });
        const views = open(url, BRIEF).values('lww').live();
        assert.deepEqual((await views.next()).value, new Map());
        await assert.rejects(views.next(), { name: 'SessionBehindError' });
    });

    it('loses no edit and counts each increment once through a cut and a killed node', async (context) => {
        const controller = new AbortController();
        context.after(() => controller.abort());
        const options = { prefix: 'run/', signal: controller.signal };
        const observed = open(cluster.urls).documents('doc');
        const plain = (entries) => Object.fromEntries([...entries].map(([key, one]) => [key, one.value]));
        const events = observed.watch(options);
        await events.next();
        let view;
        const fields = [];
        const following = Promise.all([
            (async () => {
                for await (const next of observed.live(options)) view = plain(next);
            })(),
            (async () => {
                for await (const event of events) fields.push(...event.changes.map((change) => change.field));
            })(),
        ]);
        await eventually(() => view, {});

        const expected = {};
        const write = async (db, name) => {
            expected[name] = true;
            await complete(db.documents('doc').edit('run/shared', (draft) => (draft[name] = true)));
            await complete(db.counters('counter').add('run', 1));
        };
        const burst = (db, name) => Promise.all(Array.from({ length: 10 }, (_, at) => write(db, `${name}${at}`)));
        const roaming = open(cluster.urls);
        await cluster.setLinks(3, 'cut');
        await Promise.all([burst(roaming, 'a'), burst(open(cluster.urls[2]), 'b')]);
        await cluster.setLinks(3, 'heal');

        await eventually(() => view, { 'run/shared': expected });
        await eventually(() => fields.length, Object.keys(expected).length);
        // The other nodes then have all that the streams have seen, so those can move on without node 1.
        await roaming.withOptions({ writeConcern: 'all' }).values('lww', text).put('barrier', '');
        await cluster.kill(1);
        await burst(open(cluster.urls), 'c');
        await eventually(() => view, { 'run/shared': expected });
        await cluster.serve(1);

        const second = open([cluster.urls[1], cluster.urls[2]]);
        const underway = burst(second, 'd');
        await Promise.race([underway, second.documents('doc').get('run/shared')]);
        await cluster.kill(2);
        await cluster.serve(2);
        await underway;

        const count = Object.keys(expected).length;
        await expectCount('run', BigInt(count));
        await eventually(() => view, { 'run/shared': expected });
        await eventually(() => fields.sort(), Object.keys(expected).map((name) => `/${name}`).sort());
        assert.deepEqual(plain(await collect(observed.scan({ prefix: 'run/' }))), view);
        await observed.delete('run/shared');
        await eventually(() => view, {});
        controller.abort();
        await following;
    });

    it('reports a write that died with its cut-off node as unknown, and a session as blocked', async (context) => {
        let isArmed = false;
        const url = await startProxy(context, cluster.urls[2], async (request, response) => {
            if (!isArmed || !isBatch(request)) return false;
            isArmed = false;
            await cluster.kill(3);
            return response.destroy();
        });
        await cluster.setLinks(3, 'cut');
        const db = open([url, cluster.urls[1]], { fetch: patient });
        await db.counters('counter').add('dead', 1);
        const demanding = open(cluster.urls[2], { ...BRIEF, writeConcern: 'all' });
        await assert.rejects(demanding.counters('counter').add('dead', 1), { name: 'UnreplicatedError' });

        isArmed = true;
        const brief = db.withOptions({ timeoutMs: BRIEF.timeoutMs });
        const unknown = await errorOf(brief.counters('counter').add('dead', 1));
        assert.equal(unknown.name, 'OutcomeUnknownError');
        await assert.rejects(brief.counters('counter').add('dead', 1), { name: 'SessionBehindError' });
        await db.newSession().counters('counter').add('dead', 1);
        const down = { name: 'UnavailableError', code: 'unreachable' };
        await assert.rejects(open(cluster.urls[2], BRIEF).counters('counter').add('dead', 1), down);
        await assert.rejects(open(cluster.urls[2], BRIEF).counters('counter').watch().next(), down);

        await cluster.serve(3);
        await cluster.setLinks(3, 'heal');
        await complete(unknown.retry());
        await expectCount('dead', 4n);
    });

    it('writes at a node that restarted alone, and uses TLS, tokens and placements', async () => {
        const { directory } = cluster;
        await Promise.all(IDS.map((id) => cluster.kill(id, 'SIGTERM')));
        await cluster.cli('certs', 'node', '--server-id', '3', '--placement', 'eu', '--overwrite', '--dir', directory);
        await cluster.cli('certs', 'gateway', '--host', '127.0.0.1', '--dir', directory);
        const path = join(directory, 'node-3.toml');
        const tls = '[http]\ntls = true\ncert = "gateway.pem"\nkey = "gateway.key"';
        await writeFile(path, (await readFile(path, 'utf8')).replace('[http]', tls));
        await cluster.serve(3);
        const url = cluster.urls[2].replace('http:', 'https:');
        const ca = await readFile(join(directory, 'ca.pem'), 'utf8');
        await open(url, { ca }).counters('counter').add('alone', 1);
        assert.equal(await open(url, { ca }).counters('counter').get('alone'), 1n);
        await assert.rejects(open(url, BRIEF).counters('counter').add('alone', 1), /certificate/);
        await assert.rejects(connect(url, { timeoutMs: 1 }).counters('counter').live().next(), /certificate/);
        await assert.rejects(open(url, { ca, token: 'wrong' }).counters('counter').get('alone'), { status: 401 });

        await Promise.all([cluster.serve(1), cluster.serve(2)]);
        const holder = ['--node', `127.0.0.1:${cluster.basePort + 2}`];
        await cluster.cli('placement', 'create', 'eu', ...holder);
        await cluster.cli('user', 'add', 'clerk', '--role', 'admin', '--placement', 'eu', ...holder);
        const token = await cluster.cli('user', 'token', 'clerk', '--placement', 'eu', ...holder);
        const eu = open([cluster.urls[0], url], { ca, token, placement: 'eu' });
        await eu.createKeyspace('orders', 'doc');
        await eu.documents('orders').put('1', { item: 'tea' });
        const views = eu.documents('orders').live();
        assert.deepEqual((await views.next()).value.get('1').value, { item: 'tea' });
        await views.return();
        // Node 1 cannot verify the token, because it does not hold the placement.
        const orders = (secret) => open([cluster.urls[0], url], { ca, token: secret }).documents('orders');
        await orders(token).put('2', {});
        assert.equal((await orders(token).get('2')).exists, true);
        const events = orders(token).watch();
        assert.equal((await events.next()).value.kind, 'ready');
        await events.return();
        const misdirected = open(cluster.urls[0], { token, placement: 'eu' }).documents('orders');
        const notHeld = { name: 'RejectedError', status: 421 };
        await assert.rejects(misdirected.get('2'), notHeld);
        await assert.rejects(misdirected.put('2', {}), notHeld);
        await assert.rejects(misdirected.watch().next(), notHeld);
        await assert.rejects(orders('wrong').get('2'), { status: 401 });
        await assert.rejects(orders('wrong').watch().next(), { status: 401 });
        await assert.rejects(open(url, { ca }).documents('orders').get('1'), { code: 'unknown-keyspace' });
    });
});
