// Runs the loads of orders against an empty server: `main.cjs SYSTEM PORT PID CLIENTS ORDERS SECONDS POLYARCH-MODULE`.
// Prints a line for each load: operations per second, CPU microseconds per operation of the server and of the client,
// and the load's name.

const assert = require('node:assert/strict');
const { randomInt } = require('node:crypto');

const { ORDERS_PER_CUSTOMER, customerOf, order, orderKey } = require('../../order.cjs');
const { clientCpuUs, idleServerCpuUs } = require('./cpu.cjs');
const { STORES } = require('./stores.cjs');

const BATCH = 200;
/** Release 0.8 accepts no larger batch with a schema. */
const CHECKED_BATCH = 100;
/** An order is created every minute. */
const ORDERS_IN_JANUARY = 31 * 24 * 60;
/** The share of the orders that is inserted in batches. */
const BATCH_SHARE = 0.8;
/** The share of a load's calls or time that warms the client and the server up. */
const WARM_UP_SHARE = 0.25;

const system = process.argv[2];
const [port, server, clients, total, seconds] = process.argv.slice(3, 8).map(Number);
const polyarchModule = process.argv[8];

/**
 * A load ends after a number of `calls`, or without one after `seconds`.
 * @typedef {object} Load
 * @property {string} name
 * @property {(number: number) => Promise<unknown>} call Receives the number of earlier calls.
 * @property {number} [calls]
 * @property {number} [concurrency] Default: `clients`.
 * @property {number} [operationsPerCall] Default: 1.
 */

/**
 * Runs a load from the call `first` until it has reached a share of its calls, or for that share of its time.
 * @param {Load} load
 * @param {number} first
 * @param {number} share
 * @returns {Promise<number>} The number of the next call.
 */
async function run({ call, calls, concurrency = clients }, first, share) {
    const deadline = performance.now() + share * seconds * 1000;
    let next = first;
    const continues = () => (calls === undefined ? performance.now() < deadline : next < share * calls);
    const client = async () => {
        while (continues()) await call(next++);
    };
    await Promise.all(Array.from({ length: concurrency }, client));
    return next;
}

/**
 * @param {Load} load
 * @returns {Promise<void>}
 */
async function measure(load) {
    const first = await run(load, 0, WARM_UP_SHARE);
    const serverBefore = await idleServerCpuUs(server);
    const clientBefore = clientCpuUs();
    const begun = performance.now();
    const operations = ((await run(load, first, 1)) - first) * (load.operationsPerCall ?? 1);
    const elapsedSeconds = (performance.now() - begun) / 1000;
    const clientUs = clientCpuUs() - clientBefore;
    const serverUs = (await idleServerCpuUs(server)) - serverBefore;
    const figures = [operations / elapsedSeconds, serverUs / operations, clientUs / operations];
    console.log(...figures.map((figure) => figure.toFixed(3)), load.name);
}

/**
 * @param {number} number
 * @returns {[string, import('./stores.cjs').Order]}
 */
function entry(number) {
    return [orderKey(number), order(number, total)];
}

/**
 * @param {import('./stores.cjs').Store} store
 * @returns {Promise<void>}
 */
async function measureInserts(store) {
    const batches = Math.round((BATCH_SHARE * total) / BATCH);
    const batched = batches * BATCH;
    await measure({
        name: `insert, ${BATCH} at a time`,
        call: (batch) => store.insertMany(Array.from({ length: BATCH }, (_, index) => entry(batch * BATCH + index))),
        calls: batches,
        operationsPerCall: BATCH,
    });
    await measure({
        name: 'insert one',
        call: (number) => store.insert(...entry(batched + number)),
        calls: total - batched,
    });
}

/**
 * @param {import('./stores.cjs').Store} store
 * @returns {Promise<void>}
 */
async function measureKeys(store) {
    const get = async () => {
        const number = randomInt(total);
        assert.equal((await store.get(orderKey(number)))?.number, number);
    };
    // An unchanged value would not be written.
    const change = (number) => store.setStage(orderKey(randomInt(total)), `step ${number}`);
    const readAll = async () => assert.equal(await store.readAll(), total);
    await measure({ name: 'get', call: get });
    await measure({ name: 'change one field', call: change });
    await measure({ name: 'read all', call: readAll, concurrency: 1, operationsPerCall: total });
}

/**
 * @param {import('./stores.cjs').Store} store
 * @returns {Promise<void>}
 */
async function measureQueries(store) {
    if (!(await store.canFind())) return console.error('skipping the queries: this binary or client has none');
    const find = async () => assert.equal(await store.find(customerOf(randomInt(total), total)), ORDERS_PER_CUSTOMER);
    await measure({ name: 'find without an index', call: find, concurrency: 1 });
    await store.addIndex();
    await measure({ name: 'find with an index', call: find });
}

/**
 * @param {import('./stores.cjs').Store} plain
 * @returns {Promise<void>}
 */
async function measureSchema(plain) {
    const store = await plain.withSchema();
    if (!store) return console.error('skipping the loads with a schema: this binary has no `ensure`');
    const batch = (first) => Array.from({ length: CHECKED_BATCH }, (_, index) => entry(first + index));
    await measure({
        name: `insert with a schema, ${CHECKED_BATCH} at a time`,
        call: (number) => store.insertMany(batch(number * CHECKED_BATCH)),
        calls: total / CHECKED_BATCH,
        operationsPerCall: CHECKED_BATCH,
    });
    const get = async () => {
        const number = randomInt(total);
        assert.equal((await store.get(orderKey(number)))?.number, number);
    };
    await measure({ name: 'get with a schema', call: get });
    await store.addIndexes();
    const count = async () => assert.equal(await store.countPaid(), 0.75 * total);
    await measure({ name: 'count three quarters by an index', call: count, concurrency: 1 });
    const report = async () => {
        const counted = (await store.reportJanuary()).reduce((sum, one) => sum + one);
        assert.equal(counted, Math.min(total, ORDERS_IN_JANUARY));
    };
    await measure({ name: "a month's report by shop", call: report, concurrency: 1 });
}

/** @returns {Promise<void>} */
async function main() {
    const store = await STORES[system]({ port, clients, polyarchModule });
    await measureInserts(store);
    await measureKeys(store);
    await measureQueries(store);
    await measureSchema(store);
    await store.close();
}

main();
