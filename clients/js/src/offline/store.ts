// The offline store of one user in one tab.

import { segment, toBytes } from '../bytes.js';
import { Client } from '../client.js';
import { conditionsOf } from '../conditions.js';
import { isEqual } from '../difference.js';
import { NoEffectError } from '../errors.js';
import { type Json, type JsonObject, parse, stringify } from '../json.js';
import { checkLimit, checkOptions, OPTIONS } from '../options.js';
import type { Session } from '../session.js';
import type { Transport } from '../transport.js';
import { LocalBatch } from './batch.js';
import { Connections } from './connections.js';
import { Copy, type Host } from './copy.js';
import { closedError, Database, type Transaction } from './database.js';
import type { LocalDocuments, Selection } from './documents.js';
import { Edits } from './edits.js';
import { byAge, dismiss, retry } from './held.js';
import { Listeners } from './listeners.js';
import { Outbox } from './outbox.js';
import { reset } from './outcomes.js';
import { problemOf, StoreError, type WaitingFor } from './problems.js';
import type { Scope, State } from './records.js';
import { Remote } from './remote.js';
import { Tabs } from './tabs.js';
import { FORMAT_VERSION } from './upgrade.js';

const UPLOAD = 'upload';
/** A tab can crash between a transaction and its announcement. */
const POLL_INTERVAL_MS = 5_000;
const STORE_OPTIONS = { known: [...OPTIONS.store.known, 'streamsMax'] };

export interface StoreOptions {
    /** The `sub` of the JWT, or the name of the user. Each user has a separate database. */
    user: string;
    /** An `lww` keyspace in which the user may write the keys below `USER/`. Default: `marks`. */
    marks?: string;
    /** Separates the stores of one user and origin. Give each cluster or placement its own name. */
    name?: string;
    /** The selections that keep a connection; further ones poll. Raise it only with HTTP/2. Default: 4. */
    streamsMax?: number;
}

export interface Status {
    /** The number of documents with edits that no node has acknowledged. */
    readonly pending: number;
    readonly held: number;
    /** Whether a handle is still reading its copy, or has never downloaded it. */
    readonly isLoading: boolean;
    /**
     * When the oldest copy of the open handles was last complete and current, as `Date.now()` of the device.
     *
     * With a connection, it advances at least every 10 s.
     */
    readonly syncedAt?: number;
    /** Why an upload or a download is waiting. It is the code of `error`. */
    readonly waitingFor?: WaitingFor;
    /** The failure, with its `cause`. */
    readonly error?: StoreError;
}

/** A change that the store could not apply. It stays on the device until it is retried or dismissed. */
export interface HeldChange {
    readonly id: number;
    readonly keyspace: string;
    readonly key: string;
    /** A JSON Pointer, which is empty for the whole document. */
    readonly path: string;
    readonly before: Json | undefined;
    readonly after: Json | undefined;
    /**
     * Why the change is held.
     *
     * - `deleted`: the edited document or list element was deleted, or has expired.
     * - `contested`: the change deletes what another writer has changed. The device's earlier edits are still applied.
     *   Or both writers have created the same key or element, with different values in a field.
     * - `rejected`: a new type, a new required field, a guard or a missing grant forbids the write. Or the change
     *   builds on a held batch, as a further value of the same plain field does. Or it meets a conflict of a sum, or
     *   one under the rule `review`, which needs the online client's `resolve`.
     * - `unknown`: the write was under way at a `reset`, and may have been applied.
     */
    readonly reason: 'deleted' | 'contested' | 'rejected' | 'unknown';
    readonly message: string;
    /** The guard that has rejected the upload with this change. */
    readonly guard?: string;
    /** What that guard protects. It can belong to another change of the same document or batch. */
    readonly guarded?: { readonly keyspace: string; readonly key: string; readonly path: string };
    /** Equal for the changes of one batch, which are retried or dismissed together. */
    readonly batch?: number;
    /**
     * Makes the change pending again. If it was `deleted` or `contested`, it overrules the device's version.
     *
     * If the result would be a guess, it throws `NoEffectError`, and the change stays held:
     *
     * - An earlier change of the same field, or of the object to restore, is held. Retry or dismiss that change first.
     *   Additions to an existing sum need no order.
     * - Edits that follow a held change of the document are still pending. Wait for `flushed`.
     * - The device does not have the document around the field, or the schema, as after `reset`. Download a selection
     *   with the document.
     * - The creation of the edited object was dismissed. Or a creation has met an existing document with another total
     *   in a sum. Make a new edit from `after`, and dismiss the change.
     *
     * It also throws for an `unknown` change of a sum. Check the document, edit it, and dismiss the change.
     */
    retry(): Promise<void>;
    dismiss(): Promise<void>;
}

