// One day in the three shops. The tests run in order, and each continues from the previous one.

import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { existsSync } from 'node:fs';
import { after, before, describe, test } from 'node:test';
import { launch } from '../console/browser.js';
import { eventually } from '../console/cluster.js';
import { Demo, openShops, SHOPS } from './demo.js';

const PASSWORD = 'a long password';
const MARKUP = '<img src=x onerror=alert(1)>';

describe('the retail example', () => {
    const demo = new Demo();
    const scriptErrors = [];
    let browser, page, tills, north, centre, south;
    let hasFailed = false;

    /** A test that is skipped after a failure, because it would wait for a state that cannot come. */
    function step(name, body) {
        test(name, async (context) => {
            if (hasFailed) return context.skip('an earlier test failed');
            hasFailed = true;
            await body();
            hasFailed = false;
        });
    }

    const issueToken = async (shop) => (await (await page.request.post(`${demo.url}/${shop}/token`)).json()).token;

    async function statusOf(shop, path, token) {
        const headers = token ? { Authorization: `Bearer ${token}` } : {};
        const response = await fetch(`${demo.nodeUrl(shop)}/v1/keyspaces/${path}`, { headers });
        await response.arrayBuffer();
        return response.status;
    }

    before(async () => {
        await demo.start('--token-seconds', '6');
        browser = await launch();
        page = await browser.newPage();
        page.on('pageerror', (error) => scriptErrors.push(error.stack));
        tills = await openShops(page, demo);
        [north, centre, south] = tills;
    });

    after(() => Promise.all([browser?.close(), demo.stop()]));

    step('a sale changes the stock in every shop', async () => {
        await north.sell('Before the cut', { Coffee: 2, Honey: 1 });
        for (const till of tills) await till.expectStock('38 left', '24 left', '3 left');
    });

    step('all three shops sell while each is cut off', async () => {
        await north.cutOff();
        await south.cutOff();
        await north.sell('North alone', { Coffee: 3, Teapot: 2 });
        await centre.sell('Centre alone', { Coffee: 5, Honey: 4 });
        await south.sell(MARKUP, { Coffee: 7, Teapot: 2 });
        await north.expectStock('35 left', '24 left', '1 left');
        await centre.expectStock('33 left', '20 left', '3 left');
        await south.expectStock('31 left', '24 left', '1 left');
    });

    step('an order leaves the view when its items were packed at two nodes', async () => {
        await north.pay('Before the cut');
        await north.pack('Before the cut', 'Coffee');
        await north.order('Before the cut').getByText('Packed').waitFor();
        const orders = await demo.documents('centre', 'orders');
        const { key, document } = orders.find((order) => order.key.startsWith('north/'));
        const items = document.items.map((item) => ({ ...item, packed: item.id === 'honey' }));
        await demo.cli('centre', 'patch', 'orders', key, JSON.stringify({ items }));
        await north.expectOrders('Before the cut', 'North alone');
        await north.reconnect();
        await north.expectOrders('North alone');
    });

    step('a shop that is cut off accepts a login, but no new address', async () => {
        await south.button('Log out').click();
        await south.logIn();
        await south.expectOrders(MARKUP);
        await south.register('ada@example.com', PASSWORD);
        await south.expectMessages('Not registered: only a majority of the shops can check that the address is free.');
    });

    step('stock and orders are exact after the cut', async () => {
        await south.reconnect();
        for (const till of tills) await till.expectStock('23 left', '20 left', '1 oversold');
        await north.expectOrders('North alone');
        await centre.expectOrders('Centre alone');
        await south.expectOrders(MARKUP);
        for (const shop of SHOPS) {
            const stock = await demo.documents(shop, 'stock');
            const orders = await demo.documents(shop, 'orders');
            assert.deepEqual(stock.map(({ document }) => document.available), [23, 20, -1]);
            assert.deepEqual(orders.map(summarize).sort(), [
                'centre, Centre alone: 5 coffee, 4 honey = 7050',
                'north, Before the cut: 2 coffee packed, 1 honey packed = 2430',
                'north, North alone: 3 coffee, 2 teapot = 7470',
                `south, ${MARKUP}: 7 coffee, 2 teapot = 11030`,
            ]);
            assert.equal(await demo.cli(shop, 'conflicts', 'list', '--json'), '');
        }
    });

    step('the index serves the condition of the view', async () => {
        const plan = await demo.cli('south', 'find', 'orders', '/items/*/packed=false', '--explain');
        assert.match(plan, /index +\/items\/\*\/packed\nexamined +3 documents/);
    });

    step('of three shops that register one address concurrently, one succeeds', async () => {
        // This read waits for the election that follows the cut.
        for (const shop of SHOPS) await demo.cli(shop, 'get', 'accounts', 'north@example.com');
        const data = { email: 'ada@example.com', password: PASSWORD };
        const register = (shop) => page.request.post(`${demo.url}/${shop}/accounts`, { data });
        const responses = await Promise.all(SHOPS.map(register));
        assert.deepEqual(responses.map((response) => response.status()).sort(), [200, 409, 409]);
    });

    step('a duplicate address is rejected, also in upper case', async () => {
        await north.register('grace@example.com', PASSWORD);
        await north.expectMessages('grace@example.com can now log in at this shop.');
        await centre.register('Grace@Example.com', PASSWORD);
        await centre.expectMessages('grace@example.com is already registered.');
    });

    step('a login needs the password and the shop of its account', async () => {
        await north.button('Log out').click();
        await north.button('Log in').waitFor();
        assert.equal((await page.request.post(`${demo.url}/north/token`)).status(), 401);
        await north.logIn('grace@example.com', 'another password');
        await north.expectMessages('The e-mail address or the password is wrong.');
        await north.logIn('south@example.com', 'open-the-shop');
        await north.expectMessages('This account belongs to another shop.');
        await north.logIn('grace@example.com', PASSWORD);
        await north.expectOrders('North alone');
    });

    step('a token gives access to the stock and to the orders of one shop', async () => {
        const orders = await demo.documents('north', 'orders');
        const keyOf = (shop) => orders.find(({ key }) => key.startsWith(shop)).key;
        const orderOf = (shop) => `orders/keys/${encodeURIComponent(keyOf(shop))}`;
        const statusWithToken = async (path) => statusOf('north', path, await issueToken('north'));
        assert.equal(await statusWithToken('stock/keys/coffee'), 200);
        assert.equal(await statusWithToken(orderOf('north')), 200);
        assert.equal(await statusWithToken(orderOf('south')), 403);
        assert.equal(await statusWithToken('accounts/keys/north@example.com'), 403);
        assert.equal(await statusOf('north', 'stock/keys/coffee'), 401);
    });

    step('the page stays live after its token has expired', async () => {
        await page.reload();
        await north.expectOrders('North alone');
        await page.evaluate(() => {
            window.alerts = [];
            const record = () => window.alerts.push(...document.querySelectorAll('[role=alert]'));
            new MutationObserver(record).observe(document.body, { childList: true, subtree: true });
        });
        // The token of the page expires no later than this one.
        const token = await issueToken('north');
        await eventually(() => statusOf('north', 'stock/keys/coffee', token), 401);

        await centre.sell('After the expiry', { Honey: 2 });
        await north.expectStock('23 left', '18 left', '1 oversold');
        await north.pay('North alone');
        await north.pack('North alone', 'Coffee');
        await north.pack('North alone', 'Teapot');
        await north.expectOrders();
        assert.deepEqual(await page.evaluate(() => window.alerts.map((alert) => alert.textContent)), []);
    });

    step('a sale whose response is lost counts once', async () => {
        const loseResponse = async (route) => {
            await route.fetch();
            await route.abort();
        };
        await page.route('**/north/sales', loseResponse, { times: 1 });
        await north.enterOrder('Submitted twice', { Coffee: 23 });
        await north.button('Sell').click();
        await north.expectMessages('Failed to fetch');
        await north.button('Sell').click();
        await north.expectMessages('This order is already sold. Clear the form to start the next one.');
        await north.expectOrders('Submitted twice');
        await north.expectStock('0 left', '18 left', '1 oversold');
    });

    step('a sale that arrives several times concurrently counts once', async () => {
        const data = { id: randomUUID(), note: 'Concurrent', quantities: { honey: 1 } };
        const sell = () => page.request.post(`${demo.url}/south/sales`, { data });
        const responses = await Promise.all(Array.from({ length: 4 }, sell));
        assert.deepEqual(responses.map((response) => response.status()).sort(), [200, 409, 409, 409]);
        await centre.expectStock('0 left', '17 left', '1 oversold');
    });

    step('a shop does not sell more than it knows of', async () => {
        await centre.button('Sell').click();
        await centre.expectMessages('Enter a quantity first.');
        await centre.enterOrder('Too much', { Honey: 18 });
        await centre.button('Sell').click();
        await centre.expectMessages('Not enough Honey: 17 left.');
    });

    step('only a manager changes a paid order, and the page shows who changed what', async () => {
        await centre.cutOff();
        await centre.discount('Centre alone');
        await centre.order('Centre alone').getByText('€63.45').waitFor();
        await centre.pay('Centre alone');
        await centre.button('Log out').click();
        await centre.logIn('manager@centre.example.com', 'open-the-shop');
        await centre.discount('Centre alone');
        await centre.order('Centre alone').getByText('€57.11').waitFor();
        await centre.button('Log out').click();
        await centre.logIn();
        await centre.discount('Centre alone');
        await centre.expectMessages('This order is paid. Only a manager can change it.');
        await centre.pack('Centre alone', 'Honey');
        await centre.expectChanges(
            'centre@example.com packed honey',
            'manager@centre.example.com changed €63.45 to €57.11',
            'centre@example.com took the payment',
            'centre@example.com changed €70.50 to €63.45',
            'centre@example.com sold it',
            'centre@example.com sold it',
        );
        await centre.reconnect();
    });

    step("a cashier's token changes no paid order, stock or entry, and reads no other shop's entries", async () => {
        async function send(method, keyspace, key, data) {
            const url = `${demo.nodeUrl('centre')}/v1/keyspaces/${keyspace}/keys/${encodeURIComponent(key)}`;
            // Without the context, a node would reject the put of a changed sum before the guard sees it.
            const headers = { Authorization: `Bearer ${await issueToken('centre')}`, 'Polyarch-Context': '*' };
            const response = await fetch(url, { method, headers, body: JSON.stringify(data) });
            return [response.status, (await response.json()).guard];
        }
        const orders = await demo.documents('centre', 'orders');
        const { key, document } = orders.find((order) => order.document.note === 'Centre alone');
        const [first, second] = document.items;
        const lists = [[first], [first, { ...second, quantity: 9 }], [first, second, { id: 'teapot' }]];
        for (const change of [{ paid: false }, ...lists.map((items) => ({ items }))]) {
            assert.deepEqual(await send('PUT', 'orders', key, { ...document, ...change }), [403, 'paid-is-final']);
        }
        assert.deepEqual(await send('DELETE', 'orders', key), [403, 'paid-is-final']);
        for (const name of ['coffee', 'cake']) {
            assert.deepEqual(await send('PUT', 'stock', name, { name, price: 1 }), [403, 'only-sales']);
        }
        const entries = (await demo.cli('centre', 'scan', 'order-history')).split('\n');
        const entryOf = (shop) => entries.find((line) => line.startsWith(shop)).split('\t')[0];
        assert.deepEqual(await send('DELETE', 'order-history', entryOf('centre')), [403, undefined]);
        assert.deepEqual(await send('GET', 'order-history', entryOf('north')), [403, undefined]);
    });

    step('Ctrl-C stops the nodes and deletes their data', async () => {
        assert.equal(await demo.stop(), 0, demo.output);
        assert.equal(existsSync(demo.profile), false);
        for (const shop of SHOPS) await assert.rejects(fetch(demo.nodeUrl(shop)));
        assert.doesNotMatch(demo.output, /Traceback/);
        assert.deepEqual(scriptErrors, []);
    });
});

function summarize({ key, document }) {
    const items = document.items.map(({ id, quantity, packed }) => `${quantity} ${id}${packed ? ' packed' : ''}`);
    return `${key.split('/')[0]}, ${document.note}: ${items.join(', ')} = ${document.total}`;
}
