// The part of a history that pages are made of: Undo and Save buttons, orders, deletes and Retry buttons. The oracle
// records what each user meant by a click, and knows nothing of drafts.

import { eventually } from '../cluster.js';

const USERS = ['ada', 'bob'];
const DELETES_MAX = 4;
/** Each subset has another total. */
const TRANSFERS = [1, 2, 4, 8, 16];

export class Workflows {
    /** The claim `team` of new tokens. Until the users join the team, their orders are held. */
    claim;
    #hours = { ada: 5, bob: 5, shared: 0 };
    #tags = [];
    /** By user, the own ticket before it was closed, and the read of an open form. */
    #closed = {};
    #forms = {};
    #phones = {};
    #orders = [];
    #dismissedOrders = new Set();
    #transfers = new Set(TRANSFERS);
    #clicks = 0;
    #deletes = 0;

    constructor(history, random) {
        this.history = history;
        this.random = random;
        this.prefix = `w${history.prefix}`;
    }

    create() {
        const tickets = USERS.map((user) => [user, { hours: 5, isOpen: true }]);
        const old = Array.from({ length: DELETES_MAX }, (_, index) => [`old${index}`, { hours: 0 }]);
        const accounts = ['source', 'target'].map((name) => [name, { hours: 100 }]);
        const all = [...tickets, ...old, ...accounts, ['shared', { hours: 0, tags: [] }], ['stock', { hours: 0 }]];
        return this.history.remote.putMany(all.map(([title, job]) => [this.prefix + title, { title, ...job }]));
    }

    select(tab) {
        const { prefix } = this;
        tab.all = tab.store.documents('jobs', { prefix });
        tab.tickets = tab.store.documents('jobs', { prefix, where: { isOpen: true } });
        tab.orders = tab.store.documents('orders', { prefix });
    }

    async play(tab, step) {
        const action = this.random(12);
        const colleague = this.history.tabs.find(({ user }) => user !== tab.user);
        if (step === 30 && this.history.seed % 2 === 0) this.#join();
        if (action < 3) await this.#closeOrUndo(tab);
        else if (action < 4) await this.#addHour(tab, colleague.user);
        else if (action < 5) await this.#addHour(tab, 'shared');
        else if (action < 8) await this.#openOrSave(tab, step);
        else if (action < 10) await this.#order(tab, step);
        else if (action < 11) await this.#clickAnyBatch(tab);
        else if (this.#deletes < DELETES_MAX) await this.deleteChanged(tab, colleague.all);
    }

    /** A user books hours and deletes the job, while another writer books hours too. */
    async deleteChanged({ all }, other = this.history.remote) {
        const key = `${this.prefix}old${this.#deletes++}`;
        const book = (handle, hours) => handle.edit(key, (job) => (job.hours += hours));
        await Promise.all([all.get(key), other.get(key)]);
        await Promise.all([book(other, 2), book(all, 3), all.delete(key)]);
    }

    /** An offline user moves hours to a job in several batches, and the office deletes that job. */
    async transferToDeleted({ store, all }) {
        for (const hours of TRANSFERS) {
            await store
                .batch()
                .edit(all, `${this.prefix}source`, (job) => (job.hours -= hours))
                .edit(all, `${this.prefix}target`, (job) => (job.hours += hours))
                .commit();
        }
        await this.history.remote.delete(`${this.prefix}target`);
    }

    /** Checks the outcome before and after the last retries, and returns the other held changes. */
    async check() {
        const { history, prefix } = this;
        const held = await history.settle();
        const isHeld = (key) => held.some((change) => change.key === key);
        await this.#checkOrders(this.#orders.filter((key) => !isHeld(key)));
        const survivors = [];
        for (let index = 0; index < this.#deletes; index++) {
            const { key, value } = await history.remote.get(`${prefix}old${index}`);
            if (index > 0 && !value) continue;
            history.expect([value?.hours, isHeld(key)], [5, true], 'a held delete keeps the edits before it');
            for (const { all } of history.tabs) await eventually(() => all.peek(key).value, value);
            survivors.push(key);
        }
        this.#join();
        for (const tab of [...history.tabs, ...history.tabs]) await this.#clickAnyBatch(tab);
        await history.settle();
        const isWanted = ({ batch, key }) => batch !== undefined || survivors.includes(key);
        await Promise.all(history.tabs.map((tab) => this.#retry(tab, isWanted)));
        const left = await history.settle();
        await this.#checkOrders(this.#orders);
        await this.#checkTransfers();
        history.expect([...(await history.remote.getMany(survivors)).keys()], [], 'a retried delete is applied');
        for (const user of USERS) {
            const meant = { title: user, hours: this.#hours[user], isOpen: !this.#closed[user] };
            history.expect((await history.remote.get(prefix + user)).value, meant, 'an undo reverts only the click');
        }
        const { value, conflicts } = await history.remote.get(`${prefix}shared`);
        const meant = { title: 'shared', hours: this.#hours.shared, tags: this.#tags.sort(), ...this.#phones };
        history.expect([value, conflicts], [meant, {}], 'a form saves only its changes');
        return left.filter(({ key, reason }) => !(key.startsWith(`${prefix}old`) && reason === 'deleted'));
    }

    #join() {
        this.claim = this.prefix.slice(0, -1);
    }

    async #addHour({ all }, name) {
        await all.edit(this.prefix + name, (job) => job.hours++);
        this.#hours[name]++;
    }

    async #closeOrUndo({ tickets, user }) {
        const key = this.prefix + user;
        const former = this.#closed[user];
        const { exists } = await tickets.get(key);
        this.history.expect(exists || former !== undefined, true, 'a reopened ticket is in the selection');
        this.#closed[user] = undefined;
        if (former) {
            this.history.count(exists ? 'undos' : 'undos outside the selection');
            return tickets.update(key, () => former);
        }
        await tickets.update(key, (ticket) => {
            this.#closed[user] = ticket;
            return { ...ticket, isOpen: false };
        });
    }

    async #openOrSave({ all, user }, step) {
        const read = this.#forms[user];
        this.#forms[user] = read ? undefined : await all.get(`${this.prefix}shared`);
        if (!read) return;
        const { hours, tags } = read.value;
        await all.save(read, { ...read.value, hours: hours + step, tags: [...tags, `t${step}`], [user]: step });
        this.#hours.shared += step;
        this.#tags.push(`t${step}`);
        this.#phones[user] = step;
        this.history.count('forms');
    }

    async #order({ store, all, orders }, step) {
        const key = `${this.prefix}order${step}`;
        await store
            .batch()
            .update(orders, key, () => ({ step }))
            .update(all, key, () => ({ title: 'line', hours: 1 }))
            .edit(all, `${this.prefix}stock`, (stock) => stock.hours--)
            .commit();
        this.#orders.push(key);
        this.history.count('batches');
    }

