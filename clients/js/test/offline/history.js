// Seeded histories: two devices with two tabs each, and no locks, edit the same documents over a faulty network.
// A seed fixes the edits and the sequence of faults. The scheduling of real processes varies.

import assert from 'node:assert/strict';
import { createHash, randomUUID } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import { connect } from 'polyarch';
import { DEADLINE_MS, eventually, IDS } from '../cluster.js';
import { isWrite, jwtOf, valuesOf } from './fixture.js';
import { Workflows } from './workflows.js';

const STEPS = 40;
const USERS = ['ada', 'bob'];
const INITIAL = { title: 'Pump', hours: 0, score: 0, note: '', tags: [], steps: [], parts: [], ada: 0, bob: 0 };

/** Returns a function that returns whole numbers below its argument. */
function generator(seed) {
    let calls = 0;
    return (limit) => createHash('sha256').update(`${seed} ${calls++}`).digest().readUInt32BE() % limit;
}

/** Runs histories concurrently during one fault of the cluster. `library` has `connect` and `openStore`. */
export async function runHistories(library, cluster, seeds, counts = {}) {
    const count = (name) => (counts[name] = (counts[name] ?? 0) + 1);
    const admin = connect(cluster.urls, { token: cluster.token, timeoutMs: DEADLINE_MS, writeConcern: 'all' });
    const histories = seeds.map((seed) => new History(library, cluster.urls, admin, seed, count));
    const play = (steps) => all(histories.map((history) => history.play(steps)));
    try {
        await all(histories.map((history) => history.start()));
        if (cluster.urls.length === 1) await play(STEPS);
        else await playWithFaults(cluster, admin, seeds[0], count, play);
        await all(histories.map((history) => history.check()));
    } finally {
        await all(histories.flatMap(({ tabs }) => tabs.map((tab) => tab.crash())));
    }
}

/** Plays all steps: some before a cut, most during it, and the rest while a node may restart. */
async function playWithFaults(cluster, admin, seed, count, play) {
    const random = generator(`cluster ${seed}`);
    const id = IDS[random(3)];
    await play(STEPS / 4);
    // A changed rule resets all streams.
    await admin.addRule('jobs', '/unused', ['min', 'lww', 'longest'][seed % 3]);
    await cluster.setLinks(id, 'cut');
    count('cuts');
    await play(STEPS / 2);
    await cluster.setLinks(id, 'heal');
    const restart = async () => {
        await cluster.kill(id);
        await cluster.serve(id);
        await cluster.confirm();
        count('node kills');
    };
    await all([play(STEPS / 4), random(2) === 1 && restart()]);
}

/** Leaves nothing running if one promise fails. */
async function all(promises) {
    await Promise.allSettled(promises);
    await Promise.all(promises);
}

class Tab {
    hasStopped = false;

    constructor(history, user) {
        this.history = history;
        this.user = user;
    }

    async open() {
        const { library, urls, prefix, random } = this.history;
        const life = { hasCrashed: false };
        this.life = life;
        const first = random(urls.length);
        const db = library.connect([...urls.slice(first), ...urls.slice(0, first)], {
            token: () => jwtOf(this.user, undefined, this.history.workflows.claim),
            // A node that is behind must fail before the cut ends.
            timeoutMs: urls.length > 1 ? 1_500 : DEADLINE_MS,
            fetch: async (url, init) => {
                const response = life.hasCrashed ? undefined : await this.history.send(this.user, url, init);
                if (life.hasCrashed) throw new Error('crashed');
                return response;
            },
        });
        this.store = await library.openStore(db, { user: this.user, name: prefix });
        const { store } = this;
        store.subscribe(() => (this.hasStopped ||= store.status.waitingFor === 'reset'));
        this.jobs = this.store.documents('jobs', { prefix });
        this.selected = this.store.documents('jobs', { prefix, where: { isOpen: true } });
        this.history.workflows.select(this);
    }

    async crash() {
        if (this.life) this.life.hasCrashed = true;
        await this.store?.close();
    }
}

