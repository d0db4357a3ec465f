// The table of documents, with its filter, sort and count, and the indexes.

import assert from 'node:assert/strict';
import { button, field, link, region } from './browser.js';
import { eventually } from './cluster.js';
import { closed, confirm, dataPath, look, markup, modal, see } from './scenario.js';

const keyspace = 'sales';
const listed = (page) => page.locator('.keys tbody code').allTextContents();
const count = (page) => page.locator('.count').textContent();
const conditions = (page) => page.getByRole('searchbox', { name: 'Conditions' });

async function find(page, text) {
    await conditions(page).fill(text);
    await conditions(page).press('Enter');
}

async function createOrders(cluster) {
    await cluster.api(1, 'PUT', `/keyspaces/${keyspace}`, { kind: 'doc' });
    const orders = Array.from({ length: 60 }, (_, index) => {
        const order = { customer: ['ada', 'bo', 'cy'][index % 3], items: [{ sku: 'lamp', qty: 2 }], total: 5 * index };
        return { keyspace, key: `order/${100 + index}`, value: JSON.stringify(order) };
    });
    const odd = `{"id":9007199254740993,"total":"7",${JSON.stringify(markup('name'))}:${JSON.stringify(markup('x'))}}`;
    const large = JSON.stringify({ scan: 'x'.repeat(300_000) });
    await cluster.write(1, ...orders, { keyspace, key: 'odd', value: odd }, { keyspace, key: 'large', value: large });
    await cluster.conflict({ keyspace, key: 'open' }, '{"stage":"new","total":1}', '{"stage":"paid","total":1}');
}

export function queryScenarios(scenario, cluster) {
    scenario('draws a report, and keeps it in the URL', async (open) => {
        await cluster.api(1, 'PUT', '/keyspaces/takings', { kind: 'doc' });
        const sales = [['28T23', 0.1], ['29T21', 0.2], ['30T22', -5]].map(([key, total]) => {
            const value = JSON.stringify({ paid: `2026-03-${key}:30:00Z`, total, shop: markup('shop') });
            return { keyspace: 'takings', key, value };
        });
        await cluster.write(1, ...sales);
        const page = await open(1, dataPath({ keyspace: 'takings' }));
        await link(page, 'Report').click();
        await field(page, 'Group by').fill('/paid:day, /shop');
        await field(page, 'Sum of').fill('/total');
        await field(page, 'Time zone').fill('Paris');
        await button(page, 'Run').click();
        await see(page, 'is not a time zone');
        await field(page, 'Time zone').fill('Europe/Paris');
        await button(page, 'Run').click();
        await see(region(page, 'Chart'), "<script>alert('shop')");
        await page.reload();
        await page.getByRole('img', { name: 'Bars of sum(/total) from 2026-03-29 to 2026-03-31' }).waitFor();
        assert.deepEqual(await page.locator('td:last-child').allTextContents(), ['0.3', '-5']);
        await look(page, 'report');
    });

    scenario('lists documents as a table, and filters, sorts and counts them', async (open) => {
        await createOrders(cluster);
        const page = await open(1, dataPath({ keyspace }));
        await eventually(() => count(page), '63 documents');
        for (const text of ['9007199254740993', '"7"', "<script>alert('x')", "<script>alert('name')", 'conflict']) {
            await see(page.getByRole('table'), text);
        }
        await see(page.getByRole('row', { name: 'large' }), '293 KiB');
        assert.match(await page.locator('.keys mark').textContent(), /^(new|paid)$/);
        await find(page, '/id=9007199254740993');
        await eventually(() => listed(page), ['odd']);
        await find(page, '');

        await link(page, 'order/').click();
        await link(page, 'All keys').waitFor();
        await link(page, 'Sort by total').click();
        await page.locator('[aria-sort=ascending]', { hasText: 'total' }).getByRole('link').click();
        await eventually(async () => (await listed(page))[0], '159');
        await button(page, 'Next').click();
        await eventually(async () => (await listed(page))[0], '109');
        for (const [text, error] of [
            ['total>=250', 'is not a path'],
            ['/customer^=a', '/customer starts-with a'],
            ['/customer!= /total>=250', 'empty value'],
        ]) {
            await find(page, text);
            await see(region(page, 'Keys').getByRole('alert'), error);
        }
        await find(page, '/customer none-of ada,bo /customer contains y (/total<15 or /items has (/qty>2))');
        await eventually(() => listed(page), ['102']);
        await find(page, '/customer=ada /total>=250');
        await eventually(() => listed(page), ['157', '154', '151']);
        await eventually(() => count(page), '3 documents');
        await look(page, 'documents-found');

        await link(page, '154').click();
        await page.reload();
        await field(region(page, 'order/154'), 'Value (JSON)').fill('{"customer":"bo"}');
        await button(page, 'Save').click();
        await eventually(() => listed(page), ['157', '151']);
        await eventually(() => count(page), '2 documents');
        await find(page, '/a~9=1');
        await see(region(page, 'Keys').getByRole('alert'), '/a~9');
    });

    scenario('warns of a number in a string until its type is declared', async (open) => {
        await cluster.api(1, 'PUT', '/keyspaces/prices', { kind: 'doc' });
        await cluster.write(1, { keyspace: 'prices', key: 'tea', value: '{"price":"12.50"}' });
        const path = dataPath({ keyspace: 'prices', where: '/price>=9' });
        const page = await open(1, path, 'admin');
        await see(page, 'had a number in a string');
        await link(page, 'Structure of prices').click();
        await button(page, 'Add a type').click();
        await field(modal(page), 'Path').fill('/price');
        await confirm(page, 'Declare');
        await closed(page);
        await page.goto(`${cluster.url(1)}/#/${path}`);
        await eventually(() => listed(page), ['tea']);
    });

    scenario('shows the progress of a query, and ends it with its filter or page', async (open) => {
        const page = await open(1, 'cluster');
        // The first response of each query is empty, and the second never arrives.
        await page.route(/\/(find|totals)$/, (route) => {
            const json = { items: [], totals: null, next: 'more', index: null, examined: 1500 };
            if (!route.request().postDataJSON().after) return route.fulfill({ json });
        });
        const aborted = [];
        page.on('requestfailed', (request) => aborted.push(request.postDataJSON()?.where));
        await page.goto(`${cluster.url(1)}/#/${dataPath({ keyspace: 'doc', where: '/first exists' })}`);
        for (const [where, leave] of [
            ['(/first exists)', () => find(page, '/second exists')],
            ['(/second exists)', () => link(page, 'Cluster').click()],
        ]) {
            await see(page, 'Searching… 1,500 documents read');
            await see(page, 'Counting… 1,500 documents read');
            await leave();
            await eventually(() => aborted.filter((other) => other === where).length, 2);
        }
    });

    scenario('lets an administrator add and remove an index', async (open) => {
        const page = await open(1, dataPath({ keyspace: 'doc' }), 'admin');
        await link(page, 'Indexes').click();
        await button(page, 'Add an index').click();
        await field(page, 'Path 1').fill('customer');
        await confirm(page, 'Add');
        await see(modal(page).getByRole('alert'), 'customer');
        await field(page, 'Path 1').fill('/customer');
        await field(page, 'Path 2').fill('/total');
        await confirm(page, 'Add');
        await closed(page);
        await see(page.getByRole('row', { name: '/customer /total' }), 'ready');
        await look(page, 'indexes');
        await button(page, 'Remove /customer /total').click();
        await confirm(page, 'Remove');
        await see(page, 'No indexes');
    });
}
