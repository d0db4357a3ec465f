// The CPU time of a `get` beside that of plain requests, and of a change of a large live view.

import { Agent, request } from 'node:http';
import { parseArgs } from 'node:util';
import { connect } from 'polyarch';
import { Pool } from 'undici';

const USAGE = `Usage: node bench/cost.js URL

Writes keys with the prefix bench/ to the keyspaces doc and lww of a node of \`polyarch dev\`.`;
const TASKS = 32;
const CALLS_PER_TASK = 100;
const ROUNDS = 7;
const VIEW_KEYS = 20_000;
const CHANGES = 200;

/** @param {() => Promise<unknown>} run */
async function cpuMicroseconds(run) {
    const before = process.cpuUsage();
    await run();
    const { user, system } = process.cpuUsage(before);
    return user + system;
}

/** @param {number[]} numbers */
function median(numbers) {
    return Math.round([...numbers].sort((one, other) => one - other)[numbers.length >> 1]);
}

/**
 * Ways to read and parse one document.
 * @param {string} url
 * @returns {Record<string, () => Promise<unknown>>}
 */
function readers(url) {
    const body = JSON.stringify({ keys: [{ keyspace: 'doc', key: 'bench/order' }] });
    const options = { path: '/v1/read', method: 'POST', headers: { 'Content-Type': 'application/json' }, body };
    const pool = new Pool(url);
    const agent = new Agent({ keepAlive: true });
    const documents = connect(url).documents('doc');
    const parse = (/** @type {Buffer[]} */ chunks) => JSON.parse(Buffer.concat(chunks).toString());
    const withHttp = (resolve, reject) => {
        const chunks = [];
        const receive = (response) => {
            response.on('data', (chunk) => chunks.push(chunk)).on('end', () => resolve(parse(chunks)));
        };
        request(url, { ...options, agent }, receive).on('error', reject).end(body);
    };
    const withDispatch = (resolve, reject) => {
        const chunks = [];
        pool.dispatch(options, {
            onRequestStart() {},
            onResponseStart() {},
            onResponseData: (_, chunk) => chunks.push(chunk),
            onResponseEnd: () => resolve(parse(chunks)),
            onResponseError: (_, error) => reject(error),
        });
    };
    return {
        fetch: async () => (await fetch(url + options.path, options)).json(),
        'node:http': () => new Promise(withHttp),
        'undici Pool.request': async () => (await pool.request(options)).body.json(),
        'undici Pool.dispatch': () => new Promise(withDispatch),
        polyarch: () => documents.get('bench/order'),
    };
}

/** @param {string} url */
async function measureGets(url) {
    const fields = Array.from({ length: 20 }, (_, at) => [`field${at}`, `value number ${at}`]);
    await connect(url).documents('doc').put('bench/order', Object.fromEntries(fields));
    const all = Object.entries(readers(url)).map(([name, read]) => ({ name, read, costs: [] }));
    for (let round = 0; round < ROUNDS; round++) {
        for (const { read, costs } of all) {
            const task = async () => {
                for (let call = 0; call < CALLS_PER_TASK; call++) await read();
            };
            const cost = await cpuMicroseconds(() => Promise.all(Array.from({ length: TASKS }, task)));
            costs.push(cost / TASKS / CALLS_PER_TASK);
        }
    }
    for (const { name, costs } of all) console.log(`get, ${name}: ${median(costs)} µs`);
}

/** @param {string} url */
async function measureViews(url) {
    const values = connect(url).values('lww');
    await values.putMany(Array.from({ length: VIEW_KEYS }, (_, at) => [`bench/${at}`, Uint8Array.of(0)]));
    const change = async (/** @type {() => unknown} */ wait) => {
        const costs = [];
        for (let at = 0; at < CHANGES; at++) {
            costs.push(await cpuMicroseconds(() => Promise.all([values.put('bench/0', Uint8Array.of(at)), wait()])));
        }
        return median(costs);
    };
    await change(() => {});
    console.log(`put without a view: ${await change(() => {})} µs`);
    for (const inPlace of [false, true]) {
        const views = values.live({ prefix: 'bench/', inPlace });
        await views.next();
        console.log(`put and change of a view, inPlace ${inPlace}: ${await change(() => views.next())} µs`);
        await views.return(undefined);
    }
}

const { positionals } = parseArgs({ allowPositionals: true, strict: false });
if (positionals.length === 1) {
    await measureViews(positionals[0]);
    await measureGets(positionals[0]);
} else {
    console.error(USAGE);
    process.exitCode = 2;
}