class History {
    tabs = [...USERS, ...USERS].map((user) => new Tab(this, user));
    #steps = 0;
    #isFaulty = false;
    #offline = new Set();
    #delayed = [];
    #expected = { cents: 0, score: 0, parts: {}, tags: new Set(), steps: { ada: [], bob: [] }, ada: 0, bob: 0 };
    /** The notes that no edit has knowingly replaced. */
    #notes = new Set();
    /** The members that were added to a document after its delete. */
    #orphans = [];

    constructor(library, urls, admin, seed, count) {
        Object.assign(this, { library, urls, admin, remote: admin.documents('jobs'), seed, count });
        this.random = generator(`edits ${seed}`);
        this.network = generator(`network ${seed}`);
        this.prefix = `${randomUUID()}/`;
        this.key = `${this.prefix}job`;
        this.deleted = `${this.prefix}deleted`;
        this.workflows = new Workflows(this, generator(`workflows ${seed}`));
    }

    async start() {
        await this.remote.putMany([[this.key, INITIAL], [this.deleted, { title: 'Valve' }]]);
        await this.workflows.create();
        for (const tab of this.tabs) await tab.open();
        await eventually(() => this.tabs.some(({ store }) => store.status.isLoading), false);
        // A draft hides the delete from Ada's device.
        this.#offline.add('ada');
        await this.#editDeleted(this.tabs[0], 'first');
        await this.remote.delete(this.deleted);
        await this.workflows.deleteChanged(this.tabs[0]);
        await this.workflows.transferToDeleted(this.tabs[0]);
        this.#offline.clear();
    }

    async send(user, url, init) {
        if (this.#offline.has(user)) throw new Error('offline');
        if (!this.#isFaulty) return fetch(url, init);
        await sleep(this.network(url.includes('/changes') ? 300 : 10));
        const detached = () => fetch(url, { ...init, signal: undefined }).then((reply) => reply.text(), () => {});
        const faults = ['lost responses', 'lost requests', 'delayed requests', 'duplicates', 'expired JWTs'];
        const fault = isWrite(init) && faults[this.network(12)];
        if (!fault) return fetch(url, init);
        this.count(fault);
        if (fault === 'delayed requests') this.#delayed.push(sleep(this.network(1_000)).then(detached));
        if (fault === 'lost responses' || fault === 'duplicates') await detached();
        if (fault === 'duplicates') return fetch(`${this.urls[this.network(this.urls.length)]}/v1/batch`, init);
        if (fault !== 'expired JWTs') throw new Error(fault);
        return fetch(url, { ...init, headers: { ...init.headers, Authorization: `Bearer ${jwtOf(user, -1)}` } });
    }

    async play(steps) {
        const { random } = this;
        this.#isFaulty = true;
        for (let left = steps; left > 0; left--) {
            const step = ++this.#steps;
            const tab = this.tabs[random(4)];
            const action = random(20);
            const { value, conflicts } = await tab.jobs.get(this.key);
            this.expect(conflicts[`/${tab.user}`], undefined, 'a device does not conflict with itself');
            this.expect(value[tab.user], this.#expected[tab.user], 'a page shows its own edits');
            this.expect(tab.hasStopped, false, 'no store stops');
            if (action < 2) {
                await tab.crash();
                await tab.open();
                this.count('tab crashes');
            } else if (action === 2) {
                this.#offline.add(tab.user);
            } else if (action < 6) {
                this.#offline.clear();
            } else if (action === 6) {
                await this.#editDeleted(tab, `m${step}`);
            } else if (action < 10) {
                await this.#writeNote(tab, `${tab.user} ${step}`);
            } else {
                await this.#edit(tab, step);
            }
            await this.workflows.play(tab, step);
            await sleep(random(12) === 0 ? 500 : random(30));
        }
    }

    async #edit({ jobs, user }, step) {
        const expected = this.#expected;
        const [cents, id, score, choice] = [500, 3, 100, 3].map(this.random);
        const name = `${user}${step}`;
        const removed = choice === 0 && [...expected.tags].find((tag) => tag.startsWith(user));
        await jobs.edit(this.key, (job) => {
            job[user] = step;
            job.hours = Math.round(job.hours * 100 + cents) / 100;
            job.score = Math.max(job.score, score);
            job.tags = [...job.tags.filter((tag) => tag !== removed), name];
            if (!job.parts.some((part) => part.id === id)) job.parts.push({ id, qty: 0 });
            job.parts.find((part) => part.id === id).qty++;
            job.steps.splice(choice === 1 ? 0 : job.steps.length, 0, { id: name });
            if (user === 'ada') job.isOpen = choice > 0;
        });
        expected[user] = step;
        expected.cents += cents;
        expected.score = Math.max(expected.score, score);
        expected.tags.add(name).delete(removed);
        expected.parts[id] = (expected.parts[id] ?? 0) + 1;
        expected.steps[user].splice(choice === 1 ? 0 : Infinity, 0, name);
        this.count('edits');
    }

    async #writeNote({ jobs }, note) {
        const shown = valuesOf(jobs.peek(this.key), 'note');
        if (shown.length > 1) await jobs.resolve(this.key, { '/note': () => note });
        else await jobs.edit(this.key, (job) => (job.note = note));
        for (const replaced of shown) this.#notes.delete(replaced);
        this.#notes.add(note);
        this.count(shown.length > 1 ? 'resolutions' : 'edits');
    }

    async #editDeleted({ jobs }, name) {
        // Once the page shows the delete, the edit throws.
        const error = await jobs.edit(this.deleted, (job) => (job[name] = true)).catch((thrown) => thrown);
        if (error) return assert.match(error.message, /required field/);
        this.#orphans.push(name);
    }

