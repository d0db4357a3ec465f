// The review of documents, remnants, required fields and whole objects.

import assert from 'node:assert/strict';
import { button, field, link, region } from './browser.js';
import { eventually } from './cluster.js';
import { choose, closed, confirm, dataPath, look, markup, modal, reviewPath, see } from './scenario.js';

const LARGE = '9007199254740993';

export function documentScenarios(scenario, cluster) {
    /** Waits until all nodes have the same writes. */
    async function settled() {
        const applied = async (id) => String((await cluster.api(id, 'GET', '/status')).applied);
        await eventually(async () => new Set(await Promise.all(cluster.ids.map(applied))).size, 1);
    }
    const create = (keyspace, required) => cluster.api(1, 'PUT', `/keyspaces/${keyspace}`, { kind: 'doc', required });
    /** Stores a document, and then makes one edit at node 1 and another concurrently at node 2. */
    async function diverge(key, value, first, second) {
        await cluster.write(1, { ...key, value });
        await settled();
        await cluster.partitioned(async () => {
            await cluster.write(1, { ...key, ...first });
            await cluster.write(2, { ...key, ...second });
        });
    }
    const remnantPaths = async (key) => ((await cluster.read(1, key)).remnants ?? []).map(({ path }) => path);

    scenario('shows the document around its conflicts, and takes all fields from one site', async (open) => {
        const key = { keyspace: 'doc', key: 'customer' };
        await diverge(key, `{"id":${LARGE},"name":"Ada","city":"Bern","tel":"none","plan":"free"}`,
            { patch: { city: 'Oslo', tel: { desk: 5, home: 6 }, plan: 'paid' } },
            { patch: { city: 'Rome', tel: 'secret' } });
        const page = await open(1, reviewPath(key));
        const around = region(page, 'Document');
        await see(around, LARGE);
        await see(around, '"Ada"');
        assert.deepEqual(await around.locator('mark').allTextContents(), ['/city', '/tel']);
        await look(page, 'review-document');
        await button(page, 'Take all from east').click();
        await see(page, 'no open conflict');
        const taken = `{"city":"Oslo","id":${LARGE},"name":"Ada","plan":"paid","tel":{"desk":5,"home":6}}`;
        await cluster.expectValues(key, [taken]);
    });

    scenario('lists a remnant, and completes it in its review', async (open) => {
        const key = { keyspace: 'products', key: 'lamp' };
        await create(key.keyspace, ['/name', '/sku']);
        const fields = [{ path: '/serial', value: LARGE }, { path: '/note', value: JSON.stringify(markup('note')) }];
        await diverge(key, '{"name":"Lamp","sku":1}', { delete: true }, { fields });
        const page = await open(1, 'conflicts?keyspace=products');
        await see(page.locator('tbody .badge'), 'remnant');
        await look(page, 'conflicts-remnant');
        await link(page, 'products/lamp').first().click();
        const remnants = region(page, 'Remnants');
        await see(remnants, 'The document is missing /name.');
        await see(remnants.getByRole('row', { name: LARGE }), 'west');
        await see(region(page, 'Document'), 'does not exist');
        assert.equal(await page.getByRole('radio').count(), 0);
        await look(page, 'review-remnant');

        await button(page, 'Complete the document').click();
        await confirm(page, 'Complete');
        await see(modal(page).getByRole('alert'), 'Add /name');
        const editor = field(modal(page), 'Value (JSON)');
        await editor.fill((await editor.inputValue()).replace('{', '{"name": "Lamp",'));
        await confirm(page, 'Complete');
        await see(modal(page).getByRole('alert'), '/sku');
        await look(page, 'remnant-complete');
        await editor.fill((await editor.inputValue()).replace('{', '{"sku": 2,'));
        await confirm(page, 'Complete');
        await see(page, 'no open conflict');
        await cluster.expectValues(key, [`{"name":"Lamp","note":${fields[1].value},"serial":${LARGE},"sku":2}`]);
    });

    scenario('shows the remnant of an absent key, and asks before any write discards it', async (open) => {
        const key = { keyspace: 'articles', key: 'a?b>/~' };
        await create(key.keyspace, ['/name']);
        await diverge(key, '{"name":"Lamp"}', { delete: true }, { patch: { sale: true } });
        const page = await open(1, dataPath(key));
        await see(page, 'This key does not exist, but has a remnant');
        await see(region(page, 'Remnants').getByRole('row', { name: '/sale' }), 'west');
        await look(page, 'key-remnant');
        await field(page, 'Value (JSON)').fill('{"name": "Vase"}');
        for (const opener of ['Save', 'Discard']) {
            await button(page, opener).click();
            await see(modal(page), '"sale": true');
            await look(page, `remnant-${opener}`);
            await confirm(page, 'Cancel');
            await closed(page);
        }
        assert.deepEqual(await remnantPaths(key), ['']);
        await button(page, 'Discard').click();
        await confirm(page, 'Discard');
        await region(page, 'Remnants').waitFor({ state: 'detached' });
        assert.deepEqual(await remnantPaths(key), []);
        await button(page, 'Save').click();
        await cluster.expectValues(key, ['{"name":"Vase"}']);
        await see(region(await open(1, reviewPath(key)), 'History'), '/sale');
    });

    scenario('creates a key over its remnant after a confirmation', async (open) => {
        const key = { keyspace: 'recreated', key: 'lamp' };
        await create(key.keyspace, ['/name']);
        await diverge(key, '{"name":"Lamp"}', { delete: true }, { patch: { sale: true } });
        const page = await open(1, dataPath(key));
        await field(page, 'Value (JSON)').fill('{"name": "Vase"}');
        await button(page, 'Save').click();
        await confirm(page, 'Save');
        await cluster.expectValues(key, ['{"name":"Vase"}']);
        assert.deepEqual(await remnantPaths(key), []);
    });

    scenario('keeps an inner remnant while other fields are resolved and edited', async (open) => {
        const key = { keyspace: 'baskets', key: 'one' };
        await create(key.keyspace, ['/lines/*/sku']);
        await diverge(key, '{"state":"new","lines":{"a":{"sku":1,"qty":1},"b":{"sku":2,"qty":1}}}',
            { patch: { state: 'paid', lines: { a: null } } }, { patch: { state: 'sent', lines: { a: { qty: 3 } } } });
        const page = await open(1, reviewPath(key));
        await see(region(page, 'Remnants'), '/lines/a is missing /lines/a/sku.');
        await look(page, 'review-both');
        await choose(page, 'sent');
        await button(page, 'Resolve').click();
        await region(page, 'Field /state').waitFor({ state: 'detached' });
        await link(page, 'Open in Data').click();
        const editor = field(page, 'Value (JSON)');
        await editor.fill((await editor.inputValue()).replace('sent', 'done'));
        await button(page, 'Save').click();
        await cluster.expectValues(key, ['{"lines":{"b":{"qty":1,"sku":2}},"state":"done"}']);
        assert.doesNotMatch(await page.innerText('main'), /conflicting values/);
        await button(page, 'Complete /lines/a').click();
        await field(modal(page), 'Value (JSON)').fill('{"qty": 3, "sku": 1}');
        await confirm(page, 'Complete');
        await cluster.expectValues(key, ['{"lines":{"a":{"qty":3,"sku":1},"b":{"qty":1,"sku":2}},"state":"done"}']);
    });

    scenario('compares whole objects, and edits inside one that has a conflict', async (open) => {
        const key = { keyspace: 'people', key: 'ada' };
        await create(key.keyspace);
        await cluster.api(1, 'POST', '/keyspaces/people/rules', { fields: '/address', rule: '@whole' });
        await diverge(key, '{"name":"Ada","address":{"city":"Paris","street":"Amelot","zip":1}}',
            { patch: { address: { city: 'Rome', street: 'Appia' } } }, { patch: { address: { street: 'Cler' } } });
        const page = await open(1, reviewPath(key));
        const marks = (scope) => scope.locator('.candidate mark').allTextContents();
        const differences = ['"Rome"', '"Appia"', '"Paris"', '"Cler"'];
        await eventually(() => marks(region(page, 'Field /address')), differences);
        await look(page, 'review-whole');
        await link(page, 'Open in Data').click();
        await eventually(() => marks(region(page, 'ada')), differences);
        await look(page, 'key-whole');
        const editor = field(page, 'Value (JSON)');
        await editor.fill((await editor.inputValue()).replace('"zip": 1', '"zip": 2'));
        await button(page, 'Save').click();
        await cluster.expectValues(key, ['{"address":{"city":"Paris","street":"Cler","zip":2},"name":"Ada"}']);
    });

    scenario('edits required fields, and asks before it hides stored documents', async (open) => {
        const key = { keyspace: 'catalog', key: 'nameless' };
        await create(key.keyspace);
        await cluster.write(1, { ...key, value: '{"id":1}' });
        const members = async () => (await cluster.api(1, 'GET', '/keyspaces/catalog/required')).members.sort();
        const page = await open(1, dataPath({ keyspace: 'catalog' }), 'admin');
        await link(page, 'Structure of catalog').click();
        async function request(member) {
            await button(page, 'Require a field').click();
            await field(page, 'Field').fill(member);
            await confirm(page, 'Require');
        }
        await request('id');
        await modal(page).getByRole('alert').waitFor();
        await confirm(page, 'Cancel');
        await request('/id');
        await closed(page);
        await request('/name');
        await button(page, 'Require anyway').waitFor();
        await look(page, 'structure-force');
        assert.deepEqual(await members(), ['/id']);
        await confirm(page, 'Require anyway');
        await cluster.expectValues(key, []);
        assert.deepEqual(await members(), ['/id', '/name']);
        await button(page, 'Remove /name').click();
        await confirm(page, 'Remove');
        await cluster.expectValues(key, ['{"id":1}']);

        const visitor = await open(3, 'data/structure?keyspace=catalog', 'writer');
        await see(region(visitor, 'Required fields'), '/id');
        assert.deepEqual(await visitor.getByRole('button').allTextContents(), ['Log out']);
    });

    scenario('declares a whole object, converts documents, and keeps the merge rule of its pattern', async (open) => {
        const key = { keyspace: 'clients', key: 'ada' };
        await create(key.keyspace);
        await cluster.api(1, 'POST', '/keyspaces/clients/rules', { fields: '/address', rule: 'lww' });
        await cluster.write(1, { ...key, value: '{"address":{"city":"Paris","zip":1}}' });
        const page = await open(1, 'data/structure?keyspace=clients', 'admin');
        await button(page, 'Add a declaration').click();
        await field(page, 'Fields').fill('/address');
        await confirm(page, 'Declare');
        await closed(page);
        await button(page, 'Convert').click();
        await confirm(page, 'Convert');
        await see(page, 'Converted 1 document.');
        await look(page, 'structure');
        const [{ fields }] = (await cluster.api(1, 'POST', '/read', { keys: [key], explain: true })).items;
        assert.deepEqual(fields.filter(({ siblings }) => siblings.length > 0).map(({ path }) => path), ['/address']);

        await link(page, 'Merge rules').click();
        await eventually(() => region(page, 'Assignments').locator('.badge').allTextContents(), ['lww']);
        await page.goBack();
        await button(page, 'Remove /address').click();
        await confirm(page, 'Remove');
        await closed(page);
        const { rules } = await cluster.api(1, 'GET', '/keyspaces/clients/rules');
        assert.deepEqual(rules.map(({ fields, rule }) => [fields, rule]), [['/address', 'lww']]);
    });

    scenario('lists conflicts only on their page, and again on request', async (open) => {
        const page = await open(1, 'cluster');
        await page.clock.install();
        let listings = 0;
        page.on('request', (request) => (listings += Number(new URL(request.url()).pathname === '/v1/conflicts')));
        await link(page, 'Data').click();
        await link(page, 'Conflicts').click();
        await link(page, 'Review queue').waitFor();
        await page.locator('.loading').waitFor({ state: 'detached' });
        await page.clock.fastForward(10_000);
        await cluster.conflict({ keyspace: 'mv', key: 'late' }, 'a', 'b');
        assert.equal(listings, 1);
        await button(page, 'Refresh').click();
        await link(page, 'mv/late').waitFor();
    });
}
