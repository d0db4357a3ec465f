// The connections that bypass undici: their equality with it, and the known faults of keep-alive clients.

import assert from 'node:assert/strict';
import { subscribe, unsubscribe } from 'node:diagnostics_channel';
import { once } from 'node:events';
import { createServer as createHttpServer } from 'node:http';
import { createServer as createHttpsServer } from 'node:https';
import { createServer } from 'node:net';
import { text as textOf } from 'node:stream/consumers';
import { before, describe, it } from 'node:test';
import { gzipSync } from 'node:zlib';
import fc from 'fast-check';
import { connect, UnavailableError } from 'polyarch';
import * as undici from 'undici';
import { DEADLINE_MS, eventually, run } from './cluster.js';
import { importInternal } from './internal.js';

const { hasOwnDispatcher } = await importInternal('direct/bypass.js');
const { Pool } = await importInternal('direct/pool.js');
const { Incoming } = await importInternal('direct/response.js');
const { dispatch } = await importInternal('dispatch.js');
const { LostAttempt } = await importInternal('http.js');

const OK = 'HTTP/1.1 200 OK\r\n';
const CHUNKED = `${OK}Transfer-Encoding: chunked\r\n\r\n`;
const ok = (body, headers = '') => `${OK}${headers}Content-Length: ${body.length}\r\n\r\n${body}`;
const isUnsent = (error) => error instanceof UnavailableError && !(error instanceof LostAttempt);

async function get(pool, path, silenceMs = DEADLINE_MS) {
    return (await pool.exchange(path, { method: 'GET', headers: {} }, silenceMs)).text;
}

/** Runs a server for the duration of a test, and records its connections. */
async function listen(context, server, scheme = 'http') {
    const sockets = [];
    server.on('connection', (socket) => sockets.push(socket.on('error', () => {})));
    await once(server.listen(0, '127.0.0.1'), 'listening');
    context.after(() => {
        server.close();
        for (const socket of sockets) socket.destroy();
    });
    const url = `${scheme}://127.0.0.1:${server.address().port}`;
    return { url, sockets, pool: new Pool(url) };
}

/** Starts a server that passes the socket to the function in `routes`, or else responds with the request's path. */
function serve(context, routes = {}) {
    const accept = (socket) => {
        socket.on('data', (request) => {
            const path = String(request).split(' ')[1];
            if (routes[path]) routes[path](socket);
            else socket.write(ok(path));
        });
    };
    return listen(context, createServer({ noDelay: true }, accept));
}

/** Cuts bytes into parts whose sizes repeat. */
function split(bytes, sizes) {
    const parts = [];
    for (let at = 0; at < bytes.length; at += parts.at(-1).length) {
        parts.push(bytes.slice(at, at + sizes[parts.length % sizes.length]));
    }
    return parts;
}

const sizes = fc.array(fc.integer({ min: 1, max: 300 }), { minLength: 1 });
const bodies = fc.array(fc.oneof(fc.fullUnicodeString(), fc.constantFrom('\r\n\r\n', '0\r\n', ok('x'))));
const responses = fc.record({
    hints: fc.nat(2),
    status: fc.constantFrom('200 OK', '200', '204 No Content', '304 Not Modified', '404 Not Found', '503 '),
    token: fc.option(fc.base64String()),
    name: fc.constantFrom('polyarch-token:', 'Polyarch-Token: ', 'POLYARCH-TOKEN: \t', 'X-Polyarch-Token: '),
    body: bodies.map((parts) => parts.join('')),
    isCompressed: fc.boolean(),
    framing: fc.constantFrom('length', 'chunks', 'close'),
    chunkSizes: sizes,
    extension: fc.constantFrom('', ';a=b'),
    trailer: fc.constantFrom('', 'Polyarch-Token: late\r\n'),
});

/** The bytes of one of `responses`. */
function encode(response) {
    const { hints, status, token, name, isCompressed } = response;
    let head = 'HTTP/1.1 103 Early Hints\r\nPolyarch-Token: early\r\n\r\n'.repeat(hints);
    head += `HTTP/1.1 ${status}\r\nX-Note: content-length: 1\r\n`;
    if (token !== null) head += `${name}${token}\r\n`;
    if (isCompressed) head += 'Content-Encoding: gzip\r\n';
    if (response.framing === 'close') head += 'Connection: close\r\n';
    return Buffer.from(head + (/^[23]04/.test(status) ? '\r\n' : framed(response)), 'latin1');
}

