// The cases that read and write registers over HTTP.

const { call, sendEach } = require('./documents.cjs');

/** @typedef {import('./node.cjs').Node} Node */
/** @typedef {import('./node.cjs').Load} Load */

const REGISTER_CASES = ['lww-put', 'lww-get', 'mv-put', 'mv-get'];
const KEYS = 4096;
const VALUE = 'x'.repeat(100);

/**
 * Each counted put overwrites a key.
 * @param {string} name
 * @returns {Load}
 */
function registerLoad(name) {
    const [kind, verb] = name.split('-');
    const path = (number) => `/v1/keyspaces/${kind}/keys/key-${number}`;
    const put = (node) => sendEach(KEYS, (number) => call(node, { method: 'PUT', path: path(number), body: VALUE }));
    const get = (node) => sendEach(KEYS, (number) => call(node, { path: path(number) }));
    return {
        operations: KEYS,
        async prepare(node) {
            node.command('keyspace', 'create', kind, '--kind', kind);
            await put(node);
        },
        measured: verb === 'put' ? put : get,
    };
}

module.exports = { REGISTER_CASES, registerLoad };
