// The views Rules, Users and Load.

import assert from 'node:assert/strict';
import { button, field, link, region } from './browser.js';
import { eventually } from './cluster.js';
import { closed, confirm, dataPath, look, markup, modal, see, tabAndPress, tabAndType } from './scenario.js';

const LEAST = 'local least for _, c in ipairs(candidates) do if type(c.value) ~= "number" then return end ' +
    'if not least or c.value < least.value then least = c end end return least';

export function adminScenarios(scenario, cluster) {
    scenario('marks a conflicting field, and merges it with a rule that was tried on it', async (open) => {
        const key = { keyspace: 'doc', key: 'stock' };
        await cluster.conflict(key, '{"item":"tea","left":9007199254740993}', '{"item":"tea","left":9007199254740995}');
        const page = await open(1, dataPath(key), 'admin');
        // The table beside the document marks the value too.
        const marks = page.locator('mark:not([title^="Has a conflict"])');
        await eventually(() => marks.allTextContents(), ['/left']);
        await look(page, 'document-conflict');
        await link(page, 'Review').click();
        await link(page, 'doc/stock').first().click();
        await tabAndPress(link(page, 'Try a rule'), 'Enter');

        await tabAndType(field(page, 'Name'), 'least');
        await tabAndType(field(page, 'Source'), 'return candidates[1]');
        await tabAndPress(button(page, 'Save'), 'Enter');
        await see(page.getByRole('alert'), 'not commutative');
        await see(page, 'The rule is saved');
        await look(page, 'rule-counterexample');
        await field(page, 'Source').fill(LEAST);
        await tabAndPress(button(page, 'Check'), 'Enter');
        await see(page, 'No counterexample');
        await eventually(async () => (await page.getByLabel('Values, one').inputValue()).split('\n').length, 2);
        await tabAndPress(button(page, 'Try'), 'Enter');
        await eventually(() => region(page, 'Trial').locator('pre').allTextContents(), ['9007199254740993']);
        await button(page, 'Save').click();
        await region(page, 'Rule least').waitFor();

        await tabAndPress(button(page, 'Assign a rule'), 'Enter', 'Shift+Tab');
        await tabAndType(field(page, 'Fields'), '/left');
        await modal(page).getByRole('combobox').selectOption('least');
        await tabAndPress(button(page, 'Assign'), 'Enter');
        await closed(page);
        await cluster.expectValues(key, ['{"item":"tea","left":9007199254740993}']);
        await look(page, 'rules');

        await button(page, 'Assign a rule').click();
        await field(page, 'Fields').fill('/item');
        await modal(page).getByRole('combobox').selectOption('prefer servers');
        await field(page, 'Server ids, best first').fill('2, 1');
        await button(page, 'Assign').click();
        await closed(page);
        await see(page, 'prefer:2,1');

        await cluster.api(1, 'PUT', '/merge-rules/least', { source: `${LEAST} -- theirs` });
        await button(page, 'Save').click();
        await see(page.getByRole('alert'), 'has changed since');
        for (const name of ['Remove the assignment of /item', 'Remove the assignment of /left', 'Remove']) {
            await button(page, name).click();
            await confirm(page, 'Remove');
            await closed(page);
        }
        assert.deepEqual((await cluster.api(1, 'GET', '/merge-rules')).items, []);
    });

    scenario('creates a user with a grant and a token, and removes them', async (open) => {
        const page = await open(1, 'users', 'admin');
        await tabAndPress(button(page, 'New user'), 'Enter');
        await tabAndType(field(page, 'Name'), 'writer\n');
        await see(page.getByRole('alert'), 'exists already');
        await tabAndType(field(page, 'Name'), 'shop');
        await tabAndPress(button(page, 'Add grant'), 'Enter');
        await tabAndPress(page.getByLabel('Access'), 'ArrowDown');
        await tabAndType(page.getByLabel('Keyspace'), 'lww');
        await tabAndType(field(page, 'Key prefix'), 'shop/');
        await look(page, 'user-grants');
        await page.keyboard.press('Enter');
        await closed(page);

        await tabAndPress(button(page, 'New token for shop'), 'Enter');
        await tabAndType(field(page, 'Label'), `${markup('label')}\n`);
        const headers = { Authorization: `Bearer ${await field(page, 'Token').inputValue()}` };
        const put = async (key) =>
            (await fetch(`${cluster.url(1)}/v1/keyspaces/lww/keys/${key}`, { method: 'PUT', headers })).status;
        assert.deepEqual([await put('shop%2Fa'), await put('other')], [200, 403]);
        await tabAndPress(button(page, 'Close'), 'Enter');
        await see(page, markup('label'));
        await look(page, 'users');

        await button(page, 'Password of shop').click();
        await page.getByLabel('New password').fill('a long password');
        await confirm(page, 'Set password');
        await closed(page);
        await button(page, 'Edit shop').click();
        await modal(page).waitFor();
        await cluster.api(1, 'PUT', '/users/shop', { role: 'operate' });
        await confirm(page, 'Save');
        await see(page.getByRole('alert'), 'has changed since');
        await confirm(page, 'Cancel');
        const { role, has_password } = await cluster.api(1, 'GET', '/users/shop');
        assert.deepEqual([role, has_password], ['operate', true]);

        await page.getByRole('button', { name: /^Revoke .* of shop$/ }).click();
        await confirm(page, 'Revoke');
        await closed(page);
        assert.equal(await put('shop%2Fa'), 401);
        await tabAndPress(button(page, 'Remove shop'), 'Enter');
        await tabAndPress(button(modal(page), 'Remove'), 'Enter');
        await button(page, 'Edit shop').waitFor({ state: 'detached' });
        await assert.rejects(cluster.api(1, 'GET', '/users/shop'));
    });

    scenario('shows the load from before the page opened, and continues it', async (open) => {
        await eventually(async () => (await cluster.api(1, 'GET', '/load')).items.length >= 3, true);
        const page = await open(1, 'cluster');
        await see(region(page, 'Writes per second'), /\d local/);
        await look(page, 'cluster');
        await tabAndPress(link(page, 'Load'), 'Enter');
        const samples = async (name) =>
            Number((await region(page, name).getByRole('img').getAttribute('aria-label')).match(/(\d+) samples/)[1]);
        for (const name of ['Memory', 'Disk', 'Reads per second', 'Latency, 99th percentile', 'Replication lag']) {
            assert.ok(await samples(name) >= 3, name);
        }
        await see(region(page, 'Memory'), /\d [MG]iB used/);
        await look(page, 'load');
        const first = await samples('Disk');
        await eventually(async () => await samples('Disk') > first, true);
    });

    scenario('lists the sites with their reports, and filters them', async (open) => {
        const page = await open(1, 'cluster/sites');
        await eventually(() => page.getByText(/^\d+ days left$/).count(), cluster.ids.length);
        await look(page, 'sites');
        await page.getByRole('searchbox').fill('no such site');
        await see(page, 'No site matches');
    });

    scenario('names the role that a view requires', async (open) => {
        const page = await open(3, 'data', 'writer');
        for (const [view, role] of [['Rules', 'admin'], ['Load', 'operate'], ['Users', 'admin']]) {
            await link(page, view).click();
            await see(page, `Requires the role ${role}`);
        }
    });
}