    async #retry({ store }, isWanted) {
        const wanted = (await store.held()).filter(isWanted);
        await Promise.all(wanted.map((change) => change.retry()));
        if (wanted.length > 0) this.history.count('retries');
    }

    async #clickAnyBatch({ store }) {
        const namesBatch = ({ keyspace, key }) => keyspace === 'orders' || key.endsWith('source');
        const held = (await store.held()).filter(namesBatch);
        const change = held[this.random(held.length || 1)];
        if (!change) return;
        if (this.#clicks++ % 3 === 0) {
            if (change.keyspace === 'orders') this.#dismissedOrders.add(change.key);
            else this.#transfers.delete(change.before.hours - change.after.hours);
            this.history.count('dismissals');
            return change.dismiss();
        }
        const refusal = await change.retry().catch((error) => error);
        if (refusal && !/dismiss that first|wait for their upload/.test(refusal.message)) throw refusal;
        this.history.count(refusal ? 'refused retries' : 'retries in any order');
    }

    async #checkTransfers() {
        const moved = [...this.#transfers].reduce((total, hours) => total + hours, 0);
        const hoursOf = async (name) => (await this.history.remote.get(this.prefix + name)).value?.hours;
        const meant = [100 - moved, moved > 0 ? 100 + moved : undefined];
        this.history.expect([await hoursOf('source'), await hoursOf('target')], meant, 'only retried batches count');
    }

    async #checkOrders(unheld) {
        const applied = unheld.filter((key) => !this.#dismissedOrders.has(key));
        const { admin, remote } = this.history;
        const orders = await admin.documents('orders').getMany(this.#orders);
        const lines = [...(await remote.getMany(this.#orders))].map(([key, { value }]) => [key, value.hours]);
        const { value: stock } = await remote.get(`${this.prefix}stock`);
        const meant = [applied, applied.map((key) => [key, 1]), 0];
        this.history.expect([[...orders.keys()], lines, stock.hours + applied.length], meant, 'a batch is atomic');
    }
}
