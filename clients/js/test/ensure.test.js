import assert from 'node:assert/strict';
import { after, it } from 'node:test';
import { TestCluster } from 'polyarch/testing';
import * as z from 'zod';
import { DEADLINE_MS } from './cluster.js';

const cluster = await TestCluster.start(3);
const clients = [1, 2, 3].map((id) => cluster.client(id, { timeoutMs: DEADLINE_MS }));
after(() => cluster.stop());

const Address = z.object({ street: z.string(), city: z.string() });
const Order = z.object({
    stage: z.enum(['new', 'paid']),
    discount: z.discriminatedUnion('kind', [
        z.object({ kind: z.literal('cents'), amount: z.int() }),
        z.object({ kind: z.literal('percent'), amount: z.int() }),
    ]),
    ship: Address.nullable(),
    stores: z.record(z.string(), Address),
    lines: z.array(z.object({ id: z.int(), note: z.string() })).meta({ 'x-merge': 'list:id' }),
    total: z.number().meta({ 'x-merge': 'sum' }),
    paid: z.iso.datetime(),
    note: z.string().default(''),
});

it('edits at three sites merge into a valid order', async () => {
    const sites = await Promise.all(clients.map((client) => client.ensure('orders', Order)));
    const home = { street: 'Elm', city: 'Paris' };
    const paid = '2026-03-01T09:00:00Z';
    const parts = { ship: home, stores: { a: home }, lines: [{ id: 1, note: '' }] };
    const cleared = { ship: null, stores: {}, lines: [] };
    await sites[0].put('o', { stage: 'new', discount: { kind: 'cents', amount: 10 }, total: 10, paid, ...parts });
    await cluster.cut(2);
    await cluster.cut(3);
    await sites[0].edit('o', (order) => {
        Object.assign(order, cleared, { total: 10.1 });
        order.discount.kind = 'percent';
    });
    await sites[1].edit('o', (order) => {
        order.discount.amount = 90;
        order.ship.street = order.stores.a.street = order.lines[0].note = 'Oak';
    });
    await sites[2].edit('o', (order) => {
        Object.assign(order, { stage: 'paid', total: 10.2 });
    });
    await cluster.heal(2);
    await cluster.heal(3);
    for (const site of sites) {
        const { discount, ...rest } = Order.parse((await site.get('o')).value);
        assert.equal(discount.amount, { cents: 90, percent: 10 }[discount.kind]);
        assert.deepEqual(rest, { stage: 'paid', total: 10.3, paid, note: '', ...cleared });
    }
    assert.equal((await clients[0].types('orders'))['/paid'], 'time');
});

it('a JSON Schema and a schema file add, and never replace', async () => {
    await clients[0].ensure('filed', { properties: { n: { type: 'integer' } } });
    const file = (field) => `keyspaces.filed = { kind = "doc", fields = { "/n" = { ${field} } } }`;
    assert.deepEqual((await clients[0].ensureSchema(file('merge = "sum"'))).added, ['filed: /n=@sum']);
    await assert.rejects(clients[0].ensureSchema(file('type = "time"')), /`\/n=@integer`.*`\/n=@time`/);
});