function framed({ body, isCompressed, framing, chunkSizes, extension, trailer }) {
    const data = (isCompressed ? gzipSync(body) : Buffer.from(body)).toString('latin1');
    if (framing === 'close') return `\r\n${data}`;
    if (framing === 'length') return `content-length: ${data.length}\r\n\r\n${data}`;
    const chunks = split(data, chunkSizes).map((chunk) => `${chunk.length.toString(16)}${extension}\r\n${chunk}\r\n`);
    return `Transfer-Encoding: chunked\r\n\r\n${chunks.join('')}0\r\n${trailer}\r\n`;
}

/** Parses the input of a connection that then ends. */
function parse(parts) {
    const incoming = new Incoming();
    for (const part of parts) {
        const reused = Buffer.from(part);
        incoming.push(reused);
        reused.fill(0);
    }
    if (!incoming.isComplete) incoming.end();
    return incoming;
}

describe('a direct exchange', () => {
    const agent = new undici.Agent();

    it('reads what undici reads, however the response is divided', async (context) => {
        const routes = {};
        const { url, pool } = await serve(context, routes);
        const summary = (reply) => [reply.status, reply.header('polyarch-token'), reply.text];
        const property = fc.asyncProperty(responses, sizes, async (response, readSizes) => {
            const bytes = encode(response);
            routes['/'] = (socket) => (response.framing === 'close' ? socket.end(bytes) : socket.write(bytes));
            const expected = summary(await dispatch(agent, url, '/', { method: 'GET', headers: {} }, DEADLINE_MS));
            assert.deepEqual(summary(await pool.exchange('/', { method: 'GET', headers: {} }, DEADLINE_MS)), expected);
            assert.deepEqual(summary(parse(split(bytes, readSizes))), expected);
            assert.deepEqual(summary(parse(split(bytes, [1]))), expected);
        });
        await fc.assert(property, { numRuns: 300, seed: 1 });
    });

    it('sends what undici sends', async (context) => {
        const echo = async (request, response) => {
            const headers = { ...request.headers, connection: undefined };
            response.end(JSON.stringify([request.method, request.url, headers, await textOf(request)]));
        };
        const { url } = await listen(context, createHttpServer(echo));
        const pools = fc.constantFrom(new Pool(url), new Pool(`${url}/db`));
        const headers = fc.dictionary(fc.constantFrom('Accept', 'Authorization', 'Polyarch-Token'), fc.string());
        const body = fc.oneof(fc.fullUnicodeString(), fc.string16bits(), fc.constant(undefined));
        const requests = fc.oneof(
            fc.record({ method: fc.constantFrom('GET', 'DELETE'), headers }),
            fc.record({ method: fc.constantFrom('POST', 'PUT'), headers, body }),
        );
        const property = fc.asyncProperty(pools, fc.webPath(), requests, async (pool, path, outgoing) => {
            const direct = await pool.exchange(`/v1${path}`, outgoing, DEADLINE_MS);
            const plain = await dispatch(agent, pool.url, `/v1${path}`, outgoing, DEADLINE_MS);
            assert.deepEqual(JSON.parse(direct.text), JSON.parse(plain.text));
        });
        await fc.assert(property, { numRuns: 200, seed: 1 });
    });

    it('never accepts a truncated response that has a length', () => {
        const delimited = responses.filter(({ framing }) => framing !== 'close').map(encode);
        const property = fc.property(delimited, fc.nat(), (bytes, missing) => {
            assert.throws(() => parse([bytes.subarray(0, -1 - (missing % bytes.length))]), /closed the connection/);
        });
        fc.assert(property, { numRuns: 500, seed: 1 });
    });

    it('rejects a malformed or ambiguous response', () => {
        const texts = [
            '-ERR unknown command\r\n',
            'HTTP/1.1 101 Switching Protocols\r\n\r\n',
            ...['Content-Length: 2', 'Transfer-Encoding: chunked', 'A : b', 'A: b\nC: d', ' folded'].map((header) => {
                return ok('x', `${header}\r\n`);
            }),
            ...['', '-1', '1e1', '0x1', '1, 1'].map((length) => `${OK}Content-Length: ${length}\r\n\r\nx`),
            `${OK}Transfer-Encoding: gzip\r\n\r\n`,
            `${OK}A: ${'a'.repeat(200_000)}`,
            `${CHUNKED}1x\r\na\r\n0\r\n\r\n`,
            `${CHUNKED}1\r\nab\r\n0\r\n\r\n`,
        ];
        for (const text of texts) assert.throws(() => parse([text]), /not valid HTTP/, text.slice(0, 80));
    });

    it('sends nothing if a header or the path has a line break', async (context) => {
        const { pool, sockets } = await serve(context);
        await assert.rejects(get(pool, '/a\r\nb'), isUnsent);
        await assert.rejects(pool.exchange('/', { method: 'GET', headers: { A: 'all\r\n' } }, DEADLINE_MS), isUnsent);
        assert.equal(sockets.length, 0);
    });
});

