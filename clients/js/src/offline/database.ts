// The IndexedDB database of one user. Each step of the store is one transaction.

import { type DBSchema, type IDBPDatabase, type IDBPTransaction, openDB } from 'idb';
import { v4 as uuid } from 'uuid';
import { errorFrom, PolyarchError } from '../errors.js';
import { warnOnce } from '../options.js';
import { StoreError } from './problems.js';
import type { CopyState, Draft, Hold, Place, Read, State } from './records.js';
import { covers, isAhead, sessionOf } from './records.js';
import { FORMAT_VERSION, upgrade } from './upgrade.js';

const STORES = ['state', 'buckets', 'drafts', 'held'] as const;
/** A browser loads a few large records much faster than one record for each document. Part of the format. */
const BUCKETS = 512;
/** Of the documents outside a selection, each bucket keeps the latest. */
const OUTSIDE_READS_MAX = 4;
const UNPRUNED_PARTS = 16;
/** The journal must have several uploads, or each would reload all copies. Every transaction stores it. */
const JOURNAL_ENTRIES_MAX = 4_096;
const JOURNAL_REVISIONS_MAX = 16;

export interface Layout extends DBSchema {
    state: { key: 0; value: State };
    buckets: { key: [copy: string, bucket: number]; value: Map<string, Read> };
    drafts: { key: [keyspace: string, key: string]; value: Draft; indexes: { queued: number; finished: number } };
    held: { key: number; value: Place & Hold; indexes: { batch: number; place: [keyspace: string, key: string] } };
}

type Native = IDBPTransaction<Layout, typeof STORES, 'readwrite'>;

export class Database {
    #connection?: Promise<IDBPDatabase<Layout>>;
    #isClosed = false;

    constructor(
        private readonly name: string,
        private readonly onCommit: () => void,
    ) {}

    read<T>(body: (tx: Transaction) => T | Promise<T>): Promise<T> {
        return this.#run('readonly', body);
    }

    /** Also stores the changes of `tx.state`. Resolves when the transaction is on disk. */
    async write<T>(body: (tx: Transaction) => T | Promise<T>): Promise<T> {
        const result = await this.#run('readwrite', body);
        this.onCommit();
        return result;
    }

    close(): void {
        this.#isClosed = true;
        this.#disconnect();
    }

    async #run<T>(mode: IDBTransactionMode, body: (tx: Transaction) => T | Promise<T>): Promise<T> {
        let native: Native | undefined;
        try {
            // A browser can close a connection at any time.
            native = await this.#begin(mode).catch(() => this.#begin(mode));
            native.done.catch(() => {});
            const tx = new Transaction(native, (await native.objectStore('state').get(0)) ?? newState());
            if (mode === 'readwrite') tx.state.revision++;
            const result = await body(tx);
            if (mode === 'readwrite') await native.objectStore('state').put(withShortJournal(tx.state), 0);
            await native.done;
            return result;
        } catch (cause) {
            abort(native);
            if (cause instanceof PolyarchError) throw cause;
            this.#disconnect();
            const { name, message } = errorFrom(native?.error ?? cause);
            throw new StoreError('storage', `IndexedDB failed, so nothing was stored: ${name} ${message}`, { cause });
        }
    }

    async #begin(mode: IDBTransactionMode): Promise<Native> {
        if (this.#isClosed) throw closedError();
        try {
            this.#connection ??= this.#open();
            return (await this.#connection).transaction(STORES, mode, { durability: 'strict' }) as Native;
        } catch (error) {
            this.#disconnect();
            throw error;
        }
    }

    #open(): Promise<IDBPDatabase<Layout>> {
        const blocked = () => warnOnce('blocked', 'the offline store waits for a tab of an earlier release; close it');
        return openDB<Layout>(this.name, FORMAT_VERSION, { upgrade, blocked, blocking: () => this.#disconnect() });
    }

    #disconnect(): void {
        this.#connection?.then((connection) => connection.close()).catch(() => {});
        this.#connection = undefined;
    }
}

export class Transaction {
    readonly drafts;
    readonly held;
    readonly #buckets;

    constructor(
        native: Native,
        public state: State,
    ) {
        this.drafts = native.objectStore('drafts');
        this.held = native.objectStore('held');
        this.#buckets = native.objectStore('buckets');
    }

    draft({ keyspace, key }: Place): Promise<Draft | undefined> {
        return this.drafts.get([keyspace, key]);
    }

    async putDraft(draft: Draft): Promise<void> {
        await this.drafts.put(draft);
        this.touch(draft, true);
    }