/** The copy of a selection on the device. */
export interface StoredCopy {
    readonly keyspace: string;
    readonly prefix: string;
    /** The conditions, as in the HTTP API. */
    readonly where: readonly Json[];
    /** As in `Status`. */
    readonly syncedAt?: number;
    /** Whether this tab has a handle for it. */
    readonly isOpen: boolean;
    /** Removes the copy, but no pending edits. An open handle downloads it again. */
    erase(): Promise<void>;
}

/** Opens the user's database on this device, and starts to upload its edits. It needs no node. */
export async function openStore(db: Client, options: StoreOptions): Promise<Store> {
    if (!(db instanceof Client)) throw new TypeError('the first argument of `openStore` is the result of `connect`');
    const { user, marks = 'marks', name = '', streamsMax = 4 } = checkOptions({ ...options }, STORE_OPTIONS);
    if (typeof user !== 'string' || user === '') throw new TypeError('`user` must be the name or `sub` of the login');
    checkKeyspaceName(marks);
    const transport = Client.transportOf(db);
    if ((transport.options.writeConcern ?? 1) !== 1) {
        throw new TypeError('the offline store has no write concern; pass `db.withOptions({ writeConcern: 1 })`');
    }
    if (typeof indexedDB === 'undefined') throw new StoreError('storage', 'the offline store needs IndexedDB');
    const store = new Store(transport, user, name, checkLimit(streamsMax, 'streamsMax'));
    await store.start(user, marks);
    return store;
}

export class Store {
    readonly #name: string;
    readonly #database: Database;
    readonly #remote: Remote;
    readonly #tabs: Tabs;
    readonly #clientSession: Session;
    readonly #host: Host;
    readonly #copies = new Set<Copy>();
    readonly #closing = new AbortController();
    readonly #listeners = new Listeners();
    readonly #refreshed = new Listeners();
    #loaded: { state?: State; queued: number; held: readonly HeldChange[] } = { queued: 0, held: [] };
    #status: Status = { pending: 0, held: 0, isLoading: false };
    #storageFailure?: StoreError;
    #eviction?: StoreError;
    #lastRefresh: Promise<void> = Promise.resolve();
    #nextRefresh?: Promise<void>;

    /** @internal */
    constructor(transport: Transport, user: string, name: string, streamsMax: number) {
        const placement = transport.connection.headers['Polyarch-Placement'] ?? '';
        const fullName = `polyarch ${stringify([name, placement, user])}`;
        this.#name = fullName;
        this.#database = new Database(fullName, () => this.#tabs.announce('changed'));
        this.#remote = new Remote(transport, user);
        this.#clientSession = transport.session;
        const listener = {
            changed: () => void this.#refresh(),
            erased: () => void this.close(),
            reported: () => this.#publish(),
        };
        // A tab of an earlier format can no longer work, but keeps its locks.
        this.#tabs = new Tabs(`${fullName} ${FORMAT_VERSION}`, listener, (error) => this.#remote.diagnose(error));
        const refresh = () => this.#refresh();
        this.#host = {
            database: this.#database,
            remote: this.#remote,
            tabs: this.#tabs,
            edits: new Edits(this.#database, { refresh, publish: () => this.#publish() }),
            connections: new Connections(fullName, streamsMax),
            closed: this.#closing.signal,
            refresh,
            attach: (copy) => this.#attach(copy),
            detach: (copy) => this.#detach(copy),
        };
    }