describe('a pool', () => {
    it('reuses a connection while another call is slow, and fails only that call', async (context) => {
        const { pool, sockets } = await serve(context, { '/slow': () => {} });
        const slow = get(pool, '/slow');
        for (const path of ['/a', '/b']) assert.equal(await get(pool, path), path);
        sockets[0].resetAndDestroy();
        await assert.rejects(slow, LostAttempt);
        assert.deepEqual([await get(pool, '/c'), sockets.length], ['/c', 2]);
    });

    it('does not repeat a request that crosses the end of its connection', async (context) => {
        const close = context.mock.fn((socket) => socket.end());
        const { pool } = await serve(context, { '/close': close });
        await get(pool, '/a');
        await assert.rejects(get(pool, '/close'), LostAttempt);
        assert.equal(close.mock.callCount(), 1);
    });

    it('does not return a late response to the next call', async (context) => {
        const { pool, sockets } = await serve(context, { '/late': () => {} });
        await get(pool, '/a');
        await assert.rejects(get(pool, '/late', 10), /no response in time/);
        sockets[0].write(ok('late'));
        assert.equal(await get(pool, '/b'), '/b');
    });

    const lastResponses = {
        '`Connection: close`': ok('x', 'Connection: te, Close\r\n'),
        'HTTP/1.0': ok('x').replace('1.1', '1.0'),
        'surplus bytes': ok('x') + ok('y'),
        'a short `Keep-Alive` timeout': ok('x', 'Keep-Alive: timeout=1\r\n'),
    };
    for (const [name, text] of Object.entries(lastResponses)) {
        it(`replaces a connection after ${name}`, async (context) => {
            const { pool, sockets } = await serve(context, { '/last': (socket) => socket.write(text) });
            assert.deepEqual([await get(pool, '/last'), await get(pool, '/a'), sockets.length], ['x', '/a', 2]);
        });
    }

    const idleEvents = {
        'was closed': (socket) => socket.destroy(),
        'was reset': (socket) => socket.resetAndDestroy(),
        'received a 408': (socket) => socket.write('HTTP/1.1 408 Request Timeout\r\nContent-Length: 0\r\n\r\n'),
    };
    for (const [name, disturb] of Object.entries(idleEvents)) {
        it(`replaces an idle connection that ${name} while the thread was blocked`, async (context) => {
            const { pool, sockets } = await serve(context);
            await get(pool, '/a');
            disturb(sockets[0]);
            Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 50);
            assert.equal(await get(pool, '/b'), '/b');
        });
    }

    it('ends old connections, even if a suspended process has run no timer', async (context) => {
        const { pool, sockets } = await serve(context);
        let nowMs = Date.now();
        context.mock.method(Date, 'now', () => nowMs);
        await get(pool, '/a');
        nowMs += 5_000;
        assert.deepEqual([await get(pool, '/b'), sockets.length], ['/b', 2]);
        context.mock.restoreAll();
        await eventually(() => sockets.every((socket) => socket.destroyed), true);
    });

    it('returns a rejection that interrupts an upload, and replaces its connection', async (context) => {
        const reject = (socket) => socket.pause().write('HTTP/1.1 413 Too Large\r\nContent-Length: 0\r\n\r\n');
        const { pool } = await serve(context, { '/large': reject });
        const upload = { method: 'POST', headers: {}, body: 'x'.repeat(32 << 20) };
        assert.equal((await pool.exchange('/large', upload, DEADLINE_MS)).status, 413);
        assert.equal(await get(pool, '/a'), '/a');
    });

    it('knows that nothing was sent without a connection or a handshake', async (context) => {
        const server = createServer();
        const { pool } = await listen(context, server, 'https');
        await assert.rejects(get(pool, '/', 10), isUnsent);
        server.close();
        await assert.rejects(get(pool, '/'), isUnsent);
    });
});

