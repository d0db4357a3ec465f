// The console in Chromium, against three nodes of the binary in $POLYARCH_BINARY. Run it with `.ci/console BINARY`.

import assert from 'node:assert/strict';
import { after, before, describe, it } from 'node:test';
import { button, field, launch, link, logIn, openPage, region } from './browser.js';
import { Cluster, PASSWORD, eventually } from './cluster.js';

const markup = (place) => `<script>alert('${place}')</script><img src=x onerror=alert(1)>`;
const see = (scope, text) => scope.getByText(text).filter({ visible: true }).first().waitFor();
const drawn = (page, name) => page.getByRole('img', { name }).waitFor({ state: 'attached' });
const choose = (scope, name) => scope.getByRole('radio', { name }).check();
const confirm = (page, verb) => button(page.getByRole('dialog'), verb).click();
const dataPath = (key) => `data?${new URLSearchParams(key)}`;

const cluster = new Cluster(process.env.POLYARCH_BINARY);
let browser;

describe('the console', () => {
    before(async () => {
        await cluster.start(['east', 'west', markup('node')]);
        await cluster.addUser('writer', '--write', '*');
        browser = await launch();
    });
    after(() => Promise.all([browser?.close(), cluster.remove()]));

    scenario('rejects a wrong password, keeps a login across reloads, and logs out', async (open) => {
        const page = await open(3, 'conflicts');
        await page.getByLabel('User name').fill('admin');
        await page.getByLabel('Password').fill('not the password');
        await button(page, 'Log in').click();
        await see(page.getByRole('alert'), 'incorrect');
        await logIn(page, 'admin');
        await page.reload();
        await see(page, 'Nothing to review');
        await button(page, 'Log out').click();
        await see(page, 'Log in to Polyarch');
        assert.equal(await page.evaluate(async () => (await fetch('/v1/status')).status), 401);
    });

    scenario('offers a reader only the granted data, until the user is removed', async (open) => {
        const key = { keyspace: 'lww', key: 'public/motd' };
        await cluster.write(3, { ...key, value: 'welcome' }, { ...key, key: 'private', value: 'secret' });
        await cluster.addUser('reader', '--read', 'lww:public/');
        const page = await open(3, 'cluster', 'reader');
        await see(page, 'Requires the role operate');
        assert.deepEqual(await page.getByRole('button').allTextContents(), ['Log out']);
        await link(page, 'Data').click();
        await link(page, key.key).click();
        await see(page, 'welcome');
        assert.deepEqual(await region(page, 'Keys').getByRole('link').allTextContents(), [key.key]);
        assert.deepEqual(await page.getByRole('button').allTextContents(), ['Log out', 'Reload']);
        await cluster.cli(['user', 'remove', 'reader']);
        await see(page, 'Log in to Polyarch');
    });

    scenario('shows a cut link and its heal at both ends', async (open) => {
        const [east, west] = [await open(1, 'cluster', 'admin'), await open(2, 'cluster')];
        await drawn(east, 'Link 1–2: up');
        await button(east, 'Cut the link to west').click();
        await confirm(east, 'Cut link');
        await drawn(east, 'Link 1–2: cut');
        await drawn(west, 'Link 1–2: down');
        await drawn(west, 'east: relayed');
        await button(east, 'Heal the link to west').click();
        await drawn(east, 'Link 1–2: up');
        await drawn(west, 'east: equal');
        await drawn(west, 'leader');
    });

    scenario('changes the topology, and explains a rejected one', async (open) => {
        const page = await open(1, 'cluster', 'admin');
        await button(page, 'Change topology').click();
        await page.getByRole('combobox').selectOption('star');
        await page.getByLabel('hubs').fill('77');
        await confirm(page, 'Apply');
        await see(page.getByRole('alert'), '77');
        await page.getByLabel('hubs').fill('2, 1');
        await confirm(page, 'Apply');
        await eventually(() => page.locator('.link title').allTextContents(), ['Link 1–2: up', 'Link 2–3: up']);
        await cluster.api(1, 'PUT', '/topology', { topology: 'mesh' });
        await drawn(page, 'Link 1–3: up');
    });

    scenario('creates a keyspace, and creates and deletes a key that a URL cannot carry', async (open) => {
        const page = await open(1, 'data', 'admin');
        await button(page, 'New keyspace').click();
        await field(page, 'Name').fill('notes');
        await confirm(page, 'Create');
        await see(page.locator('[aria-current]'), 'notes');
        await button(page, 'New key').click();
        await field(page, 'Key').fill('..');
        await confirm(page, 'Continue');
        await field(page, 'Value').fill('größer\n');
        await button(page, 'Save').click();
        await link(page, '..').waitFor();
        assert.equal((await cluster.read(1, { keyspace: 'notes', key: '..' })).siblings[0].value, 'größer\n');
        await button(page, 'Delete').click();
        await confirm(page, 'Delete');
        await see(page, 'No keys yet');
    });

    for (const [name, kind] of [['accounts', 'lww'], ['orders', 'doc'], ['redis-3', 'redis']]) {
        scenario(`creates a certified keyspace of kind ${kind}, and marks it for all users`, async (open) => {
            const page = await open(1, 'data', 'admin');
            await button(page, 'New keyspace').click();
            await field(page, 'Name').fill(name);
            await page.getByRole('combobox').selectOption(kind);
            await page.getByRole('checkbox', { name: 'Certified' }).check();
            await confirm(page, 'Create');
            await see(page.locator('[aria-current]'), name);
            const { id } = await cluster.api(1, 'GET', `/keyspaces/${name}`);
            assert.ok((await cluster.api(1, 'GET', '/status')).raft.keyspaces.includes(id));
            await button(page, 'Log out').click();
            await button(page, 'Log in').waitFor();
            const list = region(await open(1, 'data', 'writer'), 'Keyspaces');
            const badges = () => list.getByRole('link').filter({ hasText: name }).locator('.badge').allTextContents();
            await eventually(badges, ['certified', kind]);
        });
    }

    scenario('creates a Redis database that is not certified, and explains a wrong name', async (open) => {
        const page = await open(1, 'data', 'admin');
        const certified = page.getByRole('checkbox', { name: 'Certified' });
        await button(page, 'New keyspace').click();
        await certified.check();
        await page.getByRole('combobox').selectOption('mv');
        assert.deepEqual([await certified.isChecked(), await certified.isDisabled()], [false, true]);
        await page.getByRole('combobox').selectOption('redis');
        await field(page, 'Name').fill('cache');
        await confirm(page, 'Create');
        await see(page.getByRole('alert'), 'redis-0 to redis-15');
        await field(page, 'Name').fill('redis-4');
        await confirm(page, 'Create');
        await see(page.locator('[aria-current]'), 'redis-4');
        assert.deepEqual(await page.locator('[aria-current] .badge').allTextContents(), ['redis']);
    });

    scenario('pages through keys and filters them', async (open) => {
        const edit = (_, index) => ({ keyspace: 'counter', key: `a &+${100 + index}`, increment: index + 1 });
        await cluster.write(1, ...Array.from({ length: 150 }, edit));
        const page = await open(1, 'data?keyspace=counter');
        await button(page, 'Load more').click();
        await link(page, 'a &+249').waitFor();
        await page.getByLabel('Key prefix').fill('a &+12');
        await eventually(() => region(page, 'Keys').getByRole('link').count(), 10);
    });

    scenario('edits counters and sets', async (open) => {
        const [counter, set] = [{ keyspace: 'counter', key: 'stock' }, { keyspace: 'set', key: 'tags' }];
        await cluster.write(1, { ...counter, increment: 10 }, { ...set, add: ['old'] });
        let page = await open(1, dataPath(counter));
        await page.getByLabel('Amount').fill('-3');
        await button(page, 'Add').click();
        await cluster.expectValues(counter, ['7']);
        page = await open(1, dataPath(set));
        await field(page, 'New element').fill('new');
        await button(page, 'Add').click();
        await button(page, 'Remove new').waitFor();
        await button(page, 'Remove old').click();
        await cluster.expectValues(set, ['new']);
    });

    scenario('edits a Redis string and shows a Redis hash', async (open) => {
        const [string, hash] = [{ keyspace: 'redis-0', key: 'flag' }, { keyspace: 'redis-0', key: 'session' }];
        assert.deepEqual(await cluster.redis('SET flag off', 'HSET session theme dark'), ['+OK', ':1']);
        const page = await open(1, dataPath(hash));
        await see(page.getByRole('row', { name: '/theme dark' }), 'east');
        assert.equal(await button(page, 'Save').count(), 0);
        await link(page, 'flag').click();
        await field(page, 'Value').fill('on');
        await button(page, 'Save').click();
        await cluster.expectValues(string, ['on']);
    });

    scenario('keeps large integers and a concurrent change when it saves a document', async (open) => {
        const key = { keyspace: 'doc', key: 'order' };
        await cluster.write(1, { ...key, value: '{"id":9007199254740993,"state":"new"}' });
        const page = await open(1, dataPath(key));
        const editor = field(page, 'Value (JSON)');
        await editor.fill((await editor.inputValue()).replace('new', 'paid'));
        await cluster.write(2, { ...key, patch: { note: 'gift' } });
        await cluster.expectValues(key, ['{"id":9007199254740993,"note":"gift","state":"new"}']);
        await button(page, 'Save').click();
        await cluster.expectValues(key, ['{"id":9007199254740993,"note":"gift","state":"paid"}']);
        await see(page.getByRole('row', { name: '/note' }), 'west');
    });

    scenario('keeps binary data, line ends and the expiry when it saves a value', async (open) => {
        const key = { keyspace: 'lww', key_base64: '/wA+' };
        for (const value of [{ value_base64: 'AP/+' }, { value: 'a\r\nb' }]) {
            const { gtid } = await cluster.write(1, { ...key, ...value, ttl: 86_400 });
            const page = await open(1, 'data?keyspace=lww');
            await link(page, '\\xff\\x00>').click();
            await button(page, 'Save').click();
            await eventually(async () => (await cluster.read(1, key)).siblings[0].gtid === gtid, false);
            await cluster.expectValues(key, Object.values(value));
            assert.equal(Math.round(((await cluster.read(1, key)).expires_ms - Date.now()) / 3_600_000), 24);
        }
    });

    scenario('sets and clears the expiry of an unchanged document', async (open) => {
        const key = { keyspace: 'doc', key: 'offer' };
        await cluster.write(1, { ...key, value: '{"price":5}' });
        const page = await open(1, dataPath(key));
        for (const [seconds, state] of [['86400', 'visible'], ['', 'detached']]) {
            await page.getByLabel('Expires in').fill(seconds);
            await button(page, 'Save').click();
            await page.getByText('Expires at').waitFor({ state });
        }
        await cluster.expectValues(key, ['{"price":5}']);
    });

    scenario('keeps a value that another client creates during an edit', async (open) => {
        const key = { keyspace: 'mv', key: 'draft' };
        const page = await open(1, dataPath(key));
        await field(page, 'Value').fill('mine');
        await cluster.write(1, { ...key, value: 'theirs' });
        await button(page, 'Save').click();
        await link(page, 'Review').click();
        await link(page, 'mv/draft').waitFor();
        await cluster.expectValues(key, ['mine', 'theirs']);
    });

    scenario('shows a partition and the loss of the Raft leader', async (open) => {
        const page = await open(1, 'cluster');
        await cluster.partitioned(async () => {
            await drawn(page, 'west: unreachable');
            await see(page, 'Certified writes are unavailable');
        });
        await see(page, '3 of 3 links up');
    });

    scenario('keeps both decisions when two nodes resolve one conflict at once', async (open) => {
        const key = { keyspace: 'mv', key: 'cart' };
        await cluster.conflict(key, 'apples', 'pears');
        const pages = [await open(1, 'conflicts', 'admin'), await open(2, 'conflicts', 'writer')];
        const [east, west] = pages;
        for (const page of pages) await link(page, 'mv/cart').click();
        await choose(east, 'apples');
        await choose(west, 'Write another value');
        await field(west, 'Value').fill('plums');
        await cluster.partitioned(() => Promise.all(pages.map(async (page) => {
            await button(page, 'Resolve').click();
            await see(page, 'no open conflict');
        })));
        await cluster.expectValues(key, ['apples', 'plums']);
        for (const page of pages) {
            await see(page, 'by admin on east');
            await see(page, 'by writer on west');
        }
        await choose(east, 'plums');
        await button(east, 'Resolve').click();
        await see(region(west, 'Current value'), 'plums');
        await cluster.expectValues(key, ['plums']);
    });

    scenario('respects a claim from another node until it is taken over', async (open) => {
        const key = { keyspace: 'mv', key: 'seat' };
        await cluster.conflict(key, '{"row":1,"side":"aisle"}', '{"row":1,"side":"window"}');
        const [east, west] = [await open(1, 'conflicts', 'admin'), await open(2, 'conflicts', 'writer')];
        for (const page of [east, west]) await link(page, 'mv/seat').click();
        await choose(west, 'Delete the key');
        assert.deepEqual(await west.locator('mark').allTextContents(), ['"aisle"', '"window"']);
        await button(east, 'Claim').click();
        await see(west, 'Claimed by admin');
        await button(west, 'Resolve').click();
        await see(west.getByRole('alert'), 'admin');
        await button(west, 'Take over').click();
        await see(east, 'Claimed by writer');
        await button(west, 'Release').click();
        await see(east, 'Not claimed');
        await button(west, 'Resolve').click();
        await cluster.expectValues(key, []);
    });

    scenario('resolves a document field by field, including conflicting shapes', async (open) => {
        const key = { keyspace: 'doc', key: 'shop' };
        await cluster.conflict(key, '{"city":"Oslo","fax":1,"tel":"none"}', '{"city":"Rome","fax":2,"tel":{"desk":5}}');
        const page = await open(1, 'conflicts');
        await link(page, 'doc/shop').first().click();
        await choose(page, 'Rome');
        await choose(region(page, 'Field /fax'), 'Delete the field');
        await button(page, 'Resolve').click();
        await region(page, 'Field /city').waitFor({ state: 'detached' });
        await choose(region(page, 'Field /tel'), 'none');
        await button(page, 'Resolve').click();
        await see(page, 'no open conflict');
        await cluster.expectValues(key, ['{"city":"Rome","tel":"none"}']);
    });

    scenario('restores a value that lost', async (open) => {
        const key = { keyspace: 'lww', key: 'mode' };
        await cluster.conflict(key, 'fast', 'safe');
        const loser = (await cluster.read(1, key)).siblings[0].value === 'safe' ? 'fast' : 'safe';
        const page = await open(2, 'conflicts');
        await link(page, 'Merged').click();
        await link(page, 'lww/mode').click();
        await button(page.locator('.candidate', { hasText: loser }), 'Restore').click();
        await confirm(page, 'Restore');
        await cluster.expectValues(key, [loser]);
    });

    scenario('shows markup as text, and fits it on a phone', async (open) => {
        const body = (value) => JSON.stringify({ [markup('field')]: value });
        await cluster.conflict({ keyspace: 'doc', key: markup('key') }, body(markup('value')), body('w'.repeat(300)));
        const page = await open(1, 'cluster', 'admin');
        await page.setViewportSize({ width: 360, height: 740 });
        async function check(heading, ...places) {
            await page.getByRole('heading', { level: 1, name: heading }).waitFor();
            for (const place of places) await see(page, `<script>alert('${place}')`);
            assert.equal(await page.locator('body script, [onerror]').count(), 0);
            assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 360);
        }
        await check('Cluster', 'node');
        await link(page, 'Conflicts').click();
        await check('Conflicts', 'key', 'field', 'value');
        await link(page, `doc/${markup('key')}`).click();
        await check('doc/', 'key', 'field', 'value');
        await link(page, 'Open in Data').click();
        await check('Data', 'key', 'field', 'value');

        // Nodes reject such a user name, so the test has to put it into a response.
        await assert.rejects(cluster.addUser(markup('user')));
        const json = { ...(await cluster.api(1, 'GET', '/me')), name: markup('user') };
        await page.route('**/v1/me', (route) => route.fulfill({ json }));
        await check('Data', 'user');
    });

    scenario('runs under a policy that blocks inline content', async (open, problems) => {
        const page = await open(1, 'cluster');
        await page.evaluate(() => document.body.setAttribute('style', 'display: none'));
        await eventually(() => problems.splice(0), ['violation: style-src-attr']);
    });

    scenario('works with the keyboard alone, and keeps the focus while it updates', async (open) => {
        const key = { keyspace: 'mv', key: 'keyboard' };
        await cluster.conflict(key, 'left', 'right');
        const page = await open(3, 'cluster');
        await page.getByLabel('User name').waitFor();
        await page.keyboard.type('admin');
        await page.keyboard.press('Tab');
        await page.keyboard.type(`${PASSWORD}\n`);
        await tabAndPress(button(page, 'Cut the link to east'), 'Enter');
        await tabAndPress(button(page, 'Cut link'), 'Enter');
        await page.getByRole('dialog').waitFor({ state: 'detached' });
        await drawn(page, 'Link 1–3: cut');
        await page.keyboard.press('Enter');
        await drawn(page, 'Link 1–3: up');
        await tabAndPress(link(page, 'Conflicts'), 'Enter', 'Shift+Tab');
        await tabAndPress(link(page, 'mv/keyboard'), 'Enter');
        await tabAndPress(page.getByRole('radio', { name: 'left' }), 'ArrowDown');
        await tabAndPress(button(page, 'Resolve'), 'Enter');
        await cluster.expectValues(key, ['right']);
    });

    scenario('reports a stopped node, and recovers when it returns', async (open) => {
        const page = await open(1, 'cluster');
        await see(page, '3 of 3');
        await cluster.stop();
        await see(page.getByRole('alert'), 'The node did not respond');
        await cluster.resume();
        await eventually(() => page.getByRole('alert').count(), 0);
    });

    scenario('switches between the root and a placement, each with its own login', async (open) => {
        await cluster.createPlacement('eu');
        await cluster.cli(['keyspace', 'create', 'orders', '--kind', 'lww', '--placement', 'eu']);
        await cluster.cli(['put', 'orders', 'order-of-eu', 'value', '--placement', 'eu']);
        const page = await open(1, 'data', 'admin');
        const selector = page.getByRole('combobox', { name: 'Placement' });
        await selector.selectOption('eu');
        await see(page, 'Log in to Polyarch');
        await logIn(page, 'admin');
        await link(page, 'order-of-eu').waitFor();
        await selector.selectOption('');
        await button(page, 'Log out').waitFor();
        await eventually(() => link(page, 'order-of-eu').count(), 0);
        await selector.selectOption('eu');
        await link(page, 'order-of-eu').waitFor();
    });
});

/** A test whose pages share their cookies, like the tabs of one browser. It fails if a page records a problem. */
function scenario(name, body) {
    it(name, async (test) => {
        const context = await browser.newContext();
        const problems = [];
        async function open(id, path, user) {
            const page = await openPage(context, `${cluster.url(id)}/#/${path}`, problems);
            if (user) await logIn(page, user);
            return page;
        }
        try {
            await body(open, problems);
            assert.deepEqual(problems, []);
        } catch (error) {
            const texts = await Promise.all(context.pages().map((page) => page.innerText('body')));
            for (const text of [...problems, ...texts]) test.diagnostic(text.replace(/\s+/g, ' '));
            throw error;
        } finally {
            await context.close();
        }
    });
}

async function tabAndPress(target, key, tab = 'Tab') {
    const { keyboard } = target.page();
    for (let presses = 0; !(await target.evaluate((element) => element === document.activeElement)); presses++) {
        assert.ok(presses < 30, `${tab} does not reach ${target}`);
        await keyboard.press(tab);
    }
    await keyboard.press(key);
}
