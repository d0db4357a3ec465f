// Connections in Node.js, against servers that are no nodes.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer as createHttpServer } from 'node:http';
import { createServer as createHttpsServer } from 'node:https';
import { text as textOf } from 'node:stream/consumers';
import { before, describe, it } from 'node:test';
import { connect, UnavailableError } from 'polyarch';
import * as undici from 'undici';
import { run } from './cluster.js';

/** Runs a server for the duration of a test, and returns its URL. */
async function listen(context, server, scheme = 'http') {
    await once(server.listen(0, '127.0.0.1'), 'listening');
    context.after(() => server.close().closeAllConnections());
    return `${scheme}://127.0.0.1:${server.address().port}`;
}

it('calls use the dispatcher that a mock has installed', async (context) => {
    const url = await listen(context, createHttpServer((request, response) => response.end('{"members":[]}')));
    const db = connect(url);
    assert.deepEqual(await db.requiredMembers('doc'), []);
    const original = undici.getGlobalDispatcher();
    context.after(() => undici.setGlobalDispatcher(original));
    const mock = new undici.MockAgent();
    mock.get(url).intercept({ path: '/v1/keyspaces/doc/required' }).reply(200, { members: ['/mocked'] });
    undici.setGlobalDispatcher(mock);
    assert.deepEqual(await db.requiredMembers('doc'), ['/mocked']);
});

it('concurrent reads through a load balancer each record their own member', async (context) => {
    const waiting = [];
    const respondTogether = async (request, response) => {
        const [{ key }] = JSON.parse(await textOf(request)).keys;
        response.setHeader('Polyarch-Token', 'AQA=').setHeader('Polyarch-Server-Id', key);
        waiting.push(() => response.end(JSON.stringify({ items: [{ key, document: {} }] })));
        if (waiting.length === 2) waiting.forEach((respond) => respond());
    };
    const docs = connect(await listen(context, createHttpServer(respondTogether))).documents('doc');
    const reads = await Promise.all([docs.get('1'), docs.get('2')]);
    assert.deepEqual(reads.map((read) => JSON.parse(read.dump()).readId.split(':')[0]), ['1', '2']);
});

describe('a client with a private CA', () => {
    /** A key and its certificate for 127.0.0.1. */
    let pem;
    const start = (context, respond) => listen(context, createHttpsServer({ key: pem, cert: pem }, respond), 'https');
    before(async () => {
        const key = '-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout -';
        const words = `req -x509 ${key} -subj /CN=test -addext subjectAltName=IP:127.0.0.1`.split(' ');
        pem = (await run('openssl', words)).stdout;
    });

    it('verifies the issuer and the name before it sends', async (context) => {
        const respond = context.mock.fn((request, response) => response.end('{"members":[]}'));
        const url = await start(context, respond);
        const misnamed = connect(url.replace('127.0.0.1', 'localhost'), { ca: pem, timeoutMs: 1_000 });
        const distrusting = connect(url, { timeoutMs: 1_000 });
        for (const db of [distrusting, misnamed]) await assert.rejects(db.requiredMembers('doc'), UnavailableError);
        assert.equal(respond.mock.callCount(), 0);
        assert.deepEqual(await connect(url, { ca: pem }).requiredMembers('doc'), []);
    });
});
