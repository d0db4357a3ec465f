// What the scenarios share. With CONSOLE_SCREENSHOTS=DIRECTORY, `look` also writes its pictures there.

import assert from 'node:assert/strict';
import { join } from 'node:path';
import { it } from 'node:test';
import { button, logIn, openPage } from './browser.js';

const DESKTOP = { width: 1280, height: 800 };
const PHONE = { width: 360, height: 740 };

export const markup = (place) => `<script>alert('${place}')</script><img src=x onerror=alert(1)>`;
export const see = (scope, text) => scope.getByText(text).filter({ visible: true }).first().waitFor();
export const modal = (page) => page.getByRole('dialog');
export const confirm = (page, verb) => button(modal(page), verb).click();
export const closed = (page) => modal(page).waitFor({ state: 'detached' });
/** Waits until no action is running. Its message is shown too briefly for a slow machine. */
export const idle = (page) => page.locator('[aria-busy]').first().waitFor({ state: 'detached' });
export const choose = (scope, name) => scope.getByRole('radio', { name }).check();
export const reviewPath = ({ keyspace, key }) =>
    `conflicts/review?id=${Buffer.from(`${keyspace}/${key}`).toString('base64url')}`;
export const dataPath = (key) => `data?${new URLSearchParams(key)}`;

/** Returns a function that defines a test whose pages share their cookies. A page that records a problem fails it. */
export function scenarios(cluster, currentBrowser) {
    return (name, body) => it(name, async (test) => {
        const context = await currentBrowser().newContext({ viewport: DESKTOP });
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

/** Checks the page at phone and desktop width, in dark and light: it fits, and contains no markup from data. */
export async function look(page, name) {
    const directory = process.env.CONSOLE_SCREENSHOTS;
    for (const [device, viewport] of Object.entries({ phone: PHONE, desktop: DESKTOP })) {
        await page.setViewportSize(viewport);
        for (const colorScheme of ['dark', 'light']) {
            await page.emulateMedia({ colorScheme });
            // Charts follow their container in the next frame.
            await page.evaluate(() => new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(done))));
            const path = directory && join(directory, `${name}-${device}-${colorScheme}.png`);
            if (path) await page.screenshot({ path, fullPage: true });
            assert.deepEqual(await page.evaluate(overflowing), [], `${name} on a ${device}`);
        }
    }
    assert.equal(await page.locator('body script, [onerror]').count(), 0);
}

function overflowing() {
    const boxes = [document.documentElement, ...document.querySelectorAll('.card, dialog')];
    return boxes.filter((box) => box.scrollWidth > box.clientWidth + 1).map((box) => box.ariaLabel ?? box.tagName);
}

/** Reaches a control with the Tab key alone, and presses a key there. */
export async function tabAndPress(target, key, tab = 'Tab') {
    await tabTo(target, tab);
    await target.page().keyboard.press(key);
}

/** Reaches a field with the Tab key alone, and replaces its text. */
export async function tabAndType(target, text) {
    await tabAndPress(target, 'ControlOrMeta+A');
    await target.page().keyboard.type(text);
}

async function tabTo(target, tab) {
    for (let presses = 0; !(await target.evaluate((element) => element === document.activeElement)); presses++) {
        assert.ok(presses < 200, `${tab} does not reach ${target}`);
        await target.page().keyboard.press(tab);
    }
}
