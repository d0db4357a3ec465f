// The store of release 0.7.0, built from the repository's history, in a tab beside the present one.
/* global jobs, store */

import assert from 'node:assert/strict';
import { mkdtemp, rm, writeFile } from 'node:fs/promises';
import { it } from 'node:test';
import { eventually, run } from '../cluster.js';
import { startProxy } from '../proxy.js';
import { startBrowser } from './page.js';
import { admin, cluster, start } from './tab.js';

async function releasedLibrary(context) {
    const directory = await mkdtemp(`${process.cwd()}/released-`);
    context.after(() => rm(directory, { recursive: true }));
    const archive = `${directory}/source.tar`;
    await run('git', ['-C', process.env.POLYARCH_REPOSITORY, 'archive', '-o', archive, 'dfdbf0f:clients/js/src']);
    await run('tar', ['-xf', archive, '-C', directory]);
    await writeFile(`${directory}/package.json`, JSON.stringify({ imports: { '#runtime': './runtime-browser.ts' } }));
    return `export * from '${directory}/index.ts'; export * from '${directory}/offline/index.ts';`;
}

it('each edit of 0.7.0 is uploaded once, while its tab is open and waits for a response', async (context) => {
    context.after(() => cluster.remove());
    await start();
    const remote = admin.documents('jobs');
    const keys = ['flying', 'held', 'pending'];
    const hours = async () => [...(await remote.getMany(keys)).values()].map(({ value }) => value.hours);
    await remote.putMany(keys.map((key) => [key, { title: key, hours: 0 }]));
    let delay = Promise.resolve();
    const proxy = await startProxy(context, cluster.urls[0], ({ headers }) => headers['idempotency-key'] && delay);
    const visit = await startBrowser(context);
    const addHour = (page, key) => page.evaluate((one) => jobs.edit(one, (job) => job.hours++), key);

    const old = await visit(proxy, await releasedLibrary(context));
    await old.evaluate("void (jobs = store.documents('jobs'))");
    await eventually(() => old.evaluate('store.status.isLoading'), false);
    await old.evaluate(async () => {
        await jobs.edit('held', (job) => Object.assign(job, { hours: 7, due: '' }));
        await store.flushed();
    });
    let respond;
    delay = new Promise((resolve) => (respond = resolve));
    await addHour(old, 'flying');
    await eventually(hours, [1, 0, 0]);
    await addHour(old, 'flying');
    await addHour(old, 'pending');

    const page = await visit(cluster.urls[0]);
    respond();
    await old.bringToFront();
    await assert.rejects(addHour(old, 'pending'), /nothing was stored/);
    const flush = () => page.evaluate(async () => (await store.flushed()).map(({ path }) => path));
    assert.deepEqual([await flush(), await hours()], [['/hours', '/due'], [2, 0, 1]]);
    await page.evaluate("void (jobs = store.documents('jobs'))");
    await page.evaluate(async () => (await store.held())[0].retry());
    await addHour(page, 'pending');
    assert.deepEqual([await flush(), await hours()], [['/due'], [2, 7, 2]]);
    await eventually(() => page.evaluate('jobs.snapshot().map(({ value }) => value.hours)'), [2, 7, 2]);
    await page.evaluate('store.erase({ force: true })');
    await eventually(() => addHour(old, 'pending').catch(({ message }) => message.includes('is closed')), true);
});
