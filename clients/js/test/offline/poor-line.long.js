// The store in Chromium, with default settings, on slow lines. It asserts the behaviour, and prints the times.
/* global jobs, store */

import assert from 'node:assert/strict';
import { after, before, describe, it } from 'node:test';
import { eventually } from '../cluster.js';
import { noise } from './fixture.js';
import { startLine } from './line.js';
import { startBrowser } from './page.js';
import { admin, cluster, start } from './tab.js';

const SLOW = { bytesPerSecond: 256_000 / 8, roundTripMs: 100 };
const PENDING = Number(process.env.POLYARCH_PENDING ?? 2_000);

const secondsSince = (startMs) => `${((performance.now() - startMs) / 1_000).toFixed(1)} s`;
const select = (page, prefix) => page.evaluate(`void (jobs = store.documents('jobs', { prefix: '${prefix}' }))`);
const until = (page, condition) => page.waitForFunction(condition, undefined, { timeout: 600_000, polling: 200 });

describe('the offline store on a poor line', () => {
    before(start);
    after(() => cluster.remove());

    it('loads 5 MB at 256 kbit/s, with a drop every 20 s, tokens of 30 s and a new tab', async (context) => {
        const entry = (_, index) => [`copy/${1_000 + index}`, { title: noise(index, 988) }];
        const entries = Array.from({ length: 5_000 }, entry);
        await admin.documents('jobs').putMany(entries);
        const line = await startLine(context, cluster.urls[0], SLOW);
        const timer = setInterval(line.drop, 20_000);
        context.after(() => clearInterval(timer));
        const visit = await startBrowser(context, 30);
        const startMs = performance.now();
        const first = await visit(line.url);
        await select(first, 'copy/');
        await eventually(() => line.bytes.down > 1_500_000, true);
        await first.close();
        const page = await visit(line.url);
        await select(page, 'copy/');
        await until(page, '!store.status.isLoading');
        const bytes = line.bytes.up + line.bytes.down;
        context.diagnostic(`${bytes} bytes in ${secondsSince(startMs)}`);
        assert.deepEqual(await page.evaluate('jobs.snapshot().map(({ key, value }) => [key, value])'), entries);
        assert.ok(bytes < 10_000_000);
    });

    it('uploads 800 KB at 256 kbit/s in one attempt', async (context) => {
        const line = await startLine(context, cluster.urls[0], SLOW);
        const page = await (await startBrowser(context))(line.url);
        const title = noise('photo', 800_000);
        await select(page, 'photo');
        await page.evaluate((job) => jobs.update('photo', () => job), { title });
        await eventually(async () => (await admin.documents('jobs').get('photo')).value?.title === title, true);
        assert.ok(line.bytes.up < 1_000_000, `${line.bytes.up} bytes`);
    });

    it('uploads the documents of a day at 100 ms', async (context) => {
        const keys = Array.from({ length: PENDING }, (_, index) => `day/${index}`);
        const remote = admin.documents('jobs');
        await remote.putMany(keys.map((key) => [key, { title: key, hours: 1, note: noise(key, 200) }]));
        const line = await startLine(context, cluster.urls[0], { roundTripMs: 100 });
        const page = await (await startBrowser(context))(line.url);
        await select(page, 'day/');
        await until(page, '!store.status.isLoading');
        line.downloadMax = 0;
        await page.evaluate((all) => Promise.all(all.map((key) => jobs.edit(key, (job) => job.hours++))), keys);
        assert.equal(await page.evaluate('store.status.pending'), PENDING);
        line.downloadMax = Infinity;
        const startMs = performance.now();
        assert.deepEqual(await page.evaluate(() => store.flushed()), []);
        context.diagnostic(`${PENDING} documents in ${secondsSince(startMs)}`);
        assert.equal(await remote.count({ hours: 2 }, { prefix: 'day/' }), PENDING);
    });
});
