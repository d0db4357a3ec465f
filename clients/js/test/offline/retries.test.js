// Held changes that depend on each other, and on versions that the device did not have, against one node.

import assert from 'node:assert/strict';
import { after, before, describe, it } from 'node:test';
import { DEADLINE_MS, eventually } from '../cluster.js';
import { cluster, open, race, start } from './tab.js';

const OPEN = { selection: { where: { stage: 'open' } } };
const add = (hours) => (job) => (job.hours += hours);

/** An offline tab with a second document, `gone`, that the office has deleted. `batch` includes an edit of that. */
async function withDeleted(context, initial) {
    const tab = await open(context, initial);
    tab.gone = `${tab.name}/gone`;
    await tab.remote.put(tab.gone, { title: 'Valve', hours: 5 });
    await eventually(() => tab.jobs.peek(tab.gone).exists, true);
    tab.disconnect();
    await tab.remote.delete(tab.gone);
    tab.batch = (hours = 1) => tab.store.batch().edit(tab.jobs, tab.gone, add(hours));
    tab.hours = () => Promise.all([tab.gone, tab.key].map(async (key) => (await tab.remote.get(key)).value?.hours));
    return tab;
}

async function click(tab, button, index = 0) {
    await tab.flush();
    await (await tab.store.held()).at(index)[button]();
    return tab.flush();
}

describe('a retry', { timeout: 4 * DEADLINE_MS, concurrency: 4 }, () => {
    before(start);
    after(() => cluster.remove());

    it('restores a document only in the order of the edits', async (context) => {
        const tab = await withDeleted(context, { hours: 5 });
        await tab.jobs.edit(tab.gone, add(1));
        for (const hours of [2, 4]) await tab.batch(hours).edit(tab.jobs, tab.key, add(-hours)).commit();
        await assert.rejects(click(tab, 'retry', -1), /retry or dismiss that first/);
        for (const [index, hours] of [[0, [6, 5]], [-1, [10, 1]], [0, [12, -1]]]) {
            await click(tab, 'retry', index);
            assert.deepEqual(await tab.hours(), hours);
        }
    });

    it('is needed for a total that is assigned to a default, but not for an addition', async (context) => {
        const assignments = [
            (job) => (job.hours = 5),
            (job) => Object.assign(job, { ...job, hours: 5 }),
            (job) => (job.hours = Math.max(job.hours, 5)),
        ];
        for (const [change, held, hours] of [...assignments.map((one) => [one, 1, 5]), [add(2), 0, 7]]) {
            const tab = await open(context, undefined, OPEN);
            await tab.remote.put(tab.key, { title: 'Pump', stage: 'done', hours: 5 });
            await tab.edit(change, { default: { title: 'Pump', hours: 0 } });
            assert.deepEqual([(await tab.flush()).length, (await tab.read()).value.hours], [held, hours]);
        }
    });

    it('restores a document without a dismissed batch', async (context) => {
        const tab = await withDeleted(context, { hours: 5 });
        for (const hours of [1, 2]) await tab.batch(hours).edit(tab.jobs, tab.key, add(-hours)).commit();
        await click(tab, 'dismiss');
        assert.deepEqual([await click(tab, 'retry'), await tab.hours()], [[], [7, 3]]);
    });

    it('restores an element without a dismissed batch', async (context) => {
        const tab = await withDeleted(context, { parts: [{ id: 1, qty: 5 }] });
        const use = (qty) => (job) => (job.parts[0].qty += qty);
        for (const qty of [1, 2]) await tab.batch().edit(tab.jobs, tab.key, use(qty)).commit();
        await tab.remote.patch(tab.key, { parts: [] });
        await click(tab, 'dismiss');
        assert.deepEqual([await click(tab, 'retry'), (await tab.read()).value.parts], [[], [{ id: 1, qty: 7 }]]);
    });

    it('of an edit or a delete follows the batch that creates its document', async (context) => {
        for (const [later, hours] of [[(tab) => tab.edit(add(10)), 11], [(tab) => tab.jobs.delete(tab.key)]]) {
            const tab = await withDeleted(context);
            await tab.batch().update(tab.jobs, tab.key, () => ({ title: 'New', hours: 1 })).commit();
            await later(tab);
            await assert.rejects(click(tab, 'retry', -1), /retry or dismiss that first/);
            await click(tab, 'retry');
            assert.deepEqual([await click(tab, 'retry'), await tab.hours()], [[], [6, hours]]);
        }
    });

    it('keeps its place if it is held again, and creates no document of a dismissed batch', async (context) => {
        const tab = await withDeleted(context);
        await tab.batch().update(tab.jobs, tab.key, () => ({ title: 'New', hours: 1, id: 2n ** 70n + 1n })).commit();
        await tab.edit(add(10));
        assert.equal((await click(tab, 'retry')).length, 3);
        assert.equal((await click(tab, 'dismiss')).length, 1);
        await assert.rejects(click(tab, 'retry'), /creation of the edited object was not applied/);
    });

    it('applies the plain value that builds on a held batch', async (context) => {
        const tab = await withDeleted(context, { stock: 10 });
        await tab.batch().edit(tab.jobs, tab.key, (job) => job.stock--).commit();
        await tab.edit((job) => Object.assign(job, { stock: job.stock - 1, note: 'n' }));
        await assert.rejects(click(tab, 'retry', -1), /retry or dismiss that first/);
        assert.deepEqual((await tab.read()).value, { title: 'Pump', stock: 10, note: 'n' });
        await click(tab, 'retry');
        assert.deepEqual([await click(tab, 'retry'), (await tab.read()).value.stock], [[], 8]);
    });

    it('or an edit adds no sum when it puts back what a held batch has removed', async (context) => {
        for (const isHeld of [false, true]) {
            const tab = await withDeleted(context, { parts: [{ id: 1, qty: 5 }] });
            const former = tab.shown().value;
            await tab.batch().edit(tab.jobs, tab.key, (job) => (job.parts = [])).commit();
            await (isHeld ? tab.batch() : tab.store.batch()).update(tab.jobs, tab.key, () => former).commit();
            await click(tab, 'dismiss');
            if (isHeld) await click(tab, 'retry');
            assert.deepEqual([await tab.flush(), (await tab.read()).value], [[], former]);
        }
    });

    it('of a creation keeps the sums and elements that the device did not know', async (context) => {
        const theirs = { title: 'Pump', stage: 'done', hours: 8, tags: ['a', 'b'], parts: [{ id: 1, qty: 1 }] };
        for (const hours of [5, 8]) {
            const tab = await open(context, theirs, OPEN);
            await tab.jobs.update(tab.key, () => ({ title: 'Pump', stage: 'open', hours, tags: ['a'], parts: [] }));
            if (hours === 8) await click(tab, 'retry');
            else await assert.rejects(click(tab, 'retry'), /how much of 5 the sum "\/hours"/);
            assert.deepEqual((await tab.read()).value, { ...theirs, stage: hours === 8 ? 'open' : 'done' });
        }
    });

    it('overrules nothing while the schema is unknown', async (context) => {
        const { tab } = await race(context, { hours: 5 }, add(1), ({ remote, key }) => remote.delete(key));
        await tab.remote.put(tab.key, { title: 'Pump', hours: 20 });
        await eventually(() => tab.shown().exists, true);
        tab.disconnect();
        await tab.store.reset();
        await assert.rejects((await tab.store.held())[0].retry(), /does not know the sums/);
    });
});
