// Orders with a schema. Each system checks the same required fields and types, and has its best index for the totals.

const { setTimeout: sleep } = require('node:timers/promises');

const { ORDER_MODEL } = require('../../order.cjs');

/** @typedef {import('./stores.cjs').Order} Order */

/**
 * @typedef {object} CheckedStore
 * @property {(entries: [string, Order][]) => Promise<unknown>} insertMany
 * @property {(key: string) => Promise<Order | undefined>} get
 * @property {() => Promise<unknown>} addIndexes Resolves when they are in use.
 * @property {() => Promise<number>} countPaid
 * @property {() => Promise<number[]>} reportJanuary Sums the orders of each shop, and returns their numbers.
 */

const JANUARY = ['2026-01-01', '2026-02-01'];

/**
 * @param {import('../../../clients/js').Client} db
 * @param {string} keyspace
 * @returns {Promise<void>}
 */
async function awaitIndexes(db, keyspace) {
    for (;;) {
        const waiting = (await db.indexes(keyspace)).find(({ state }) => state !== 'ready');
        if (!waiting) return;
        if (waiting.state !== 'building') throw new Error(`an index is ${waiting.state}`);
        await sleep(100);
    }
}

/**
 * @param {import('../../../clients/js').Client} db
 * @returns {Promise<CheckedStore>}
 */
async function checkedInPolyarch(db) {
    await db.ensure('checked', ORDER_MODEL);
    const orders = db.documents('checked');
    return {
        insertMany: (entries) => orders.putMany(entries),
        get: async (key) => (await orders.get(key)).value,
        async addIndexes() {
            await db.addIndex('checked', ['/paid']);
            await db.addIndex('checked', ['/created', '/shop', '/total']);
            await awaitIndexes(db, 'checked');
        },
        countPaid: () => orders.count({ paid: true }),
        async reportJanuary() {
            const rows = await orders.report({ created: '2026-01' }, { by: 'shop', sum: 'total' });
            return rows.map(({ count }) => count);
        },
    };
}

/**
 * MongoDB has its own names for two types, and rejects unknown keywords.
 * @param {any} model
 * @returns {object}
 */
function mongodbSchema({ type, required, properties, items }) {
    const members = properties && Object.entries(properties).map(([name, inner]) => [name, mongodbSchema(inner)]);
    return {
        bsonType: { integer: 'int', boolean: 'bool' }[type] ?? type,
        ...(required && { required }),
        ...(members && { properties: Object.fromEntries(members) }),
        ...(items && { items: mongodbSchema(items) }),
    };
}

/**
 * @param {any} db
 * @returns {Promise<CheckedStore>}
 */
async function checkedInMongodb(db) {
    const orders = await db.createCollection('checked', { validator: { $jsonSchema: mongodbSchema(ORDER_MODEL) } });
    const report = [
        { $match: { created: { $gte: JANUARY[0], $lt: JANUARY[1] } } },
        { $group: { _id: '$shop', count: { $sum: 1 }, total: { $sum: '$total' } } },
    ];
    return {
        insertMany: (entries) => orders.insertMany(entries.map(([key, order]) => ({ _id: key, ...order }))),
        get: (key) => orders.findOne({ _id: key }),
        addIndexes: () => orders.createIndexes([{ key: { paid: 1 } }, { key: { created: 1, shop: 1, total: 1 } }]),
        countPaid: () => orders.countDocuments({ paid: true }),
        reportJanuary: async () => (await orders.aggregate(report).toArray()).map(({ count }) => count),
    };
}

/**
 * The JSON path predicates of which one holds for an invalid value.
 * @param {any} model
 * @param {string} path
 * @returns {string[]}
 */
function violations({ type, required = [], properties = {}, items }, path) {
    const wrong = type === 'integer' ? '@.type() != "number" || @.floor() != @' : `@.type() != "${type}"`;
    return [
        // A filter would look at the elements of an array.
        type === 'array' ? `${path}.type() != "array"` : `exists(${path} ? (${wrong}))`,
        ...required.map((name) => `exists(${path} ? (!exists(@.${name})))`),
        ...Object.entries(properties).flatMap(([name, inner]) => violations(inner, `${path}.${name}`)),
        ...(items ? violations(items, `${path}[*]`) : []),
    ];
}

/**
 * Only columns, and no expressions, let PostgreSQL answer from an index alone.
 * @param {any} pool
 * @param {(name: string, text: string, ...values: unknown[]) => Promise<any[]>} query
 * @returns {Promise<CheckedStore>}
 */
async function checkedInPostgresql(pool, query) {
    await pool.query(`create table checked (
        key text primary key,
        doc jsonb not null check (not doc @@ '${violations(ORDER_MODEL, '$').join(' || ')}'),
        created text generated always as (doc ->> 'created') stored check (created::timestamptz is not null),
        shop text generated always as (doc ->> 'shop') stored,
        total numeric generated always as ((doc -> 'total')::numeric) stored,
        paid boolean generated always as ((doc -> 'paid')::boolean) stored)`);
    const insert = 'insert into checked (key, doc) select * from jsonb_each($1)';
    const report = 'select shop, count(*), sum(total) from checked where created >= $1 and created < $2 group by shop';
    return {
        insertMany: (entries) => query('checked many', insert, Object.fromEntries(entries)),
        get: async (key) => (await query('checked get', 'select doc from checked where key = $1', key))[0]?.doc,
        async addIndexes() {
            await pool.query('create index on checked (paid); create index on checked (created) include (shop, total)');
            await pool.query('vacuum analyze checked');
        },
        countPaid: async () => Number((await query('paid', 'select count(*) from checked where paid'))[0].count),
        reportJanuary: async () => (await query('report', report, ...JANUARY)).map(({ count }) => Number(count)),
    };
}

module.exports = { awaitIndexes, checkedInMongodb, checkedInPolyarch, checkedInPostgresql };
