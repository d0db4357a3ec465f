// The same operations with each system's usual client.

const { pathToFileURL } = require('node:url');

const { awaitIndexes, checkedInMongodb, checkedInPolyarch, checkedInPostgresql } = require('./checked.cjs');

const HOST = '127.0.0.1';
const PAGE_ROWS = 1_000;

/** @typedef {Record<string, unknown>} Order */

/**
 * Every read parses the documents that it returns or counts.
 * @typedef {object} Store
 * @property {(entries: [string, Order][]) => Promise<unknown>} insertMany
 * @property {(key: string, order: Order) => Promise<unknown>} insert
 * @property {(key: string) => Promise<Order | undefined>} get
 * @property {(key: string, stage: string) => Promise<unknown>} setStage
 * @property {() => Promise<number>} readAll Returns the number of orders.
 * @property {() => Promise<boolean>} canFind
 * @property {(customer: string) => Promise<number>} find Returns the number of the customer's orders.
 * @property {() => Promise<unknown>} addIndex Resolves when the index of customers is in use.
 * @property {() => Promise<import('./checked.cjs').CheckedStore | undefined>} withSchema An empty second collection.
 * @property {() => Promise<unknown>} close
 */

/** @typedef {{ port: number, clients: number, polyarchModule: string }} Settings */

/**
 * @template T
 * @param {AsyncIterable<T>} results
 * @param {(result: T) => Order} orderOf
 * @returns {Promise<number>}
 */
async function countOrders(results, orderOf) {
    let count = 0;
    for await (const result of results) {
        if (orderOf(result).customer !== undefined) count += 1;
    }
    return count;
}

/**
 * @param {Settings} settings
 * @returns {Promise<Store>}
 */
async function openPolyarch({ port, polyarchModule }) {
    const { connect } = await import(pathToFileURL(polyarchModule).href);
    const url = `http://${HOST}:${port}`;
    const db = connect([url], { token: process.env.POLYARCH_TOKEN, timeoutMs: 60_000 });
    await db.createKeyspace('orders', 'doc');
    const orders = db.documents('orders');
    const count = (results) => countOrders(results, ([, document]) => document.value);
    return {
        insertMany: (entries) => orders.putMany(entries),
        insert: (key, order) => orders.put(key, order),
        get: async (key) => (await orders.get(key)).value,
        setStage: (key, stage) => orders.patch(key, { stage }),
        readAll: () => count(orders.scan({ context: false })),
        async canFind() {
            const headers = { authorization: `Bearer ${process.env.POLYARCH_TOKEN}` };
            const response = await fetch(`${url}/v1/keyspaces/orders/indexes`, { headers });
            const { code } = await response.json();
            return code !== 'unknown-route' && orders.find !== undefined;
        },
        find: (customer) => count(orders.find({ customer }, { context: false })),
        async addIndex() {
            await db.addIndex('orders', ['/customer']);
            await awaitIndexes(db, 'orders');
        },
        async withSchema() {
            const headers = { authorization: `Bearer ${process.env.POLYARCH_TOKEN}` };
            const response = await fetch(`${url}/v1/schema/ensure`, { method: 'POST', headers });
            return (await response.json()).code === 'unknown-route' ? undefined : checkedInPolyarch(db);
        },
        close: async () => {},
    };
}

/**
 * @param {Settings} settings
 * @returns {Promise<Store>}
 */
async function openMongodb({ port, clients }) {
    const { MongoClient } = require('mongodb');
    const client = await MongoClient.connect(`mongodb://${HOST}:${port}/?journal=true&maxPoolSize=${clients}`);
    const orders = await client.db('bench').createCollection('orders');
    const count = (cursor) => countOrders(cursor, (order) => order);
    return {
        insertMany: (entries) => orders.insertMany(entries.map(([key, order]) => ({ _id: key, ...order }))),
        insert: (key, order) => orders.insertOne({ _id: key, ...order }),
        get: (key) => orders.findOne({ _id: key }),
        setStage: (key, stage) => orders.updateOne({ _id: key }, { $set: { stage } }),
        readAll: () => count(orders.find()),
        canFind: async () => true,
        find: (customer) => count(orders.find({ customer })),
        addIndex: () => orders.createIndex({ customer: 1 }),
        withSchema: () => checkedInMongodb(client.db('bench')),
        close: () => client.close(),
    };
}

/**
 * @param {Settings} settings
 * @returns {Promise<Store>}
 */
async function openPostgresql({ port, clients }) {
    const { Pool } = require('pg');
    const pool = new Pool({ host: HOST, port, user: 'bench', database: 'postgres', max: clients, idleTimeoutMillis: 0 });
    await pool.query('create table orders (key text primary key, doc jsonb not null)');
    // A statement with a name is prepared once for each connection.
    const query = async (name, text, ...values) => (await pool.query({ name, text, values })).rows;
    return {
        insertMany(entries) {
            return query('many', 'insert into orders select * from jsonb_each($1)', Object.fromEntries(entries));
        },
        insert: (key, order) => query('insert', 'insert into orders values ($1, $2)', key, order),
        get: async (key) => (await query('get', 'select doc from orders where key = $1', key))[0]?.doc,
        setStage: (key, stage) => query('set', 'update orders set doc = doc || $2 where key = $1', key, { stage }),
        async readAll() {
            const text = `select key, doc from orders where key > $1 order by key limit ${PAGE_ROWS}`;
            let count = 0;
            for (let rows = await query('page', text, ''); rows.length > 0; ) {
                count += rows.length;
                rows = await query('page', text, rows.at(-1).key);
            }
            return count;
        },
        canFind: async () => true,
        async find(customer) {
            const rows = await query('find', "select key, doc from orders where doc ->> 'customer' = $1", customer);
            return rows.length;
        },
        addIndex: () => pool.query("create index on orders ((doc ->> 'customer')); analyze orders"),
        withSchema: () => checkedInPostgresql(pool, query),
        close: () => pool.end(),
    };
}

/** @type {Record<string, (settings: Settings) => Promise<Store>>} */
const STORES = { polyarch: openPolyarch, mongodb: openMongodb, postgresql: openPostgresql };

module.exports = { STORES };
