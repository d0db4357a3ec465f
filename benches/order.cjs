// The document of the benchmarks: an order of about 530 bytes with 20 fields, some of them in an object or an array.

const STAGES = ['new', 'paid', 'packed', 'sent'];
const CITIES = ['London', 'Paris', 'Lisbon', 'Rotterdam', 'Hamburg'];
const FIRST_DAY_MS = Date.UTC(2026, 0, 1);
const ORDERS_PER_CUSTOMER = 10;

/**
 * @param {number} number
 * @returns {string}
 */
function orderKey(number) {
    return `order-${String(number).padStart(8, '0')}`;
}

/**
 * The customer of an order. A customer's orders are spread evenly over the keys.
 * @param {number} number
 * @param {number} total The number of orders.
 * @returns {string}
 */
function customerOf(number, total) {
    const customers = Math.ceil(total / ORDERS_PER_CUSTOMER);
    return `customer-${String(number % customers).padStart(6, '0')}`;
}

/**
 * @param {number} number
 * @param {number} total The number of orders.
 * @returns {Record<string, unknown>}
 */
function order(number, total) {
    const customer = customerOf(number, total);
    return {
        number,
        customer,
        email: `${customer}@example.com`,
        phone: '+44 20 7946 0958',
        stage: STAGES[number % STAGES.length],
        created: new Date(FIRST_DAY_MS + number * 60_000).toISOString(),
        shop: `shop-${number % 12}`,
        currency: 'EUR',
        total: (1_000 + ((number * 7_919) % 90_000)) / 100,
        discount: number % 20,
        paid: number % 4 !== 0,
        carrier: 'parcel service',
        note: 'Please ring twice, or leave it next door.',
        address: {
            name: 'Ada Lovelace',
            street: `${1 + (number % 200)} Market Street`,
            city: CITIES[number % CITIES.length],
            postcode: String(10_000 + (number % 90_000)),
            country: 'GB',
        },
        tags: ['web', 'gift'],
        items: [
            { sku: `tea-${number % 500}`, count: 2, price: 4.5 },
            { sku: `cup-${number % 300}`, count: 1, price: 12 },
        ],
    };
}

const string = { type: 'string' };
const strings = (names) => Object.fromEntries(names.map((name) => [name, string]));

/** The JSON Schema of an order, with required fields, types, a list, a set and two sums. */
const ORDER_MODEL = {
    type: 'object',
    required: ['number', 'customer', 'stage', 'created', 'shop', 'total', 'items'],
    properties: {
        ...strings(['customer', 'email', 'phone', 'stage', 'shop', 'currency', 'carrier', 'note']),
        number: { type: 'integer' },
        created: { type: 'string', format: 'date-time' },
        total: { type: 'number', 'x-merge': 'sum' },
        discount: { type: 'integer' },
        paid: { type: 'boolean' },
        address: { type: 'object', properties: strings(['name', 'street', 'city', 'postcode', 'country']) },
        tags: { type: 'array', items: string, 'x-merge': 'set' },
        items: {
            type: 'array',
            'x-merge': 'list:sku',
            items: {
                type: 'object',
                required: ['sku', 'count'],
                properties: { sku: string, count: { type: 'integer', 'x-merge': 'sum' }, price: { type: 'number' } },
            },
        },
    },
};

module.exports = { ORDERS_PER_CUSTOMER, ORDER_MODEL, customerOf, order, orderKey };
