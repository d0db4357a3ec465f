// examples/jobs in Chromium, with IndexedDB, Web Locks, a service worker and React. The cases build on each other.

import assert from 'node:assert/strict';
import { after, before, describe, it } from 'node:test';
import { eventually } from '../cluster.js';
import { Example, expectStatus, SAVED } from './example.js';

const card = (page, name = 'Boiler') => page.getByRole('article', { name });
const quantities = (page) => card(page).locator('output').allTextContents();
const press = (parent, name, clickCount = 1) => parent.getByRole('button', { name }).first().click({ clickCount });

describe('the example of jobs', () => {
    const example = new Example();
    const pages = {};
    before(() => example.start());
    after(() => example.remove());

    it('merges the edits of two profiles that are killed offline and reconnect at different sites', async () => {
        const work = {
            ada: { site: 2, gaskets: 3, steps: ['Isolate', 'Clean'], note: 'Seal is <b>worn</b>' },
            bob: { site: 3, gaskets: 2, steps: ['Test'], note: 'Valve drips' },
        };
        const forBoth = (action) => Promise.all(Object.entries(work).map(([user, own]) => action(user, own)));
        await forBoth(async (user) => {
            pages[user] = await example.visit(user);
            await expectStatus(pages[user], SAVED);
            await pages[user].evaluate('navigator.serviceWorker.ready');
        });
        await example.stop();
        await forBoth(async (user, { site, gaskets, steps, note }) => {
            const job = card(pages[user]);
            await press(job, 'Use Gasket', gaskets);
            for (const step of steps) await job.getByLabel(step).check();
            await job.getByLabel('Note').fill(note);
            // Another tab shows only what is stored.
            const witness = await example.visit(user);
            await eventually(() => card(witness).getByLabel('Note').inputValue(), note);
            await example.kill(user);
            pages[user] = await example.visit(user, site);
            await expectStatus(pages[user], 'Offline · 1 to upload');
            assert.deepEqual(await quantities(pages[user]), [String(gaskets), '0']);
        });
        await example.start();
        await forBoth(async (user) => {
            const notes = async () => (await card(pages[user]).locator('.notice p').allTextContents()).sort();
            await eventually(notes, [work.ada.note, work.bob.note]);
            assert.deepEqual(await quantities(pages[user]), ['5', '0']);
            assert.equal(await card(pages[user]).locator(':checked').count(), 3);
        });
    });

    it('asks before it leaves an edit that is shown and not yet stored', async () => {
        const isGuarded = await card(pages.ada).getByRole('checkbox').first().evaluate((box) => {
            const leave = () => !globalThis.dispatchEvent(new Event('beforeunload', { cancelable: true }));
            const before = leave();
            box.click();
            const during = leave();
            box.click();
            return [before, during];
        });
        assert.deepEqual(isGuarded, [false, true]);
        await expectStatus(pages.ada, SAVED);
    });

    it('restores a held change, and resolves a conflict', async () => {
        const { ada, bob } = pages;
        await ada.getByLabel('Work offline').check();
        await card(ada, 'Heat pump').getByLabel('Note').fill('Fan replaced');
        await press(card(bob, 'Heat pump'), 'Delete');
        await eventually(async () => (await example.jobsAt(2).get('red/2')).exists, false);
        await ada.getByLabel('Work offline').uncheck();
        await press(ada, 'Restore');
        assert.equal(await card(bob, 'Heat pump').getByLabel('Note').inputValue(), 'Fan replaced');
        await press(card(bob).locator('.row', { hasText: 'Valve drips' }), 'Keep');
        assert.equal(await card(ada).getByLabel('Note').inputValue(), 'Valve drips');
    });

    it('keeps the changes of a colleague when a form is saved', async () => {
        const [ours, theirs] = [card(pages.ada), card(pages.bob)];
        for (const job of [ours, theirs]) await press(job, 'Edit');
        await theirs.getByLabel('Phone').fill('555 0100');
        await press(theirs, 'Save');
        await expectStatus(pages.bob, SAVED);
        await ours.getByLabel('Due').fill('2027-03-01');
        await press(ours, 'Save');
        for (const job of [ours, theirs]) await job.getByText('555 0100 · due 2027-03-01').waitFor();
    });

    it('stores the price that was typed, also if each key is uploaded before the next', async () => {
        const price = card(pages.ada).getByLabel('Price');
        for (const key of '10.05') {
            await price.press(key);
            await expectStatus(pages.ada, SAVED);
        }
        assert.equal(await price.inputValue(), '10.05');
        await eventually(() => card(pages.bob).getByLabel('Price').inputValue(), '10.05');
        await price.clear();
        await price.pressSequentially('10,05');
        await card(pages.ada).getByText('Not saved').waitFor();
        assert.equal(await price.inputValue(), '10,05');
        await eventually(async () => (await example.jobsAt(1).get('red/1')).value.price, 10);
    });

    it('keeps the text and the caret of an input with 150 ms of latency (RxDB 6439, Apollo 3338)', async () => {
        const { ada, bob } = pages;
        const session = await ada.context().newCDPSession(ada);
        await session.send('Network.enable');
        const conditions = { offline: false, latency: 150, downloadThroughput: -1, uploadThroughput: -1 };
        await session.send('Network.emulateNetworkConditions', conditions);
        const note = card(ada).getByLabel('Note');
        const text = 'Came back on Monday, and it is the same again: ';
        await note.press('Control+Home');
        await ada.keyboard.type(text, { delay: 60 });
        assert.equal(await note.inputValue(), `${text}Valve drips`);
        await eventually(() => card(bob).getByLabel('Note').inputValue(), `${text}Valve drips`);
        assert.equal(await note.inputValue(), `${text}Valve drips`);
        await session.detach();
    });

    it('shows and uploads nothing of another login', async () => {
        const page = pages.ada;
        const logIn = async (user) => {
            await page.goto(example.url);
            await page.getByLabel('User').selectOption(user);
            await press(page, 'Log in');
            await expectStatus(page, SAVED);
            return page.locator('h2').count();
        };
        await page.getByLabel('Work offline').check();
        await page.getByLabel('New job').fill('Private');
        await press(page, 'Add');
        await eventually(() => page.getByLabel('New job').inputValue(), '');
        assert.deepEqual([await logIn('eve'), await logIn('bob')], [1, 2]);
        assert.equal(await example.jobsAt(1).count({ title: 'Private' }), 0);
        assert.equal(await logIn('ada'), 3);
        assert.equal(await example.jobsAt(1).count({ title: 'Private' }), 1);
    });

    it('shows a failed login as such, and erases the database at the logout', async () => {
        const page = await example.visit('eve');
        await press(page, 'Plan a follow-up');
        await eventually(async () => (await example.jobsAt(1).get('blue/1/follow-up')).exists, true);
        await expectStatus(page, SAVED);
        await page.context().route('**/token/*', (route) => route.fulfill({ status: 401 }));
        await page.reload();
        await expectStatus(page, `Not logged in · ${SAVED}`);
        await press(page, 'Log out');
        await page.getByLabel('User').selectOption('eve');
        await press(page, 'Log in');
        await expectStatus(page, 'Not logged in · Loading');
        assert.equal(await page.locator('h2').count(), 0);
        await page.close();
    });

    it('works in ten tabs over HTTP/1.1, and after the leading tab closes (Firebase 5890)', async () => {
        const tabs = [pages.ada];
        while (tabs.length < 10) tabs.push(await example.visit('ada'));
        const useValves = async (total) => {
            await Promise.all(tabs.map((tab) => card(tab).getByLabel('Use Valve').dispatchEvent('click')));
            for (const tab of [pages.bob, ...tabs]) await eventually(() => quantities(tab), ['5', total]);
        };
        await useValves('10');
        await tabs.pop().close();
        await useValves('19');
        await press(card(pages.bob), 'Use Gasket');
        for (const tab of tabs) await eventually(() => quantities(tab), ['6', '19']);
    });
});
