// Uploads, each of which takes effect once.
//
// The device's mark is one key. Write number N requires the previous mark and sets it to `N ID`, in one batch with the
// documents. A write without a successful response is never repeated. Instead, a fence with the same condition and
// deciding member sets `N void`. Only one of the two can succeed, and the mark shows which, however much later.

import { v4 as uuid } from 'uuid';
import { ConditionFailedError, UnavailableError } from '../errors.js';
import { sleep } from '../nodes.js';
import type { BatchInput, EditInput } from '../wire.js';
import { hasCode } from '../writes.js';
import type { Database, Transaction } from './database.js';
import { causeOfRejection, complete, hold } from './outcomes.js';
import { type Plan, plan } from './plan.js';
import { isPermanent, StoreError } from './problems.js';
import { type Entry, nextEntries, pendingOf, planEntries, UPLOAD_BYTES_MAX } from './queue.js';
import { type Draft, idOf, type Pending, type Place, readOf, sessionOf, type State } from './records.js';
import { allFinished, type Remote, type Requests } from './remote.js';

/** How often a write is planned again because the document has changed since its read. */
const REJECTIONS_MAX = 8;
const TYPING_PAUSE_MS = 1_000;
const POSTPONEMENTS_MAX = 10;
const ENTRIES_MAX = 200;
const LIMIT_GROWTH = 1.25;

interface Rejection {
    error: Error;
    entries: Entry[];
    usesOrigin: boolean;
}

export class Outbox {
    #areMarksChecked = false;
    /** The entries of the next upload. Halving it finds a rejected entry, and a size that the line can carry. */
    #limit = ENTRIES_MAX;
    /** By document, how often an upload has waited for a pause in vain. */
    readonly #postponements = new Map<string, number>();
    /** The documents that let all others go first. */
    readonly #deferred = new Set<string>();
    /** The keyspaces that have disappeared. Their edits wait while others are uploaded. */
    readonly #missing = new Map<string, Error>();
    /** The position of the last edit before the token was renewed. */
    #renewed = 0;

    constructor(
        private readonly database: Database,
        private readonly remote: Remote,
        private readonly user: string,
        private readonly marks: string,
    ) {}

