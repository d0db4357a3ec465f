// Sums, sets and lists: their declarations, conflicts, remnants and explanations.

import assert from 'node:assert/strict';
import { button, field, link, region } from './browser.js';
import { eventually } from './cluster.js';
import { choose, closed, confirm, dataPath, look, markup, modal, reviewPath, see } from './scenario.js';

const FORMS = { '/stock': '@sum', '/items': '@list:id', '/items/*/qty': '@sum' };

export function elementScenarios(scenario, cluster) {
    /** Declares `FORMS`, stores a document, and makes one edit at node 1 and another concurrently at node 2. */
    async function diverge(key, document, first, second) {
        const path = `/keyspaces/${key.keyspace}`;
        await cluster.api(1, 'PUT', path, { kind: 'doc', required: ['/items/*/id'] });
        const rules = Object.entries(FORMS).map(([fields, rule]) => ({ fields, rule }));
        await cluster.api(1, 'PUT', `${path}/rules`, { rules });
        await cluster.write(1, { ...key, document });
        const applied = async (id) => String((await cluster.api(id, 'GET', '/status')).applied);
        await eventually(async () => new Set(await Promise.all(cluster.ids.map(applied))).size, 1);
        await cluster.partitioned(async () => {
            await cluster.write(1, { ...key, fields: first });
            await cluster.write(2, { ...key, fields: second });
        });
    }
    async function replaceInEditor(page, text, replacement) {
        const editor = field(page, 'Value (JSON)');
        await editor.fill((await editor.inputValue()).replace(text, replacement));
    }

    scenario('resolves a conflict inside a list element, and explains and edits a sum', async (open) => {
        const key = { keyspace: 'deliveries', key: 'one' };
        const other = { id: markup('id'), note: '' };
        const edits = (note, add) => [{ path: '/items/~[id]"a~1b"/note', value: note }, { path: '/stock', add }];
        await diverge(key, { stock: 10, items: [{ id: 'a/b', note: '' }, other] },
            edits('"gift"', -1), edits('"rush"', -2.5));
        const page = await open(1, 'conflicts?keyspace=deliveries');
        await see(page, '/items[id="a/b"]/note');
        await link(page, 'deliveries/one').click();
        const marks = () => region(page, 'Document').locator('mark').allTextContents();
        await eventually(marks, ['/items[id="a/b"]/note']);
        await look(page, 'review-element');

        await link(page, 'Open in Data').click();
        await button(page, 'Explain').click();
        const changes = region(page, 'Stored values').getByRole('row', { name: 'included in the sum' });
        await eventually(async () => (await changes.locator('pre').allTextContents()).sort(), ['-1', '-2.5']);
        await look(page, 'key-sum');
        await replaceInEditor(page, '6.5', '6');
        await replaceInEditor(page, '"note": ""', '"note": "wrap"');
        await button(page, 'Save').click();
        await eventually(async () => (await changes.locator('pre').allTextContents()).sort(), ['-1.5', '-2.5']);

        await link(page, 'Review').click();
        await link(page, 'deliveries/one').click();
        await choose(region(page, 'Field /items[id="a/b"]/note'), 'gift');
        await button(page, 'Resolve').click();
        const items = [{ id: 'a/b', note: 'gift' }, { ...other, note: 'wrap' }];
        await cluster.expectValues(key, [JSON.stringify({ items, stock: 6 })]);
    });

    scenario('keeps the remnant of an element while its list is edited, and completes it', async (open) => {
        const key = { keyspace: 'carts', key: 'one' };
        const removed = '/items/~[id]"a"';
        await diverge(key, { items: [{ id: 'b', qty: 1 }, { id: 'a', qty: 1 }] },
            [{ path: removed }], [{ path: `${removed}/qty`, add: 2 }]);
        const page = await open(1, dataPath(key));
        await see(region(page, 'Remnants'), '/items[id="a"] is missing /items[id="a"]/id.');
        await replaceInEditor(page, '"qty": 1', '"qty": 5');
        await cluster.write(1, { ...key, fields: [{ path: '/items/~[id]"b"/qty', add: 1 }] });
        await see(page.locator('dd'), '[{"id":"b","qty":2}]');
        await look(page, 'key-element-remnant');
        await button(page, 'Keep my edit').click();
        await button(page, 'Save').click();
        await cluster.expectValues(key, ['{"items":[{"id":"b","qty":5}]}']);
        await button(page, 'Complete /items[id="a"]').click();
        await confirm(page, 'Complete');
        await cluster.expectValues(key, ['{"items":[{"id":"b","qty":5},{"id":"a","qty":2}]}']);
    });

    scenario('decides between a list and an object as one field', async (open) => {
        const key = { keyspace: 'forms', key: 'one' };
        await diverge(key, { name: 'one' },
            [{ path: '/items', value: '[{"id":"a"}]' }], [{ path: '/items', value: '{"x":{"id":"boxed"}}' }]);
        const page = await open(1, reviewPath(key));
        await choose(region(page, 'Field /items'), '/items[id="a"]/id');
        await see(region(page, 'Field /items'), '2 values');
        await look(page, 'review-forms');
        await button(page, 'Resolve').click();
        await see(page, 'no open conflict');
        await cluster.expectValues(key, ['{"items":[{"id":"a"}],"name":"one"}']);
    });

    scenario('declares a list, and converts a stored array', async (open) => {
        const key = { keyspace: 'menus', key: 'one' };
        await cluster.api(1, 'PUT', '/keyspaces/menus', { kind: 'doc' });
        await cluster.write(1, { ...key, document: { dishes: [{ sku: 7 }] } });
        const page = await open(1, 'data/structure?keyspace=menus', 'admin');
        await button(page, 'Add a declaration').click();
        await field(page, 'Fields').fill('/dishes');
        await modal(page).getByRole('combobox').selectOption('@list');
        await field(page, 'Id member').fill('sku');
        await look(page, 'structure-list');
        await confirm(page, 'Declare');
        await closed(page);
        await button(page, 'Convert').click();
        await confirm(page, 'Convert');
        await see(page, 'Converted 1 document.');
        const [{ fields }] = (await cluster.api(1, 'POST', '/read', { keys: [key], explain: true })).items;
        assert.deepEqual(fields.map(({ path }) => path), ['/dishes/~[sku]7/sku']);
    });
}
