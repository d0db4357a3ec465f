// The Data view. Each scenario runs against a certified and an active-active keyspace.

import assert from 'node:assert/strict';
import { button, field, link, region } from './browser.js';
import { eventually } from './cluster.js';
import { closed, confirm, dataPath, idle, look, markup, modal, see, tabAndPress, tabAndType } from './scenario.js';

/** A deadline in the year 2100. */
const DEADLINE_MS = 4_102_444_800_000;
const OVERRIDE = '\u202e';

const cells = (page, column) => page.locator(`.elements tbody td:nth-child(${column}) pre`).allTextContents();
const pager = (page, name) => page.getByRole('navigation', { name: `Pages of ${name}` });
const repeated = (count, text) => Array.from({ length: count }, (_, index) => text(index)).join(' ');

/** Opens a dialog with one button, fills its fields, and submits it with another. */
async function submit(page, opener, fields, verb) {
    await button(page, opener).click();
    for (const [name, text] of Object.entries(fields)) await field(modal(page), name).fill(text);
    await confirm(page, verb);
    await closed(page);
}

export function redisScenarios(scenario, cluster, database) {
    const keyspace = `redis-${database}`;
    const redis = async (...commands) => (await cluster.redis(`SELECT ${database}`, ...commands)).slice(1);
    const pathOf = (key) => dataPath({ keyspace, key });

    scenario('keeps the deadline of a lock, and does not overwrite its next holder', async (open) => {
        await redis(`SET lock first PXAT ${DEADLINE_MS}`);
        const page = await open(1, pathOf('lock'));
        await see(page, /Expires at .*(2099|2100)/);
        await field(page, 'Value').fill('mine');
        await button(page, 'Save').click();
        await idle(page);
        assert.deepEqual(await redis('GET lock', 'PEXPIRETIME lock'), ['mine', DEADLINE_MS]);

        await field(page, 'Value').fill('late');
        await redis('SET lock second KEEPTTL');
        await button(page, 'Save').click();
        await see(page.getByRole('alert'), 'Nothing was saved');
        await look(page, `${keyspace}-lock`);
        assert.deepEqual([await field(page, 'Value').inputValue(), ...await redis('GET lock')], ['late', 'second']);
        await button(page, 'Discard my edit').click();
        assert.equal(await field(page, 'Value').inputValue(), 'second');
        assert.doesNotMatch(await page.innerText('main'), /Nothing was saved/);

        await button(page, 'Deadline').click();
        await page.getByLabel('Never expire').check();
        await confirm(page, 'Apply');
        await see(page, 'No deadline');
        assert.deepEqual(await redis('PEXPIRETIME lock'), [-1]);
    });

    scenario('creates, edits and deletes each type of collection', async (open) => {
        const page = await open(1, dataPath({ keyspace }));
        for (const { type, first, second, name, edit, read, expected } of [
            { type: 'hash', first: { Field: 'a', Value: '1' }, second: { Field: 'b', Value: '2' }, name: 'a',
                edit: ['b', { Value: '3' }], read: 'HGETALL @', expected: ['b', '3'] },
            { type: 'set', first: { Member: 'a' }, second: { Member: 'b' }, name: 'a',
                read: 'SMEMBERS @', expected: ['b'] },
            { type: 'list', first: { Value: 'a' }, second: { Value: 'b' }, name: '0',
                edit: ['1', { Value: 'c' }], read: 'LRANGE @ 0 -1', expected: ['c'] },
            { type: 'zset', first: { Member: 'a', Score: '1' }, second: { Member: 'b', Score: '0.1' }, name: 'a',
                edit: ['b', { Score: '-2.5' }], read: 'ZRANGE @ 0 -1 WITHSCORES', expected: ['b', '-2.5'] },
            { type: 'stream', first: { 'Field 1': 'a' }, second: { 'Field 1': 'b' }, read: 'XLEN @', expected: 1 },
        ]) {
            const key = `new-${type}`;
            await button(page, 'New key').click();
            await page.getByLabel('Type').selectOption(type);
            await field(page, 'Key').fill(key);
            await confirm(page, 'Continue');
            await see(region(page, key), 'This key does not exist');
            await submit(page, 'Add element', first, 'Add');
            await redis(`PEXPIREAT ${key} ${DEADLINE_MS}`);
            await submit(page, 'Add element', second, 'Add');
            await see(region(page, key), /^2 (fields|members|elements|entries)$/);
            if (edit) await submit(page, `Edit ${edit[0]}`, edit[1], 'Save');
            await page.getByRole('button', { name: `Remove ${name ?? ''}` }).first().click();
            await confirm(page, 'Remove');
            await closed(page);
            assert.deepEqual(await redis(read.replace('@', key), `PEXPIRETIME ${key}`), [expected, DEADLINE_MS]);
            await see(region(page, key), /^1 (field|member|element|entry)$/);
            await submit(page, 'Delete', {}, 'Delete');
            assert.deepEqual(await redis(`EXISTS ${key}`), [0]);
        }
    });

    scenario('leaves an element alone that has changed since it was shown', async (open) => {
        await redis('RPUSH queue a b c');
        const page = await open(1, pathOf('queue'));
        for (const [opener, verb, change] of [
            ['Edit 0', 'Save', 'LPOP queue'],
            ['Remove 0', 'Remove', 'LPUSH queue d'],
            ['Delete', 'Delete', 'RPUSH queue e'],
            ['Delete', 'Delete', 'LSET queue 1 f'],
        ]) {
            const [elements] = await redis('LRANGE queue 0 -1');
            await eventually(() => cells(page, 2), elements);
            await see(region(page, 'queue'), `${elements.length} elements`);
            await button(page, opener).click();
            await redis(change);
            await confirm(page, verb);
            await see(modal(page).getByRole('alert'), 'has changed');
            await confirm(page, 'Cancel');
        }
        assert.deepEqual(await redis('LRANGE queue 0 -1'), [['d', 'f', 'c', 'e']]);

        // The new element is not on the open page.
        await redis(`RPUSH queue ${repeated(30, String)}`);
        await see(region(page, 'queue'), '34 elements');
        await eventually(async () => (await cells(page, 2)).length, 25);
        await button(page, 'Delete').click();
        await redis('RPUSH queue g');
        await confirm(page, 'Delete');
        await see(modal(page).getByRole('alert'), 'has changed');
        await page.getByLabel('Also if it has changed').check();
        await confirm(page, 'Delete');
        await closed(page);
        assert.deepEqual(await redis('EXISTS queue'), [0]);
    });

    scenario('shows the first elements while a page waits for the index', async (open) => {
        // A read of a key ends after 256 KiB.
        const long = 'x'.repeat(50_000);
        const writes = (write) => Array.from({ length: 8 }, (_, at) => write(at + 1));
        await redis(...writes((at) => `RPUSH slow-list ${long}${at}`),
            ...writes((at) => `ZADD slow-zset ${at} m${at}${long}`),
            ...writes((at) => `XADD slow-stream ${at}-0 "\\xff" ${long}`));
        const page = await open(1, dataPath({ keyspace }));
        for (const [key, first] of [['slow-list', 'xxx'], ['slow-zset', 'm1xxx'], ['slow-stream', '\\xff']]) {
            let release;
            const indexed = new Promise((resolve) => (release = resolve));
            await page.route('**/v1/elements', (route) => indexed.then(() => route.fallback()));
            await link(page, key).click();
            await see(region(page, key), 'The node is indexing');
            await see(region(page, key).locator('.elements'), first);
            if (key === 'slow-stream') await look(page, `${keyspace}-indexing`);
            release();
            await button(region(page, key), 'Add element').waitFor();
            assert.equal(await page.locator('.elements tbody tr').count(), 8);
        }
    });

    scenario('browses folders, pages a list and edits it with the keyboard alone', async (open) => {
        await redis(`RPUSH shop:jobs:waiting ${repeated(60, (index) => `job-${index}`)}`, 'HSET shop:cart a 1 b 2',
            `SET shop:session x PXAT ${DEADLINE_MS}`);
        const page = await open(1, dataPath({ keyspace }));
        await page.getByLabel('Separator').selectOption(':');
        await tabAndPress(link(page, 'shop:'), 'Enter');
        await see(link(page, 'cart'), 'hash · 2 fields');
        await see(link(page, 'cart'), 'a: 1, b: 2');
        await see(link(page, 'session'), /string · 1 B · until .*(2099|2100)/);
        await look(page, `${keyspace}-folder`);
        await tabAndPress(link(page, 'jobs:'), 'Enter');
        await tabAndPress(link(page, 'waiting'), 'Enter');
        await see(region(page, 'shop:jobs:waiting'), '60 elements');
        await tabAndPress(button(pager(page, 'elements'), 'Next'), 'Enter');
        await see(page, 'job-25');
        await look(page, `${keyspace}-list`);
        await tabAndType(page.getByLabel('Go to index'), '58\n');
        await eventually(() => cells(page, 2), ['job-58', 'job-59']);
        await tabAndPress(button(page, 'Edit 59'), 'Enter');
        await tabAndType(field(modal(page), 'Value'), 'last');
        await look(page, `${keyspace}-edit`);
        await tabAndPress(button(modal(page), 'Save'), 'Enter');
        await closed(page);
        assert.deepEqual(await redis('LINDEX shop:jobs:waiting -1'), ['last']);

        assert.doesNotMatch(await page.innerText('main'), /\/list\/|\d-[\da-f]{8}:\d/);
        await tabAndPress(button(page, 'Explain'), 'Enter');
        const stored = region(page, 'Stored values');
        await see(stored, '/list/');
        await see(stored, database === 0 ? 'east' : 'Certified write');
        assert.doesNotMatch(await stored.innerText(), /server 0/);
        const name = page.locator('.menu [aria-current] > span').filter({ hasText: keyspace });
        assert.ok(await name.evaluate((element) => element.scrollWidth <= element.clientWidth));
    });

    scenario('shows the groups of a stream, their lag and their pending entries', async (open) => {
        const entries = Array.from({ length: 15 }, (_, at) => `XADD events ${at + 1}-0 order ${at} state paid`);
        await redis(...entries, 'XGROUP CREATE events mail 0', 'XREADGROUP GROUP mail w1 COUNT 12 STREAMS events >');
        const page = await open(1, pathOf('events'));
        const group = () => region(page, 'Consumer groups').locator('tbody td').allTextContents();
        await eventually(group, ['mail', '1', '3', '12-0', '12']);
        await tabAndPress(button(page, 'Pending entries of mail'), 'Enter');
        await tabAndPress(button(pager(page, 'pending entries'), 'Next'), 'Enter');
        const pending = () => region(page, 'Pending entries of mail').locator('tbody code').allTextContents();
        await eventually(pending, ['11-0', 'w1', '12-0', 'w1']);
        await look(page, `${keyspace}-stream`);
        await redis('XACK events mail 11-0');
        await eventually(pending, ['12-0', 'w1']);
    });

    scenario('shows names and values as text, and keeps their bytes', async (open) => {
        const key = markup('key');
        const value = `pay ${OVERRIDE}001\\n`;
        const quoted = (text) => JSON.stringify(text).replace(OVERRIDE, '\\xe2\\x80\\xae');
        await redis(`HSET ${quoted(key)} ${quoted(markup('field'))} ${quoted(value)} "\\xff" ${'w'.repeat(900)}`);
        const page = await open(1, pathOf(key));
        await eventually(() => cells(page, 1), [markup('field'), '\\xff']);
        await see(page, 'pay \\u{202e}001');
        await look(page, `${keyspace}-text`);
        await page.getByRole('button', { name: 'Edit <script>' }).click();
        const editor = field(page, 'Value (with escapes)');
        assert.equal(await editor.inputValue(), 'pay \\u{202e}001\\\\n');
        await editor.fill(`${await editor.inputValue()}!`);
        await confirm(page, 'Save');
        await closed(page);
        await submit(page, 'Remove \\xff', {}, 'Remove');
        assert.deepEqual(await redis(`HVALS ${quoted(key)}`), [[`${value}!`]]);
    });
}