    async read(copy: string, key: string): Promise<Read | undefined> {
        return (await this.#buckets.get([copy, bucketOf(key)]))?.get(key);
    }

    /** Loads each bucket once. */
    async readMany(copy: string, keys: string[]): Promise<Map<string, Read | undefined>> {
        const buckets = await this.#bucketsOf(copy, keys);
        return new Map(keys.map((key) => [key, buckets.get(bucketOf(key))!.get(key)]));
    }

    async #bucketsOf(copy: string, keys: string[]): Promise<Map<number, Map<string, Read>>> {
        const numbers = [...new Set(keys.map(bucketOf))];
        const stored = await Promise.all(numbers.map((number) => this.#buckets.get([copy, number])));
        return new Map(numbers.map((number, index) => [number, stored[index] ?? new Map()]));
    }

    readAll(copy: string): Promise<Map<string, Read>[]> {
        return this.#buckets.getAll(rangeOf(copy));
    }

    async putReads(copy: string, reads: Map<string, Read>): Promise<void> {
        const buckets = await this.#bucketsOf(copy, [...reads.keys()]);
        for (const [key, read] of reads) {
            const bucket = buckets.get(bucketOf(key))!;
            // A stream can report a key as gone again.
            if (read.text === undefined && !read.isOutside && bucket.get(key)?.isOutside) continue;
            bucket.delete(key);
            if (read.text !== undefined) bucket.set(key, read);
            const outside = read.isOutside ? [...bucket.keys()].filter((one) => bucket.get(one)!.isOutside) : [];
            if (outside.length > OUTSIDE_READS_MAX) bucket.delete(outside[0]);
        }
        await Promise.all([...buckets].map(([number, bucket]) => this.#buckets.put(bucket, [copy, number])));
    }

    async clearCopy(copy: string): Promise<void> {
        await this.#buckets.delete(rangeOf(copy));
        this.state.journalStart = this.state.revision;
    }

    /** Stores a part of a download. No page shows it until the download is complete. */
    async putPart(copy: CopyState, reads: Map<string, Read>): Promise<void> {
        const range = rangeOf(partsOf(copy.id));
        await this.#buckets.put(reads, [partsOf(copy.id), this.state.revision]);
        if ((await this.#buckets.count(range)) < (copy.partsMax ?? UNPRUNED_PARTS)) return;
        // On a line that is slower than the writes, new versions arrive without end.
        const later = new Set<string>();
        for (let cursor = await this.#buckets.openCursor(range, 'prev'); cursor; cursor = await cursor.continue()) {
            const current = new Map([...cursor.value].filter(([key]) => !later.has(key)));
            for (const key of current.keys()) later.add(key);
            if (current.size === 0) await cursor.delete();
            else if (current.size < cursor.value.size) await cursor.update(current);
        }
        copy.partsMax = 2 * (await this.#buckets.count(range)) + UNPRUNED_PARTS;
    }

    /** The stored parts in their order. */
    parts(copy: CopyState): Promise<Map<string, Read>[]> {
        return this.readAll(partsOf(copy.id));
    }

    async clearParts(copy: CopyState): Promise<void> {
        copy.partsMax = undefined;
        await this.#buckets.delete(rangeOf(partsOf(copy.id)));
    }

    async eraseCopy(id: string): Promise<void> {
        const copy = this.state.copies.get(id);
        if (!copy) return;
        this.state.copies.delete(id);
        await Promise.all([this.clearCopy(id), this.clearParts(copy)]);
        await this.pruneDrafts((await this.drafts.index('finished').getAll()).filter((draft) => covers(copy, draft)));
    }

    /** Deletes those of the finished drafts that no copy needs. */
    async pruneDrafts(drafts: Draft[]): Promise<void> {
        const copies = [...this.state.copies.values()];
        const unneeded = drafts.filter((draft) => !copies.some((copy) => covers(copy, draft) && isAhead(draft, copy)));
        await Promise.all(unneeded.map(({ keyspace, key }) => this.drafts.delete([keyspace, key])));
    }

    async clear(): Promise<void> {
        await Promise.all([this.#buckets.clear(), this.drafts.clear(), this.held.clear()]);
        this.state = newState();
    }

    /** Makes all tabs load a document again. */
    touch({ keyspace, key }: Place, isDraftOnly = false): void {
        this.state.journal.push({ keyspace, key, revision: this.state.revision, isDraftOnly });
    }
}

function withShortJournal(state: State): State {
    const { journal, revision } = state;
    const expired = journal.filter((entry) => entry.revision <= revision - JOURNAL_REVISIONS_MAX).at(-1);
    const surplus = journal.at(-1 - JOURNAL_ENTRIES_MAX);
    const journalStart = Math.max(state.journalStart, expired?.revision ?? 0, surplus?.revision ?? 0);
    return { ...state, journalStart, journal: journal.filter((entry) => entry.revision > journalStart) };
}

/** All keys with this first part. An array sorts after every string and number. */
export function rangeOf(first: string): IDBKeyRange {
    return IDBKeyRange.bound([first], [first, []]);
}

export function closedError(): StoreError {
    return new StoreError('storage', 'the store or its handle is closed; open it again');
}

function partsOf(copy: string): string {
    return `parts ${copy}`;
}

function newState(): State {
    return {
        id: uuid(),
        revision: 0,
        journal: [],
        journalStart: 0,
        token: sessionOf().token,
        device: uuid(),
        step: uuid(),
        finished: new Map(),
        copies: new Map(),
        position: 0,
        schemas: new Map(),
    };
}

function bucketOf(key: string): number {
    let hash = 0;
    for (let at = 0; at < key.length; at++) hash = (hash * 31 + key.charCodeAt(at)) % 65_521;
    return hash % BUCKETS;
}

function abort(native: Native | undefined): void {
    try {
        native?.abort();
    } catch {
        // The failure has already ended the transaction.
    }
}
