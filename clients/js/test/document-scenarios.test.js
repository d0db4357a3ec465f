// The scenarios of clients/document-scenarios.json, and random ones whose oracle is what their programs meant.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { after, before, describe, it } from 'node:test';
import * as fc from 'fast-check';
import { connect } from 'polyarch';
import { Cluster, DEADLINE_MS } from './cluster.js';

const shared = JSON.parse(readFileSync(`${process.env.POLYARCH_REPOSITORY}/clients/document-scenarios.json`, 'utf8'));
const DEFAULTS = { job: { name: '', stage: 'new', hours: 2 } };
const LINKS = [[1, 2], [1, 3], [2, 3]];
const forms = new Map();

function change(document, { set = {}, add = {}, decimal }) {
    for (const [path, value] of [...Object.entries(set), ...Object.entries(add)]) {
        const names = path.split('/').slice(1);
        const last = names.pop();
        const object = names.reduce((outer, name) => outer[name], document);
        const sum = () => (object[last] ?? 0) + value;
        if (path in set) object[last] = value;
        else object[last] = decimal ? sum().toFixed(2) : sum();
    }
    return document;
}

const STEPS = {
    async edit(shop, key, step, db) {
        const { way = 'edit' } = step;
        if (way === 'edit' || way === 'update') {
            return shop[way](key, (value) => change(value, step), { default: step.default ?? DEFAULTS[step.model] });
        }
        const document = await shop.get(key);
        change(document.value, step);
        return way === 'save' ? shop.save(document) : db.batch().save(shop, document).commit();
    },
    open: async (shop, key, { form = 0 }) => forms.set(key + form, (await shop.get(key)).dump()),
    submit(shop, key, step) {
        const document = shop.restore(forms.get(key + (step.form ?? 0)));
        return shop.save(document, change(document.value, step));
    },
    add: (shop, key, { add }) => shop.add(key, ...Object.entries(add)[0]),
    add_twice(shop, key, { add }, db) {
        const addition = [shop, key, ...Object.entries(add)[0]];
        return db.batch().addToField(...addition).addToField(...addition).commit();
    },
    set: (shop, key, { set }) => shop.set(key, ...Object.entries(set)[0]),
    patch: (shop, key, { value }) => shop.patch(key, value),
    resolve: (shop, key, { path }) => shop.resolve(key, { [path]: (all) => Math.max(...all.map((one) => one.value)) }),
};

const payment = fc.record({
    site: fc.constantFrom(1, 2, 3),
    amount: fc.integer({ min: -5000, max: 5000 }).chain((cents) => fc.constantFrom(cents, 100 * cents)),
    decimal: fc.boolean(),
    way: fc.constantFrom('edit', 'update', 'add', 'add_twice', 'save', 'batch', 'form'),
});

/** Three sites change a balance in every way. `cents` is what they meant. */
function account(payments, index) {
    const stored = [{ stock: 100.1 }, { stock: '7.50' }, { stock: null }, undefined][index % 4];
    let cents = [10010, 750, 0, 1000][index % 4];
    const rounds = [[{ do: 'edit', site: 3, default: { stock: 10 } }], [], []];
    for (const [form, { amount, way, ...rest }] of payments.entries()) {
        const round = !stored && ['save', 'batch', 'form'].includes(way) ? 1 : form % 2;
        const step = { ...rest, way, form, add: { '/stock': amount / 100 }, default: { stock: 10 } };
        cents += way === 'add_twice' ? 2 * amount : amount;
        if (way === 'form') {
            rounds[round].unshift({ ...step, do: 'open' });
            rounds[round].push({ ...step, do: 'submit' }, { ...step, do: 'submit' });
            rounds[round + 1].push({ ...step, do: 'submit', site: 1 + (form % 3) });
        } else {
            rounds[round].push({ ...step, do: way.startsWith('add') ? way : 'edit' });
        }
    }
    return { name: `account/${index}/`, stored, rounds, cents };
}

describe('documents at three sites', () => {
    const cluster = new Cluster();
    let sites = [];

    before(async () => {
        await cluster.start();
        for (const declaration of shared.declarations) await cluster.cli('merge', 'add', 'doc', declaration);
        sites = cluster.urls.map((url) => connect(url, { token: cluster.token, timeoutMs: DEADLINE_MS }));
        await converge();
    });

    after(async () => {
        await cluster.remove();
    });

    async function converge() {
        for (const site of sites) await site.withOptions({ writeConcern: 'all' }).counters('counter').add('n', 1);
    }

    /** Runs all scenarios together, and yields each with the read of each site. */
    async function* run(scenarios) {
        for (const { name, stored } of scenarios) if (stored) await sites[0].documents('doc').put(name, stored);
        await converge();
        for (let round = 0; scenarios.some(({ rounds }) => rounds[round]); round++) {
            for (const [one, other] of LINKS) await sites[one - 1].cutLink(other);
            for (const { name, rounds } of scenarios) {
                for (const step of rounds[round] ?? []) {
                    const db = sites[step.site - 1];
                    const call = STEPS[step.do](db.documents('doc'), name, step, db);
                    await (step.error ? assert.rejects(call, new RegExp(step.error), name) : call);
                }
            }
            for (const [one, other] of LINKS) await sites[one - 1].healLink(other);
            await converge();
        }
        for (const one of scenarios) for (const site of sites) yield [one, await site.documents('doc').get(one.name)];
    }

    it('gives each shared scenario its result', async () => {
        for await (const [{ name, result, conflicts = {} }, read] of run(shared.scenarios)) {
            const open = Object.entries(read.conflicts).map(([path, all]) => [path, all.map((one) => one.value)]);
            assert.deepEqual([name, JSON.parse(read.text), Object.fromEntries(open)], [name, result, conflicts]);
        }
    });

    it('gives each balance the value that its programs meant', async () => {
        const seed = Number(process.env.POLYARCH_SEED ?? 1);
        const accounts = await fc.sample(fc.array(payment, { minLength: 12, maxLength: 12 }), { seed, numRuns: 24 });
        for await (const [one, read] of run(accounts.map(account))) {
            assert.ok(Math.abs(100 * read.value.stock - one.cents) < 1e-6, JSON.stringify([read.value, one]));
            assert.deepEqual(read.conflicts, {});
        }
    });

    it('keeps the document of a view usable after a save without effect, and for several forms', async () => {
        const shop = sites[0].documents('doc');
        await shop.put('viewed', { stock: 10, tags: ['a'] });
        for await (const view of shop.live({ prefix: 'viewed' })) {
            const document = view.get('viewed');
            await shop.save(document, { stock: 10, tags: ['a', 'a'] });
            const dumps = [document.dump(), document.dump()];
            for (const read of [document, ...dumps.map((text) => shop.restore(text))]) {
                await shop.save(read, { stock: 9, tags: ['a'] });
            }
            break;
        }
        assert.equal((await shop.get('viewed')).value.stock, 7);
    });

    it('rejects an edit that returns its change, and an update without a function', async () => {
        const shop = sites[0].documents('doc');
        await shop.put('copied', { stock: 1 });
        await assert.rejects(shop.edit('copied', (value) => ({ ...value, stock: 2 })), /use `update`/);
        await assert.rejects(shop.update('copied', { stock: 2 }), /takes a function/);
    });
});