/** `lww` and `doc` name keyspaces of those kinds. Only keys that are not certified can expire. */
export function nativeScenarios(scenario, cluster, { lww, doc, ttl }) {
    scenario('pages through keys and folders, and filters them', async (open) => {
        const keys = Array.from({ length: 70 }, (_, index) => `a &+/${100 + index}`);
        await cluster.write(1, ...keys.map((key) => ({ keyspace: lww, key, value: 'value' })));
        const page = await open(1, dataPath({ keyspace: lww }));
        await page.getByLabel('Separator').selectOption('/');
        await link(page, 'a &+/').click();
        await button(pager(page, 'keys'), 'Next').click();
        await see(link(page, '169'), 'value · 5 B');
        await eventually(() => link(page, '169').locator('.value').textContent(), 'value');
        await button(pager(page, 'keys'), 'Previous').click();
        await link(page, '100').waitFor();
        await page.getByLabel('Key prefix').fill('12');
        await eventually(() => page.locator('.keys a').count(), 10);
    });

    scenario('keeps binary data, control characters and the deadline when it saves a value', async (open) => {
        const key = { keyspace: lww, key_base64: '/wA+' };
        for (const [value, label] of [[{ value_base64: 'AP/+' }, 'Base64'], [{ value: 'a\r\n\\b' }, 'with escapes']]) {
            await cluster.write(1, { ...key, ...value, ttl });
            const before = await cluster.read(1, key);
            const page = await open(1, dataPath(key));
            await field(region(page, '\\xff\\x00>'), `Value (${label})`).waitFor();
            await button(page, 'Save').click();
            await idle(page);
            const after = await cluster.read(1, key);
            assert.notEqual(after.siblings[0].gtid, before.siblings[0].gtid);
            assert.equal(after.expires_ms, before.expires_ms);
            await cluster.expectValues(key, Object.values(value));
        }
    });

    scenario('follows a document, and merges an edit with changes of other fields', async (open) => {
        const key = { keyspace: doc, key: 'order' };
        const text = (rest) => `{"id":9007199254740993,${rest}}`;
        await cluster.write(1, { ...key, value: text(`"memo":"${OVERRIDE}","state":"new"`), ttl });
        const { expires_ms } = await cluster.read(1, key);
        const page = await open(1, dataPath(key));
        const editor = field(page, 'Value (JSON)');
        assert.match(await editor.inputValue(), /"memo": "\\u202e"/);
        await cluster.write(1, { ...key, patch: { memo: null } });
        await eventually(async () => (await editor.inputValue()).includes('memo'), false);

        await editor.fill((await editor.inputValue()).replace('new', 'paid'));
        await cluster.write(1, { ...key, patch: { note: 'gift' } });
        await see(page, 'Saving keeps them');
        await tabAndPress(button(page, 'Save'), 'Enter');
        await cluster.expectValues(key, [text('"note":"gift","state":"paid"')]);

        await idle(page);
        await eventually(async () => (await editor.inputValue()).includes('gift'), true);
        await editor.fill((await editor.inputValue()).replace('paid', 'sent'));
        await cluster.write(1, { ...key, patch: { state: 'cancelled' } });
        await button(page, 'Save').click();
        await see(page.getByRole('alert'), 'Nothing was saved');
        await see(page, '"cancelled"');
        await look(page, `${doc}-changed`);
        await cluster.expectValues(key, [text('"note":"gift","state":"cancelled"')]);
        await tabAndPress(button(page, 'Keep my edit'), 'Enter', 'Shift+Tab');
        await page.keyboard.press('Enter');
        await cluster.expectValues(key, [text('"note":"gift","state":"sent"')]);
        assert.equal((await cluster.read(1, key)).expires_ms, expires_ms);
    });

    scenario('creates and deletes a key that a URL cannot carry', async (open) => {
        const key = { keyspace: lww, key: '..' };
        const page = await open(1, dataPath({ keyspace: lww }));
        await submit(page, 'New key', { Key: '..' }, 'Continue');
        await field(page, 'Value').fill('größer\n');
        await button(page, 'Save').click();
        await link(page, '..').waitFor();
        await cluster.expectValues(key, ['größer\n']);
        await submit(page, 'Delete', {}, 'Delete');
        await link(page, '..').waitFor({ state: 'detached' });
        await cluster.expectValues(key, []);
    });
}