    /** Ends the faults, waits until all nodes have all uploads, and returns the held changes. */
    async settle() {
        this.#isFaulty = false;
        this.#offline.clear();
        await Promise.all(this.#delayed);
        const states = () => this.tabs.map(({ store }) => store.status);
        await eventually(() => states().filter((one) => one.pending > 0 && one.waitingFor !== 'reset'), []);
        this.expect(this.tabs.some((tab) => tab.hasStopped), false, 'no store stops');
        const held = (await Promise.all(this.tabs.slice(0, 2).map(({ store }) => store.flushed()))).flat();
        for (const { reason } of held) this.count(`held as ${reason}`);
        // A write that all members have applied implies all earlier writes of its node.
        for (const url of this.urls) {
            await connect(url, { writeConcern: 'all', timeoutMs: DEADLINE_MS }).counters('counter').add('barrier', 1);
        }
        return held;
    }

    async check() {
        const held = await this.workflows.check();
        const read = await this.remote.get(this.key);
        const { value, conflicts } = read;
        const expected = this.#expected;
        this.expect(value.hours, expected.cents / 100, 'a sum is exact');
        this.expect(Object.fromEntries(value.parts.map(({ id, qty }) => [id, qty])), expected.parts, 'quantities');
        this.expect([value.score, new Set(value.tags)], [expected.score, expected.tags], 'a rule and a set');
        for (const user of USERS) {
            this.expect(valuesOf(read, user), [expected[user]], 'a device does not conflict with itself');
            const steps = value.steps.map(({ id }) => id).filter((id) => id.startsWith(user));
            this.expect(steps, expected.steps[user], 'the order of a list');
        }
        const kept = valuesOf(read, 'note');
        this.expect([...this.#notes].filter((note) => !kept.includes(note)), [], 'an unseen value survives');
        this.expect(held.filter(({ key }) => key !== this.deleted), [], 'nothing else is held');
        const isLost = (name) => !held.some(({ after }) => after[name]);
        this.expect(this.#orphans.filter(isLost), [], 'the edit of a deleted document is held');
        const shown = (handle) => handle.snapshot().map((one) => [one.value, one.conflicts]);
        for (const { jobs, selected } of this.tabs) {
            const views = () => [shown(jobs), shown(selected)];
            const wanted = [[[value, conflicts]], value.isOpen ? [[value, conflicts]] : []];
            await eventually(views, wanted).catch(() => this.expect(views(), wanted, 'a page catches up'));
        }
        this.count('histories');
    }

    expect(actual, expected, promise) {
        try {
            assert.deepEqual(actual, expected);
        } catch (cause) {
            throw new Error(`seed ${this.seed} breaks the promise: ${promise}\n${cause.message}`, { cause });
        }
    }
}