it('concurrent reads through a load balancer each record their own member', async (context) => {
    const waiting = [];
    const respondTogether = async (request, response) => {
        const [{ key }] = JSON.parse(await textOf(request)).keys;
        response.setHeader('Polyarch-Token', 'AQA=').setHeader('Polyarch-Server-Id', key);
        waiting.push(() => response.end(JSON.stringify({ items: [{ key, document: {} }] })));
        if (waiting.length === 2) waiting.forEach((respond) => respond());
    };
    const docs = connect((await listen(context, createHttpServer(respondTogether))).url).documents('doc');
    const reads = await Promise.all([docs.get('1'), docs.get('2')]);
    assert.deepEqual(reads.map((read) => JSON.parse(read.dump()).readId.split(':')[0]), ['1', '2']);
});

describe('a pool with TLS', () => {
    /** A key and its certificate for 127.0.0.1. */
    let pem;
    const start = (context, respond) => listen(context, createHttpsServer({ key: pem, cert: pem }, respond), 'https');
    before(async () => {
        const key = '-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout -';
        const words = `req -x509 ${key} -subj /CN=test -addext subjectAltName=IP:127.0.0.1`.split(' ');
        pem = (await run('openssl', words)).stdout;
    });

    it('verifies the issuer and the name before it sends, and resumes a session', async (context) => {
        const { url, pool: distrusting } = await start(context, (request, response) => {
            response.setHeader('Connection', 'close').end(String(request.socket.isSessionReused()));
        });
        const misnamed = new Pool(url.replace('127.0.0.1', 'localhost'), pem);
        const trusting = new Pool(url, pem);
        for (const isResumed of ['false', 'true']) {
            assert.equal(await get(trusting, '/'), isResumed);
            for (const pool of [distrusting, misnamed]) {
                await assert.rejects(get(pool, '/'), (error) => isUnsent(error) && /cert/.test(error.message));
            }
        }
    });

    it('keeps large concurrent responses apart', async (context) => {
        const bodyOf = (path) => `é${path}`.repeat(150_000);
        const { url } = await start(context, (request, response) => response.end(bodyOf(request.url)));
        const pool = new Pool(url, pem);
        const isIntact = async (path) => (await get(pool, path)) === bodyOf(path);
        assert.deepEqual(await Promise.all(['/a', '/b', '/c'].map(isIntact)), [true, true, true]);
    });

    it('does not keep the process alive while it is idle', async (context) => {
        const { url } = await start(context, (request, response) => response.end('{"members":[]}'));
        const program = `
            import { connect } from 'polyarch';
            const db = connect('${url}', { ca: ${JSON.stringify(pem)} });
            await db.requiredMembers('first');
            await db.requiredMembers('second');
            console.log(process.getActiveResourcesInfo().filter((name) => /TCP|TLS|Timeout/.test(name)));`;
        assert.equal((await run(process.execPath, ['--input-type=module', '-e', program])).stdout, '[]\n');
    });
});

describe('undici', () => {
    it('is bypassed only while its global dispatcher has no configuration', async (context) => {
        const original = undici.getGlobalDispatcher();
        context.after(() => undici.setGlobalDispatcher(original));
        const configured = [
            new undici.Agent({ connect: { rejectUnauthorized: true } }),
            new undici.Agent({ connections: 1 }),
            new undici.Agent({ factory: (origin) => new undici.Client(origin) }),
            new undici.Agent().compose(undici.interceptors.dump()),
            Object.assign(new undici.Agent(), { dispatch() {} }),
            new (class Agent extends undici.Agent {})(),
            new undici.MockAgent(),
            new undici.ProxyAgent((await serve(context)).url),
            { dispatch() {} },
        ];
        for (const [index, dispatcher] of [...configured, original].entries()) {
            undici.setGlobalDispatcher(dispatcher);
            assert.equal(hasOwnDispatcher(), dispatcher !== original, `dispatcher ${index}`);
        }
    });

    it('gets the requests of a client as soon as a tracer subscribes', async (context) => {
        // Only undici sends this header.
        const echo = (request, response) => response.end(JSON.stringify({ members: [request.headers.connection] }));
        const db = connect((await listen(context, createHttpServer(echo))).url);
        assert.deepEqual(await db.requiredMembers('doc'), [null]);
        const trace = context.mock.fn();
        subscribe('undici:request:create', trace);
        context.after(() => unsubscribe('undici:request:create', trace));
        assert.deepEqual([await db.requiredMembers('doc'), trace.mock.callCount()], [['keep-alive'], 1]);
    });
});