    /** Takes the next step, and returns its kind. Several tabs can do this concurrently. */
    async advance(): Promise<'recovery' | 'upload' | 'none'> {
        const waits = (draft: Draft) => this.#deferred.has(idOf(draft)) || this.#missing.has(draft.keyspace);
        const { state, entries } = await this.database.read(async (tx) => {
            return { state: tx.state, entries: tx.state.flight ? [] : await nextEntries(tx, this.#limit, waits) };
        });
        try {
            if (!this.#areMarksChecked) {
                await this.remote.atAnyNode(state.token, (node) => node.checkMarks(this.marks, this.user));
                this.#areMarksChecked = true;
            }
            if (state.flight) {
                await this.#recover(state);
                return 'recovery';
            }
            if (entries.length === 0) return this.#endRound();
            await this.#upload(state, entries);
            return this.#missing.size === 0 ? 'upload' : 'recovery';
        } catch (error) {
            if (isPermanent(error)) this.#areMarksChecked = false;
            throw error;
        }
    }

    /** Returns to the entries that were passed over. */
    #endRound(): 'recovery' | 'none' {
        if (this.#deferred.size > 0) {
            this.#deferred.clear();
            return 'recovery';
        }
        const [cause] = this.#missing.values();
        this.#missing.clear();
        this.#limit = ENTRIES_MAX;
        if (!cause) return 'none';
        const remedy = 'restore the name of the keyspace, or call `reset()` of the store to hold its edits';
        throw new StoreError('setup', `edits stay on this device; ${remedy}. Cause: ${cause.message}`, { cause });
    }

    async #upload(state: State, candidates: Entry[]): Promise<void> {
        let prepared;
        try {
            prepared = await this.remote.atAnyNode(state.token, (node) => this.#prepare(state, node, candidates));
        } catch (error) {
            if (!isPermanent(error)) throw error;
            if (candidates.flat().some(({ draft }) => this.#missing.has(draft.keyspace))) return;
            const rejection = { error, entries: candidates, usesOrigin: false };
            await this.#commit(state, state.token, (tx) => this.#reject(tx, rejection));
            return;
        }
        const { node, member, count, plans } = prepared;
        const entries = candidates.slice(0, count);
        const uploads = plans.map(({ upload }) => upload);
        if (plans.every(({ edits }) => edits.length === 0)) {
            await this.#commit(state, node.token, (tx) => complete(tx, uploads));
            return;
        }
        if (await this.#isPostponed(pendingOf(entries).filter((_, index) => plans[index].usesOrigin))) return;
        const flying = await this.#commit(state, node.token, async (tx) => {
            tx.state.flight = { uploads, member, mark: nextMark(state, uuid()) };
        });
        if (flying) await this.#send(flying, node, entries, plans);
    }

    async #prepare({ schemas }: State, node: Requests, entries: Entry[]) {
        const pending = pendingOf(entries);
        const describe = async (name: string) => {
            try {
                const [, declarations] = await allFinished([node.checkKeyspace(name, 'doc'), node.declarations(name)]);
                return [name, declarations] as const;
            } catch (error) {
                if (hasCode(error, ['unknown-keyspace']) && schemas.has(name)) this.#missing.set(name, error);
                throw error;
            }
        };
        const names = [...new Set(pending.map(({ keyspace }) => keyspace))];
        const described = allFinished([allFinished(names.map(describe)), node.login()]);
        const read = node.read(pending);
        await Promise.allSettled([described, read]);
        const [keyspaces, login] = await described;
        const items = await read.catch((error) => {
            this.#halve(entries);
            throw error;
        });
        const declarations = new Map(keyspaces);
        const reads = new Map(pending.map((one, index) => [idOf(one), readOf(items[index])]));
        const planOne = (one: Pending) => plan(one, reads.get(idOf(one))!, declarations.get(one.keyspace)!);
        return { node, member: login.server_id, ...planEntries(entries, planOne) };
    }

    /** Each contested write adds a value to the conflict, so a further one waits for a pause in the typing. */
    async #isPostponed(contested: Draft[]): Promise<boolean> {
        const repeated = contested.filter(({ forms }) => forms !== undefined);
        if (repeated.length === 0) return false;
        await sleep(TYPING_PAUSE_MS);
        for (const draft of repeated) {
            const id = idOf(draft);
            const postponements = this.#postponements.get(id) ?? 0;
            const stored = await this.database.read((tx) => tx.draft(draft));
            if (stored?.value === draft.steps.at(-1)!.value || postponements >= POSTPONEMENTS_MAX) continue;
            this.#postponements.set(id, postponements + 1);
            this.#deferred.add(id);
        }
        if (repeated.some((draft) => this.#deferred.has(idOf(draft)))) return true;
        for (const draft of repeated) this.#postponements.delete(idOf(draft));
        return false;
    }

    async #send(state: State, node: Requests, entries: Entry[], plans: Plan[]): Promise<void> {
        const { mark, member } = state.flight!;
        const edits = plans.flatMap((one) => one.edits);
        try {
            await node.write(this.#batch(state, mark, edits), member, true);
        } catch (error) {
            const usesOrigin = plans.some((one) => one.usesOrigin);
            // The rejection can belong to the browser's second copy of a request whose first copy took effect.
            if (isPermanent(error)) return this.#recover(state, { error, entries, usesOrigin });
            this.#halve(entries);
            // An entry that the line cannot carry must not block the small ones.
            const isLarge = entries.length === 1 && JSON.stringify(edits).length > UPLOAD_BYTES_MAX;
            if (isLarge) for (const { draft } of entries[0]) this.#deferred.add(idOf(draft));
            throw error;
        }
        this.#limit = Math.min(Math.ceil(this.#limit * LIMIT_GROWTH), ENTRIES_MAX);
        await this.#commit(state, node.token, (tx) => this.#land(tx, mark));
    }

    #halve(entries: Entry[]): void {
        if (entries.length > 1) this.#limit = Math.ceil(entries.length / 2);
    }

    /** Ends the flight with the outcome that the mark shows. */
    async #land(tx: Transaction, mark: string | undefined, rejection?: Rejection): Promise<void> {
        const flight = tx.state.flight!;
        if (mark === flight.mark) {
            await complete(tx, flight.uploads);
        } else if (mark !== nextMark(tx.state, 'void')) {
            const cause = 'the mark of this device was deleted, or changed by a copy of the browser profile';
            throw new StoreError('reset', `${cause}, so uploads have stopped; call \`reset()\` of the store`);
        } else if (rejection) {
            await this.#reject(tx, rejection);
        }
        tx.state.mark = mark;
        tx.state.flight = undefined;
    }

