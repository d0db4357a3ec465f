// The cases that read and write documents over HTTP.

const { once } = require('node:events');
const http = require('node:http');
const { text } = require('node:stream/consumers');

const { order, orderKey } = require('../order.cjs');

/** @typedef {import('./node.cjs').Node} Node */
/** @typedef {import('./node.cjs').Load} Load */

const KEYSPACE = 'orders';
const KEYS = `/v1/keyspaces/${KEYSPACE}/keys`;
const CONNECTIONS = 16;
const BATCH = 200;
const PAGE = 500;
/** One listing is so short that the node's timers would show in its count. */
const LISTINGS = 4;
/** Releases without the lean form ignore these parameters. */
const LEAN = 'application/json; form=lean';
const LEAN_VALUES = `${LEAN}; context=false`;

const agent = new http.Agent({ keepAlive: true });

/**
 * @param {Node} node
 * @param {{ method?: string, path: string, body?: unknown, accept?: string }} request
 * @returns {Promise<any>} The JSON of the response. Rejects unless that is a success.
 */
async function call(node, { method = 'GET', path, body, accept = LEAN }) {
    const headers = body === undefined ? { accept } : { accept, 'content-type': 'application/json' };
    const request = http.request({ host: '127.0.0.1', port: node.httpPort, agent, method, path, headers });
    request.end(JSON.stringify(body));
    const [response] = await once(request, 'response');
    const reply = await text(response);
    if (response.statusCode >= 300) throw new Error(`${method} ${path} failed: ${reply}`);
    return JSON.parse(reply);
}

/**
 * Calls `send` with each number below `count`, on concurrent connections.
 * @param {number} count
 * @param {(number: number) => Promise<unknown>} send
 * @returns {Promise<void>}
 */
async function sendEach(count, send) {
    let next = 0;
    const connection = async () => {
        while (next < count) await send(next++);
    };
    await Promise.all(Array.from({ length: CONNECTIONS }, connection));
}

/**
 * @param {Node} node
 * @param {number} count
 * @param {number} first
 * @param {'value' | 'document'} [member] Whether a document is JSON text in a string, or plain JSON.
 * @returns {Promise<void>}
 */
async function put(node, count, first, member = 'value') {
    const encode = member === 'value' ? JSON.stringify : (/** @type {unknown} */ document) => document;
    const edits = Array.from({ length: count }, (_, index) => ({
        keyspace: KEYSPACE,
        key: orderKey(first + index),
        [member]: encode(order(first + index, count)),
    }));
    for (let sent = 0; sent < count; sent += BATCH) {
        await call(node, { method: 'POST', path: '/v1/batch', body: { edits: edits.slice(sent, sent + BATCH) } });
    }
}

/**
 * @param {Node} node
 * @param {number} count
 * @param {string} accept
 * @returns {Promise<void>}
 */
async function list(node, count, accept) {
    let listed = 0;
    let after = '';
    do {
        const page = await call(node, { path: `${KEYS}?values&limit=${PAGE}${after}`, accept });
        listed += page.items.filter((item) => item.document !== undefined).length;
        after = page.next === null ? '' : `&after=${encodeURIComponent(page.next)}`;
    } while (after !== '');
    if (listed !== count) throw new Error(`a listing returned ${listed} of ${count} documents`);
}

/**
 * @param {Node} node
 * @param {number} count
 * @returns {Promise<void>}
 */
function get(node, count) {
    return sendEach(count, (number) => call(node, { path: `${KEYS}/${orderKey(number)}` }));
}

/**
 * @param {Node} node
 * @param {number} count
 * @param {number} round
 * @returns {Promise<void>}
 */
function patch(node, count, round) {
    const body = { stage: `step ${round}` };
    return sendEach(count, (number) => call(node, { method: 'PATCH', path: `${KEYS}/${orderKey(number)}`, body }));
}

/**
 * @param {Node} node
 * @returns {Promise<void>}
 */
async function reject(node) {
    const where = [{ path: '/customer', op: 'eq', value: 'nobody' }];
    let after;
    do {
        const request = { method: 'POST', path: `/v1/keyspaces/${KEYSPACE}/find`, body: { where, after } };
        after = (await call(node, request)).next;
    } while (after !== null);
}

/**
 * The requests of one round of each case, for `count` documents. Round 0 is the warm-up.
 * @type {Record<string, (node: Node, count: number, round: number) => Promise<void>>}
 */
const ROUNDS = {
    'doc-list': (node, count) => list(node, count, LEAN),
    'doc-list-values': (node, count) => list(node, count, LEAN_VALUES),
    'doc-reject': reject,
    'doc-get': get,
    'doc-patch': patch,
    'doc-put': (node, count, round) => put(node, count, round * count),
    'doc-put-json': (node, count, round) => put(node, count, round * count, 'document'),
};

/**
 * @param {string} name
 * @param {number} count
 * @returns {Load}
 */
function documentLoad(name, count) {
    const rounds = /^doc-(list|reject)/.test(name) ? LISTINGS : 1;
    return {
        operations: rounds * count,
        async prepare(node) {
            node.command('keyspace', 'create', KEYSPACE, '--kind', 'doc');
            if (!name.startsWith('doc-put')) await put(node, count, 0);
            await ROUNDS[name](node, count, 0);
        },
        async measured(node) {
            for (let round = 1; round <= rounds; round++) await ROUNDS[name](node, count, round);
        },
    };
}

module.exports = { DOCUMENT_CASES: Object.keys(ROUNDS), call, documentLoad, sendEach };
