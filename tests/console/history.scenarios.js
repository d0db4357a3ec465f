// The history of documents, guards and groups.

import assert from 'node:assert/strict';
import { before } from 'node:test';
import { button, field, link, region } from './browser.js';
import { eventually } from './cluster.js';
import { choose, closed, confirm, dataPath, look, markup, modal, reviewPath, see } from './scenario.js';

const SCHEMA = `
[keyspaces.sales]
kind = "doc"
history = { into = "sales-history", keep = "400d" }
fields = { "/points" = { merge = "sum" }, "/items" = { merge = "list:id" } }
guards.paid-is-final = { when = ["/stage=paid"], protect = ["/items", "/total"], except = ["managers"] }

[keyspaces.settlements]
kind = "doc"
certified = true
history = { into = "settlements-history" }
`;

const entries = (page) => region(page, 'Changes').getByRole('listitem');
const expectTexts = (locator, texts) => eventually(() => locator.allTextContents(), texts);

export function historyScenarios(scenario, cluster) {
    const tokens = {};
    const write = (user, id, edit) => cluster.api(id, 'POST', '/batch', { edits: [edit] }, tokens[user]);
    const put = (user, key, document) => write(user, 1, { ...key, value: JSON.stringify(document) });
    before(async () => {
        await cluster.api(1, 'POST', '/schema/ensure', { file: SCHEMA });
        await cluster.addUser('ada', '--write', 'sales*', '--write', 'settlements*');
        await cluster.addUser('bob', '--write', 'sales');
        for (const user of ['ada', 'bob']) {
            tokens[user] = (await cluster.cli(['user', 'token', user, '--write-concern', 'all'])).trim();
        }
    });

    scenario('lists the changes of a document with exact values, also after its delete', async (open) => {
        const key = { keyspace: 'sales', key: 'north/17' };
        await put('ada', key, { gift: null, items: [{ id: 'tea', qty: 1 }], note: '', points: 5, total: 0 });
        const page = await open(1, dataPath(key), 'ada');
        await expectTexts(entries(page).locator('strong'), ['ada']);
        await write('bob', 1, { ...key, fields: [
            { path: '/gift' },
            { path: '/items/~[id]"tea"/qty', value: '2' },
            { path: '/note', value: JSON.stringify(markup('note')) },
            { path: '/total', value: '9007199254740993' },
        ] });
        const latest = entries(page).first();
        await expectTexts(latest.locator('dt'), ['/gift', '/items[id="tea"]/qty', '/note', '/total']);
        await expectTexts(latest.locator('dd'),
            ['null → removed', '1 → 2', `"" → "${markup('note')}"`, '0 → 9007199254740993']);
        await cluster.cli(['increment', 'sales', key.key, '-2', '--field', '/points']);
        await expectTexts(latest.locator('dd'), ['5 → subtracted 2']);
        await button(page, 'Explain').click();
        const stored = region(page, 'Stored values').getByRole('row');
        await see(stored.filter({ hasText: '/total' }), 'bob on east');
        await expectTexts(stored.filter({ hasText: 'included in the sum' }).locator('strong'), ['east']);
        await write('ada', 1, { ...key, fields: [{ path: '/scan', value: `"${'x'.repeat(2046)}"` }] });
        await see(latest, 'x'.repeat(20));
        await cluster.write(1, { ...key, ttl: 86_400 });
        await see(latest, 'Expires at');
        await write('bob', 1, { ...key, delete: true });
        await page.reload();
        await see(page, 'This key does not exist');
        await expectTexts(latest.locator('strong, .badge'), ['bob', 'delete']);
        await see(latest, 'east');
        await look(page, 'timeline');
    });

    for (const keyspace of ['sales', 'settlements']) {
        scenario(`pages the changes in ${keyspace}, without those of a longer key`, async (open) => {
            const key = { keyspace, key: 'info' };
            for (let count = 0; count < 12; count++) {
                await put('ada', key, { count });
                await put('ada', { keyspace, key: `info@shop-${count}.example` }, { count: 'other' });
            }
            const page = await open(1, dataPath(key), 'ada');
            const values = entries(page).locator('dd');
            await expectTexts(values, Array.from({ length: 10 }, (_, age) => `${10 - age} → ${11 - age}`));
            await button(region(page, 'Changes'), 'Next').click();
            await expectTexts(values, ['0 → 1', '0']);
            await button(page, 'Explain').click();
            await see(region(page, 'Stored values'), 'ada on ');
        });
    }

    scenario('reports the changes that a large entry omits', async (open) => {
        const key = { keyspace: 'sales', key: 'large/1' };
        // Each change repeats the long name.
        const fields = Array.from({ length: 3_600 }, (_, index) => [`f${index}`, index]);
        await put('ada', key, { ['n'.repeat(900)]: Object.fromEntries(fields) });
        await see(entries(await open(1, dataPath(key), 'ada')).first(), /omits \d+ changes/);
    });

    scenario('offers no edit of an entry, and its delete only to an administrator', async (open) => {
        const key = { keyspace: 'sales', key: 'wide@example.com' };
        await put('ada', key, Object.fromEntries(Array.from({ length: 30 }, (_, index) => [`f${index}`, index])));
        const page = await open(1, dataPath(key), 'ada');
        await button(page, 'Show all 30 changes').click();
        assert.equal(await modal(page).locator('dd').count(), 30);
        await confirm(page, 'Close');
        await entries(page).getByRole('link').click();
        await see(page.locator('.detail pre'), '"by": "ada"');
        await expectTexts(page.locator('.detail button'), ['Explain']);
        assert.equal(await button(page, 'New key').count(), 0);
        await look(page, 'history-entry');
        const path = page.url().split('#/')[1];
        await link(page, 'Open its document').click();
        await region(page, key.key).waitFor();
        await button(page, 'Log out').click();
        await button(page, 'Log in').waitFor();

        const admin = await open(1, path, 'admin');
        await expectTexts(admin.locator('.detail button'), ['Explain', 'Delete']);
        await button(admin, 'Delete').click();
        await confirm(admin, 'Delete');
        await see(admin, 'This key does not exist');
    });

    for (const [user, writers] of [['ada', ['ada on east', 'bob on west']], ['bob', ['east', 'west']]]) {
        scenario(`shows ${user} conflicting values from ${writers.join(' and ')}`, async (open) => {
            const key = { keyspace: 'sales', key: `for-${user}` };
            await cluster.partitioned(async () => {
                await write('ada', 1, { ...key, value: '{"total":1}' });
                await write('bob', 2, { ...key, value: '{"total":2}' });
            });
            const page = await open(1, dataPath(key), user);
            await button(page, 'Explain').click();
            await expectTexts(page.locator('.writer strong'), [...writers, ...writers]);
            await eventually(() => entries(page).count(), user === 'ada' ? 2 : 0);
            assert.equal(await page.getByRole('alert').count(), 0);
            await look(page, `authors-${user}`);
            await link(page, 'Review').click();
            await expectTexts(page.locator('td span.hint'), writers.map((writer) => ` · ${writer}`));
            const review = await open(1, reviewPath(key));
            await expectTexts(review.locator('.writer strong'), writers);
            await choose(review, writers[1]);
            await button(review, 'Resolve').click();
            await expectTexts(region(review, 'History').locator('.writer strong'), writers);
        });
    }

    scenario('names the guard that rejects an edit, and lists the guards', async (open) => {
        const key = { keyspace: 'sales', key: 'paid' };
        await put('ada', key, { stage: 'paid', total: 90 });
        const page = await open(1, dataPath(key), 'bob');
        await field(page, 'Value (JSON)').fill('{"stage": "paid", "total": 9}');
        await button(page, 'Save').click();
        await see(page.getByRole('alert'), 'paid-is-final');
        await link(page, 'History and guards').click();
        await confirm(page, 'Discard');
        await see(page, 'Changes are recorded in sales-history, and kept for 400 days.');
        await expectTexts(region(page, 'Guards').locator('code'), ['/stage=paid', '/items', '/total', 'managers']);
        await look(page, 'guards');
    });

    scenario('adds a user to a group, keeps it through an edit, and removes it', async (open) => {
        const bob = async () => (await cluster.api(1, 'GET', '/users')).items.find(({ name }) => name === 'bob');
        const page = await open(1, 'users', 'admin');
        await button(page, 'Add bob to a group').click();
        await field(page, 'Group').fill('..');
        await confirm(page, 'Add');
        await see(page.getByRole('alert'), 'cannot change a group named');
        await field(page, 'Group').fill('managers');
        await confirm(page, 'Add');
        await closed(page);
        await button(page, 'Edit bob').click();
        await confirm(page, 'Save');
        await closed(page);
        assert.deepEqual((await bob()).groups, ['managers']);
        await look(page, 'groups');
        await button(page, 'Remove bob from managers').click();
        await confirm(page, 'Remove');
        await closed(page);
        assert.deepEqual((await bob()).groups, []);
    });
}
