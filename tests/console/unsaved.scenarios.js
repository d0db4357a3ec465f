// The questions that protect typed text.

import assert from 'node:assert/strict';
import { button, field, link, region } from './browser.js';
import { eventually } from './cluster.js';
import { choose, closed, confirm, dataPath, idle, look, modal, reviewPath, see } from './scenario.js';

const question = (page) => page.getByRole('dialog', { name: 'Discard your edit?' });

export function unsavedScenarios(scenario, cluster) {
    scenario('asks before a link, the history, a logout or a reload discards typed text', async (open, problems) => {
        const key = { keyspace: 'lww', key: 'typed/a' };
        await cluster.write(1, { ...key, value: 'stored' }, { ...key, key: 'typed/b', value: 'other' });
        const page = await open(1, dataPath({ ...key, key: 'typed/b' }), 'writer');
        await link(page, 'a').click();
        await field(region(page, 'typed/a'), 'Value').fill('typed');
        const url = page.url();
        for (const leave of [
            () => link(page, 'b').click(),
            () => link(page, 'Cluster').click(),
            () => page.evaluate(() => history.go(-3)),
            () => button(page, 'Log out').click(),
        ]) {
            await leave();
            await button(question(page), 'Cancel').click();
            await closed(page);
            assert.deepEqual([page.url(), await field(page, 'Value').inputValue()], [url, 'typed']);
        }
        await page.evaluate(() => void setTimeout(() => location.reload()));
        await eventually(() => problems.splice(0), ['alert: ']);
        assert.equal(await field(page, 'Value').inputValue(), 'typed');

        await link(page, 'b').click();
        await look(page, 'unsaved');
        await button(question(page), 'Discard').click();
        await field(region(page, 'typed/b'), 'Value').fill('saved');
        assert.match(page.url(), /typed%2Fb$/);
        await button(page, 'Save').click();
        await idle(page);
        await link(page, 'Cluster').click();
        await page.getByRole('heading', { level: 1, name: 'Cluster' }).waitFor();
        await cluster.expectValues(key, ['stored']);
    });

    scenario('asks before the Escape key closes a dialog with typed text', async (open) => {
        await cluster.redis('HSET typed a 1');
        const page = await open(1, dataPath({ keyspace: 'redis-0', key: 'typed' }));
        await button(page, 'Edit a').click();
        await page.keyboard.press('Escape');
        await closed(page);
        await button(page, 'Edit a').click();
        await field(modal(page), 'Value').fill('2');
        await page.keyboard.press('Escape');
        await button(question(page), 'Discard').click();
        await eventually(() => modal(page).count(), 0);
        assert.deepEqual(await cluster.redis('HGET typed a', 'DEL typed'), ['1', 1]);
    });

    scenario('keeps typed text when the login ends', async (open) => {
        await cluster.addUser('leaver', '--write', '*');
        const page = await open(3, dataPath({ keyspace: 'lww', key: 'farewell' }), 'leaver');
        await field(page, 'Value').fill('typed');
        await cluster.cli(['user', 'remove', 'leaver']);
        await see(page, 'Your login has ended');
        assert.equal(await field(page, 'Value').inputValue(), 'typed');
        await button(page, 'Continue').click();
        await confirm(page, 'Discard');
        await see(page, 'Log in to Polyarch');
    });

    scenario('keeps typed text when another reviewer resolves its conflict', async (open) => {
        const key = { keyspace: 'doc', key: 'typed' };
        await cluster.conflict(key, '{"note":"a"}', '{"note":"b"}');
        const page = await open(1, reviewPath(key));
        await choose(page, 'Write another value');
        await field(page, 'Value (JSON)').fill('"a and b"');
        await cluster.write(1, { ...key, patch: { note: 'c' } });
        const kept = region(page, 'Your text for /note');
        assert.equal(await field(kept, 'Value (JSON)').inputValue(), '"a and b"');
        await look(page, 'review-abandoned');
        await link(page, 'Open in Data').click();
        await confirm(page, 'Cancel');
        await button(kept, 'Discard my text').click();
        await link(page, 'Open in Data').click();
        await region(page, 'typed').waitFor();
    });
}