    /** Holds and reverts a single entry, unless another attempt can succeed. */
    async #reject(tx: Transaction, { error, entries, usesOrigin }: Rejection): Promise<void> {
        const isTokenOlder = entries[0][0].step.latest > this.#renewed;
        if (hasCode(error, ['forbidden']) && isTokenOlder && this.remote.renewToken()) {
            this.#renewed = tx.state.position;
            return;
        }
        if (entries.length > 1) return this.#halve(entries);
        const [entry] = entries;
        const drafts = await Promise.all(entry.map(async ({ draft }) => (await tx.draft(draft))!));
        const isOutdated = error instanceof ConditionFailedError && drafts[0].rejections < REJECTIONS_MAX;
        const cause = causeOfRejection(error);
        // A guard ignores the context, so an attempt without the origin's would only hide the cause.
        if ((usesOrigin && cause.guard === undefined) || isOutdated) {
            for (const draft of drafts) await tx.putDraft({ ...draft, rejections: draft.rejections + 1 });
        } else if (drafts[0].steps[0].value === entry[0].step.value) {
            // Otherwise, a later edit can have corrected the value.
            await hold(tx, entry, cause);
        }
    }

    /** Determines the outcome of the flight. */
    #recover(state: State, rejection?: Rejection): Promise<void> {
        const { member } = state.flight!;
        const voided = nextMark(state, 'void');
        return this.remote.atAnyNode(state.token, async (node) => {
            const readMark = async () => (await node.read([this.#markOf(state)]))[0].siblings?.[0]?.value;
            let mark = await readMark();
            let isOwnFence = false;
            if (mark === state.mark) {
                try {
                    await node.write(this.#batch(state, voided, []), member, false);
                    isOwnFence = true;
                } catch (error) {
                    if (!(error instanceof ConditionFailedError)) throw error;
                }
                mark = isOwnFence ? voided : await readMark();
            }
            if (mark === state.mark) {
                throw new UnavailableError('undecided', `the outcome of a write has not arrived from member ${member}`);
            }
            // The fence of another tab can be the cause of a rejection.
            await this.#commit(state, node.token, (tx) => this.#land(tx, mark, isOwnFence ? rejection : undefined));
        });
    }

    /** Stores a step and returns the new state, unless another tab has taken a step since `before`. */
    #commit(before: State, token: string, body: (tx: Transaction) => Promise<void>): Promise<State | undefined> {
        return this.database.write(async (tx) => {
            const { state } = tx;
            if (state.step !== before.step) return undefined;
            state.step = uuid();
            // A response's token implies that of its request, and is shorter than the union of both.
            state.token = state.token === before.token ? token : sessionOf(state.token, token).token;
            await body(tx);
            return state;
        });
    }

    #batch(state: State, value: string, edits: EditInput[]): BatchInput {
        const place = this.#markOf(state);
        const condition = state.mark === undefined ? { absent: true } : { value: state.mark };
        return { conditions: [{ ...place, ...condition }], edits: [{ ...place, value }, ...edits] };
    }

    #markOf({ device }: State): Place {
        return { keyspace: this.marks, key: `${this.user}/${device}` };
    }
}

function nextMark({ mark = '0' }: State, outcome: string): string {
    return `${parseInt(mark) + 1} ${outcome}`;
}