    /** @internal */
    async start(user: string, marks: string): Promise<void> {
        try {
            await this.#refresh();
        } catch (error) {
            await this.close();
            throw error;
        }
        globalThis.navigator?.storage?.persist?.().catch(() => {});
        const timer = setInterval(() => void this.#refresh(), POLL_INTERVAL_MS);
        this.#closing.signal.addEventListener('abort', () => clearInterval(timer));
        const outbox = new Outbox(this.#database, this.#remote, user, marks);
        void this.#tabs.share(UPLOAD, this.#closing.signal, async (signal, report) => {
            const loaded = this.#loaded;
            const step = await outbox.advance();
            // A fence can succeed although each write fails, as under a quiesce. That must not end the backoff.
            if (step !== 'recovery') report();
            if (step === 'none' && loaded === this.#loaded) await this.#refreshed.next(signal);
        });
    }

    /** It is the same object until a member changes. */
    get status(): Status {
        return this.#status;
    }

    /** Calls the listener when the status or the held changes change. Returns the function that unsubscribes. */
    readonly subscribe = (listener: () => void): (() => void) => this.#listeners.add(listener);

    /** Keeps a copy of the selected documents on the device. Equal arguments return the same handle. */
    documents<T = JsonObject>(keyspace: string, selection: Selection = {}): LocalDocuments<T> {
        if (this.#closing.signal.aborted) throw closedError();
        return this.retain(scopeOf(keyspace, selection)).handle as LocalDocuments<T>;
    }

    /** @internal */
    readonly scopeOf = scopeOf;

    /** @internal */
    retain(scope: Scope, owner?: object): Copy {
        const copy = [...this.#copies].find((one) => one.scope.id === scope.id) ?? new Copy(scope, this.#host);
        copy.retain(owner ?? copy.handle);
        return copy;
    }

    /** Starts edits of several documents that are applied together or held together. */
    batch(): LocalBatch {
        return new LocalBatch(this.#host.edits);
    }

    /** All copies on the device, including those of earlier visits. */
    async copies(): Promise<StoredCopy[]> {
        await this.#refresh();
        return Array.from(this.#loaded.state!.copies.values(), ({ id, keyspace, prefix, where = '[]', syncedAt }) => {
            const isOpen = [...this.#copies].some((copy) => copy.scope.id === id && copy.isOpen);
            const erase = () => this.#write((tx) => tx.eraseCopy(id));
            return { keyspace, prefix, where: parse(where) as Json[], syncedAt, isOpen, erase };
        });
    }

    /**
     * Waits until no tab has pending edits, and returns the held changes. The client then reads the uploaded edits.
     * Throws `StoreError` if uploads wait for `setup` or `reset`.
     *
     * For `setup`, the cause is the keyspace of the marks or its grant.
     */
    async flushed(): Promise<readonly HeldChange[]> {
        const { signal } = this.#closing;
        await this.#drain();
        if (this.#storageFailure) throw this.#storageFailure;
        while (this.#status.pending > 0) {
            const problem = this.#tabs.problems.get(UPLOAD);
            if (problem?.code === 'setup' || problem?.code === 'reset') throw problem;
            if (signal.aborted) throw closedError();
            await this.#listeners.next(signal);
        }
        if (this.#eviction) throw this.#eviction;
        this.#clientSession.join(this.#loaded.state!.token);
        return this.#loaded.held;
    }

    /** The changes that could not be applied, oldest first. */
    async held(): Promise<readonly HeldChange[]> {
        await this.#refresh();
        return this.#loaded.held;
    }

    /** @internal */
    readonly heldSnapshot = (): readonly HeldChange[] => this.#loaded.held;

    /** Continues after the loss of a member or a restore. A write in flight is held, and other edits are uploaded. */
    async reset(): Promise<void> {
        await this.#database.write(reset);
        this.#eviction = undefined;
        this.#tabs.announce({ task: UPLOAD });
        await this.#refresh();
    }

    /** Removes the user's data from the device, and closes the store in all tabs. Unsent changes need `force`. */
    async erase(options: { force?: boolean } = {}): Promise<void> {
        await this.#drain();
        await this.#database.write(async (tx) => {
            const unsent = (await tx.drafts.index('queued').count()) + (await tx.held.count());
            if (unsent === 0 || options.force) return tx.clear();
            throw new NoEffectError('the store has pending or held changes, so nothing was erased; use `force`');
        });
        this.#tabs.announce('erased');
        // The tabs of format 1 have a channel of their own.
        const channel = new BroadcastChannel(this.#name);
        channel.postMessage('erased');
        channel.close();
        await this.close();
    }

    /** Stores the waiting edits, and ends this tab's work. The next `openStore` continues the uploads. */
    async close(): Promise<void> {
        this.#closing.abort();
        for (const copy of this.#copies) copy.stop();
        await this.#drain();
        this.#tabs.close();
        this.#database.close();
    }

    #attach(copy: Copy): void {
        this.#copies.add(copy);
        // React can call this while it renders, when no listener may run.
        this.#status = { ...this.#status, isLoading: true };
        queueMicrotask(() => this.#listeners.notify());
        void this.#refresh();
    }

    async #detach(copy: Copy): Promise<void> {
        await this.#drain();
        if (!copy.isOpen) this.#copies.delete(copy);
        this.#publish();
    }

    /** Waits until the accepted edits are stored. An edit before the first load needs one run to load, and another. */
    async #drain(): Promise<void> {
        await this.#lastRefresh;
        await this.#refresh().catch(() => {});
    }

    /** Runs `#synchronize` after the present run. All callers until then share that run. */
    #refresh(): Promise<void> {
        if (!this.#nextRefresh) {
            this.#nextRefresh = this.#lastRefresh.then(() => this.#synchronize());
            this.#lastRefresh = this.#nextRefresh.catch(() => {});
        }
        return this.#nextRefresh;
    }

    /** Stores this tab's edits, loads what has changed, and shows both in one step. */
    async #synchronize(): Promise<void> {
        this.#nextRefresh = undefined;
        const mirrors = [...this.#copies].map(({ mirror }) => mirror);
        const endEdits = await this.#host.edits.save();
        try {
            const updates = await this.#database.read((tx) => {
                return Promise.all([this.#load(tx), ...mirrors.map((mirror) => mirror.load(tx))]);
            });
            for (const update of updates) update();
            this.#storageFailure = undefined;
        } catch (error) {
            this.#storageFailure = problemOf(error);
            throw error;
        } finally {
            endEdits();
            this.#publish();
            this.#refreshed.notify();
        }
    }

    async #load(tx: Transaction): Promise<() => void> {
        const { state } = tx;
        const before = this.#loaded;
        const [queued, ids] = await Promise.all([tx.drafts.index('queued').count(), tx.held.getAllKeys()]);
        let { held } = before;
        if (!isEqual(ids, held.map(({ id }) => id).sort((one, other) => one - other))) {
            const changes = (await tx.held.getAll()).map((change, index) => ({ ...change, id: ids[index] }));
            held = changes.sort(byAge).map(({ id, ...change }) => {
                return {
                    ...change,
                    id,
                    retry: () => this.#write((writing) => retry(writing, id)),
                    dismiss: () => this.#write((writing) => dismiss(writing, id)),
                } as HeldChange;
            });
        }
        return () => {
            const unsent = before.queued + before.held.length;
            if (before.state?.id !== state.id && unsent > 0) {
                const cause = `the database was deleted with pending or held changes (${unsent}), which are lost`;
                this.#eviction = new StoreError('reset', `${cause}; \`reset()\` of the store clears this error`);
            }
            this.#loaded = { state, queued, held };
            if (held !== before.held) queueMicrotask(() => this.#listeners.notify());
            for (const { download } of this.#copies) download.observe(state);
        };
    }

    async #write(body: (tx: Transaction) => Promise<unknown>): Promise<void> {
        await this.#database.write(body);
        await this.#refresh();
    }

    #publish(): void {
        const mirrors = [...this.#copies].map(({ mirror }) => mirror);
        const problems = [UPLOAD, ...mirrors.map(({ scope }) => scope.id)].map((task) => this.#tabs.problems.get(task));
        const error = this.#storageFailure ?? this.#eviction ?? problems.find(Boolean);
        const syncedAt = Math.min(...mirrors.map((mirror) => mirror.syncedAt ?? NaN));
        const status = {
            pending: mirrors.reduce((sum, mirror) => sum + mirror.unqueued, this.#loaded.queued),
            held: this.#loaded.held.length,
            isLoading: mirrors.some((mirror) => !mirror.isComplete),
            ...(Number.isFinite(syncedAt) && { syncedAt }),
            ...(error && { waitingFor: error.code, error }),
        };
        const hasChanged = !isEqual(status, this.#status);
        if (hasChanged) this.#status = status;
        for (const mirror of mirrors) mirror.publish();
        if (hasChanged) this.#listeners.notify();
    }
}

function scopeOf(keyspace: string, selection: Selection): Scope {
    const { prefix = '' } = checkOptions(selection, OPTIONS.selection);
    checkKeyspaceName(keyspace);
    if (typeof prefix !== 'string') throw new TypeError('`prefix` must be a string');
    toBytes(prefix);
    const conditions = 'where' in selection ? conditionsOf(selection.where) : [];
    const where = conditions.length > 0 ? stringify(conditions) : undefined;
    return { id: stringify([keyspace, prefix, conditions]), keyspace, prefix, where };
}

function checkKeyspaceName(name: string): void {
    if (typeof name !== 'string') throw new TypeError(`the name of a keyspace must be a string; found ${typeof name}`);
    segment(name);
}
