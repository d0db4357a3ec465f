// The console in Chromium, against three nodes of the binary in $POLYARCH_BINARY. Run it with `.ci/console BINARY`.

import assert from 'node:assert/strict';
import { after, before, describe } from 'node:test';
import { adminScenarios } from './admin.scenarios.js';
import { button, field, launch, link, logIn, region } from './browser.js';
import { Cluster, PASSWORD, eventually } from './cluster.js';
import { nativeScenarios, redisScenarios } from './data.scenarios.js';
import { documentScenarios } from './documents.scenarios.js';
import { elementScenarios } from './elements.scenarios.js';
import { historyScenarios } from './history.scenarios.js';
import { queryScenarios } from './queries.scenarios.js';
import {
    choose, closed, confirm, dataPath, look, markup, reviewPath, scenarios, see, tabAndPress,
} from './scenario.js';
import { unsavedScenarios } from './unsaved.scenarios.js';

const drawn = (page, name) => page.getByRole('img', { name }).waitFor({ state: 'attached' });

const cluster = new Cluster(process.env.POLYARCH_BINARY);
let browser;
const scenario = scenarios(cluster, () => browser);

describe('the console', () => {
    before(async () => {
        await cluster.start(['east', 'west', markup('node')]);
        await cluster.addUser('writer', '--write', '*');
        for (const kind of ['lww', 'doc']) {
            await cluster.cli(['keyspace', 'create', `raft-${kind}`, '--kind', kind, '--certified']);
        }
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
        await link(page, 'public/').click();
        await link(page, 'motd').click();
        // The list's preview has the value before the key's page has loaded.
        await button(page, 'Explain').waitFor();
        await see(page, 'welcome');
        assert.deepEqual(await page.locator('.keys a code').allTextContents(), ['motd']);
        assert.deepEqual(await page.getByRole('button').allTextContents(), ['Log out', 'Explain']);
        await cluster.cli(['user', 'remove', 'reader']);
        await see(page, 'Log in to Polyarch');
    });

    scenario('summarizes a star of 256 members, with problems first', async (open) => {
        const page = await open(1, 'cluster', 'admin');
        const status = await cluster.api(1, 'GET', '/status');
        const healthy = { ...status.peers[0], status: 'active', linked: true, reachable: true, behind: 0, ahead: 0 };
        const lost = { linked: false, reachable: false };
        async function expectGroups(name, changes, expected) {
            const ids = Array.from({ length: 255 }, (_, index) => index + 2);
            const peers = ids.map((id) => ({ ...healthy, server_id: id, name: `shop-${id}`, ...changes(id) }));
            const links = peers.filter((peer) => peer.linked)
                .map((peer) => ({ ends: [1, peer.server_id], planned: true, up: true }));
            const json = { ...status, topology: 'star', peers, links };
            await page.route('**/v1/status', (route) => route.fulfill({ json }));
            await eventually(() => region(page, 'Topology').locator('td').allTextContents(), expected);
            await look(page, name);
        }
        await expectGroups('spoke', (id) => ({ linked: id === 2 }), ['linked', '1', '2', 'relayed', '254', '3–256']);
        await expectGroups('cut-off', () => lost, ['unreachable', '255', '2–256']);
        await expectGroups('hub', (id) => (id === 200 ? lost : {}),
            ['unreachable', '1', '200', 'linked', '254', '2–199, 201–256']);
        const rows = region(page, 'Members').locator('tbody tr');
        await see(rows.nth(1), 'shop-200');
        assert.equal(await rows.count(), 7);
        await button(page, 'Show all 256').click();
        await eventually(() => rows.count(), 256);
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

    scenario('creates a keyspace', async (open) => {
        const page = await open(1, 'data', 'admin');
        await button(page, 'New keyspace').click();
        await field(page, 'Name').fill('notes');
        await confirm(page, 'Create');
        await see(page.locator('[aria-current]'), 'notes');
        await see(page, 'No keys yet');
    });

    for (const [name, kind] of [['accounts', 'lww'], ['orders', 'doc'], ['redis-3', 'redis']]) {
        scenario(`creates a certified keyspace of kind ${kind}, and marks it for all users`, async (open) => {
            const page = await open(1, 'data', 'admin');
            await button(page, 'New keyspace').click();
            await field(page, 'Name').fill(name);
            await page.getByLabel('Kind').selectOption(kind);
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
        await page.getByLabel('Kind').selectOption('mv');
        assert.deepEqual([await certified.isChecked(), await certified.isDisabled()], [false, true]);
        await page.getByLabel('Kind').selectOption('redis');
        await field(page, 'Name').fill('cache');
        await confirm(page, 'Create');
        await see(page.getByRole('alert'), 'redis-0 to redis-15');
        await field(page, 'Name').fill('redis-4');
        await confirm(page, 'Create');
        await see(page.locator('[aria-current]'), 'redis-4');
        assert.deepEqual(await page.locator('[aria-current] .badge').allTextContents(), ['redis']);
    });

    describe('in an active-active database', () => redisScenarios(scenario, cluster, 0));
    describe('in a certified database', () => redisScenarios(scenario, cluster, 15));
    describe('in plain keyspaces', () => nativeScenarios(scenario, cluster, { lww: 'lww', doc: 'doc', ttl: 86_400 }));
    describe('in certified keyspaces', () => nativeScenarios(scenario, cluster, { lww: 'raft-lww', doc: 'raft-doc' }));
    describe('with documents', () => documentScenarios(scenario, cluster));
    describe('with sums, sets and lists', () => elementScenarios(scenario, cluster));
    describe('with queries', () => queryScenarios(scenario, cluster));
    describe('with unsaved text', () => unsavedScenarios(scenario, cluster));
    describe('for administrators', () => adminScenarios(scenario, cluster));
    describe('with a history and guards', () => historyScenarios(scenario, cluster));

    scenario('edits counters and sets', async (open) => {
        const [counter, set] = [{ keyspace: 'counter', key: 'stock' }, { keyspace: 'set', key: 'tags' }];
        await cluster.write(1, { ...counter, increment: 10 }, { ...set, add: ['old'] });
        let page = await open(1, dataPath(counter));
        await page.getByLabel('Amount').fill('-3');
        await button(page, 'Add').click();
        await cluster.expectValues(counter, ['7']);
        page = await open(1, dataPath(set));
        await button(page, 'Add element').click();
        await field(page, 'Member').fill('new');
        await confirm(page, 'Add');
        await button(page, 'Remove new').waitFor();
        await button(page, 'Remove old').click();
        await confirm(page, 'Remove');
        await cluster.expectValues(set, ['new']);
        await closed(page);
        await see(region(page, 'tags'), '1 member');
        await button(page, 'Delete').click();
        await cluster.write(1, { ...set, add: ['unseen'] });
        await confirm(page, 'Delete');
        await see(page.getByRole('alert'), 'has changed');
        await page.getByLabel('Also if it has changed').check();
        await confirm(page, 'Delete');
        await cluster.expectValues(set, []);
    });

    scenario('opens a value that is too long to explain', async (open) => {
        await cluster.redis(`EVAL "return redis.call('SET', KEYS[1], string.rep('x', 9000000))" 1 huge`);
        const page = await open(1, dataPath({ keyspace: 'redis-0' }));
        await link(page, 'huge').waitFor();
        // The browser would take long to lay out the text.
        await page.locator('.detail').evaluate((detail) => (detail.hidden = true));
        await link(page, 'huge').click();
        assert.equal(await page.locator('textarea').evaluate((area) => area.value.length), 9_000_000);
        await page.close();
        await cluster.redis('DEL huge');
    });

    scenario('sets and clears the expiry of an unchanged document', async (open) => {
        const key = { keyspace: 'doc', key: 'offer' };
        await cluster.write(1, { ...key, value: '{"price":5}' });
        const page = await open(1, dataPath(key));
        await button(page, 'Deadline').click();
        await page.getByLabel('Expires in').fill('86400');
        await confirm(page, 'Apply');
        await closed(page);
        await see(page, 'Expires at');
        await button(page, 'Deadline').click();
        await page.getByLabel('Never expire').check();
        await confirm(page, 'Apply');
        await see(page, 'No deadline');
        await cluster.expectValues(key, ['{"price":5}']);
    });

    scenario('keeps a value that another client creates during an edit', async (open) => {
        const key = { keyspace: 'mv', key: 'draft' };
        const page = await open(1, dataPath(key));
        await field(page, 'Value').fill('mine');
        await cluster.write(1, { ...key, value: 'theirs' });
        await button(page, 'Save').click();
        await see(page.getByRole('alert'), 'Nothing was saved');
        await cluster.expectValues(key, ['theirs']);
        await button(page, 'Keep my edit').click();
        await button(page, 'Save').click();
        await cluster.expectValues(key, ['mine']);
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

    scenario('keeps a value that is written while the dialog of a restore is open', async (open) => {
        for (const keyspace of ['mv', 'lww', 'doc']) {
            const key = { keyspace, key: 'restored' };
            const [lost, other, settling, newer] = ['lost', 'other', 'settling', 'newer'].map((v) => `{"v":"${v}"}`);
            const replace = async (value) =>
                cluster.write(1, { ...key, value, context: (await cluster.read(1, key)).context });
            await cluster.conflict(key, lost, other);
            await replace(settling);
            const page = await open(1, reviewPath(key));
            await button(page.locator('.candidate', { hasText: 'lost' }), 'Restore').click();
            await replace(newer);
            await confirm(page, 'Restore');
            await closed(page);
            const query = new URLSearchParams({ ...key, state: 'open,merged' });
            const { items } = await cluster.api(1, 'GET', `/conflicts?${query}`);
            const values = items.flatMap((item) => item.values.map(({ value }) => value));
            assert.deepEqual(values, keyspace === 'doc' ? ['"newer"', '"lost"'] : [newer, lost]);
            await replace('{"v":"done"}');
        }
    });

    scenario('shows a delete that is concurrent with a value, and saves over both', async (open) => {
        const key = { keyspace: 'mv', key: 'checkout' };
        await cluster.write(1, { ...key, value: 'tea' });
        await cluster.expectValues(key, ['tea']);
        const { context } = await cluster.read(1, key);
        await cluster.partitioned(async () => {
            await cluster.write(1, { ...key, delete: true, context });
            await cluster.write(2, { ...key, value: 'tea, milk', context });
        });
        await see(await open(1, reviewPath(key)), '(deleted)');
        const page = await open(1, dataPath(key));
        await see(page, '(deleted)');
        await field(page, 'Value').fill('milk');
        await button(page, 'Save').click();
        await cluster.expectValues(key, ['milk']);
        assert.equal((await cluster.read(1, key)).deletes, undefined);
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
