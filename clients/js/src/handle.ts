// What the handles of all kinds of keyspace have in common.

import { asDocument, readMany, readRecords, writeMany } from './bulk.js';
import { type Data, identity, keyOf, keyText, query, segment, valueOf, valueText } from './bytes.js';
import type { Codec } from './codecs.js';
import type { View } from './copy.js';
import { errorFrom, InvalidValueError, WrongKind } from './errors.js';
import { type Form, fullForm, isPresent, JSON_HEADERS } from './items.js';
import { live, type LiveOptions } from './live.js';
import { checkLimit, checkOptions, checkSurplus, OPTIONS } from './options.js';
import { PAGE_ITEMS_MAX, pages } from './pages.js';
import { readLane } from './queue.js';
import type { Request, Transport } from './transport.js';
import { watch, type WatchEvent, type WatchOptions } from './watch.js';
import type { EditInput, KeyPage, ListedKey, Record } from './wire.js';
import { claimOf, commit, commitNow, inOrder, untilUnchanged } from './writes.js';

/** A loop that ends early should not pay for a full page. */
const FIRST_PAGE_KEYS = 500;

export interface ScanOptions {
    prefix?: Data;
    /** The first key. */
    start?: Data;
    /** The scan ends before this key. */
    end?: Data;
    /** The scan ends after this many keys. */
    limit?: number;
    /** Yields the same range in descending order. */
    reverse?: boolean;
}

export interface WriteOptions {
    /** Seconds until the key expires. It must be an integer. */
    ttl?: number;
}

export interface ReplaceOptions {
    /** Overwrites all values that the node has, also those that a plain write must not discard. */
    replace?: boolean;
}

/** What a read and its write can do while they hold their key. */
export interface Hold {
    key: Data;
    /** How long the call has waited for earlier writes of the key. */
    waitedMs: number;
    /** Runs a function of the program. */
    callBack<T>(body: () => T | Promise<T>): Promise<T>;
    write(edit: EditInput): Promise<void>;
}

/** A keyspace whose reads return `R`. A key is returned as a string if it is UTF-8. */
export abstract class Handle<R> {
    constructor(
        protected readonly transport: Transport,
        readonly keyspace: string,
    ) {}

    async get(key: Data): Promise<R> {
        checkSurplus(arguments[1], OPTIONS.read);
        return this.decode(await this.readWhole(key));
    }

    /** Reads any number of keys, and returns those that exist, in the given order. It is not a snapshot. */
    async getMany(keys: Iterable<Data>): Promise<Map<Data, R>> {
        checkSurplus(arguments[1], OPTIONS.read);
        if (typeof keys === 'string') throw new TypeError('expected several keys, found one string');
        const places = [...keys].map((key): [Data, EditInput] => [key, this.place(key)]);
        const distinct = new Map(places.map(([, place]) => [identity(place), place]));
        const readOne = (place: EditInput) => this.readWhole(keyOf(place));
        const items = await readMany(this.transport, [...distinct.values()], this.form, readOne);
        const present = items.filter(isPresent).map((item) => (distinct.size < places.length ? fullForm(item) : item));
        const found = new Map(present.map((item) => [identity(item), item]));
        const values = new Map<Data, R>();
        for (const [key, place] of places) {
            const item = found.get(identity(place));
            if (item) values.set(key, this.decode(item));
        }
        return values;
    }

    /** Deletes all values of the key that the node has. */
    async delete(key: Data): Promise<void> {
        checkSurplus(arguments[1], OPTIONS.delete);
        await this.write({ ...this.place(key), delete: true });
    }

    /**
     * Yields keys in order with their values, and fetches pages as needed. It is not a snapshot. If it cannot read some
     * values, it yields all others, and then throws the first error.
     */
    scan(options: ScanOptions = {}): AsyncGenerator<[Data, R]> {
        return this.entries(options, this.form);
    }

    /** Like `scan`, without the values. */
    async *keys(options: ScanOptions = {}): AsyncGenerator<Data> {
        for await (const items of this.list(options, undefined)) {
            for (const item of items) yield keyOf(item);
        }
    }

    /**
     * Yields a map of all matching keys, in no order, and a new one after changes. It can skip versions.
     *
     * Views share their unchanged values. To change a document of a view, pass a copy, as in
     * `jobs.save(job, { ...job.value, stage })`.
     */
    live(options: LiveOptions = {}): AsyncGenerator<View<R>> {
        checkOptions(options, OPTIONS.live);
        return live(this.transport, this.keyspace, options, this.form, (item) => this.decodeViewed(item));
    }

    /** Yields `ready`, and then each write once. */
    watch(options: WatchOptions = {}): AsyncGenerator<WatchEvent> {
        return watch(this.transport, this.keyspace, checkOptions(options, OPTIONS.watch));
    }

    /**
     * A handle with a codec needs the stored text, also of a document.
     * @internal
     */
    get form(): Form {
        return 'full';
    }

    /** @internal */
    abstract decode(item: ListedKey, form?: Form): R;

    /** @internal */
    decodeViewed(item: ListedKey): R {
        return this.decode(item);
    }

    /** @internal */
    async read(key: Data, waitedMs = 0): Promise<Record> {
        return (await readRecords(this.transport, [this.place(key)], this.form, waitedMs))![0];
    }

    /**
     * Reads a key, in several requests if its kind allows that and it is too large for one.
     * @internal
     */
    readWhole(key: Data): Promise<ListedKey> {
        return this.read(key);
    }

    /** @internal */
    place(key: Data): EditInput {
        const { keyspace } = this;
        return typeof key === 'string' ? { keyspace, key } : { keyspace, ...keyText(key) };
    }

    /**
     * The handle of another `connect` can belong to another cluster or placement.
     * @internal
     */
    checkClient(transport: Transport): void {
        if (transport.connection !== this.transport.connection) {
            throw new TypeError('the handle belongs to another client');
        }
    }

    protected write(edit: EditInput): Promise<void> {
        return commit(this.transport, { edits: [edit] });
    }

    /**
     * Runs a read and its write between the session's other writes of the key, and again if another came first.
     * @internal
     */
    protected async holding<T>(key: Data, body: (hold: Hold) => Promise<T>): Promise<T> {
        const { transport } = this;
        const place = this.place(key);
        const claim = claimOf(place);
        return inOrder(transport, [claim], (waitedMs, ticket) => {
            const hold: Hold = {
                // The caller can reuse its bytes while this call waits.
                key: keyOf(place),
                waitedMs,
                callBack: (callback) => transport.session.order.callBack(ticket, claim.id, callback),
                write: (edit) => commitNow(transport, { edits: [edit] }),
            };
            return untilUnchanged(transport, () => body(hold));
        });
    }

    /** @internal */
    protected async *entries(options: ScanOptions, form: Form): AsyncGenerator<[Data, R]> {
        let failure: unknown;
        for await (const items of this.list(options, form)) {
            for (const item of items) {
                let value: R;
                try {
                    value = this.decode(item, form);
                } catch (error) {
                    if (error instanceof WrongKind) throw error;
                    failure ??= error;
                    continue;
                }
                yield [keyOf(item), value];
            }
        }
        if (failure) throw failure;
    }

    /**
     * Yields the complete items of each page. Without a form, they have no values.
     * @internal
     */
    protected async *list(options: ScanOptions, form: Form | undefined): AsyncGenerator<ListedKey[]> {
        let left = checkLimit(checkOptions(options, OPTIONS.scan).limit);
        if (left === 0) return;
        let held: ListedKey | undefined;
        for await (const page of this.keyPages(options, form, left)) {
            const complete: ListedKey[] = [];
            for (const item of page.items) {
                // The elements of a set can continue on the next page.
                if (held && held.key === item.key && held.key_base64 === item.key_base64) {
                    held.siblings?.push(...(item.siblings ?? []));
                    continue;
                }
                if (held) complete.push(held);
                held = item;
            }
            yield complete.slice(0, left);
            left -= complete.length;
            if (left <= 0) return;
        }
        if (held) yield [held];
    }

    /** @internal */
    private keyPages(options: ScanOptions, form: Form | undefined, keysMax: number): AsyncGenerator<KeyPage> {
        const { prefix, start, end, reverse } = options;
        const { stale } = this.transport.options;
        const route = `/v1/keyspaces/${segment(this.keyspace)}/keys`;
        const selection = { prefix, start, end, stale: flag(stale), reverse: flag(reverse), values: form && 'true' };
        const headers = form && JSON_HEADERS[form];
        const read = (after: string | undefined, beforeParse: Request['beforeParse']) => {
            // The key after the last one shows that a set is complete.
            const limit = after === undefined ? Math.min(keysMax + 1, FIRST_PAGE_KEYS) : PAGE_ITEMS_MAX;
            const path = route + query({ ...selection, after, limit: String(limit) });
            const request: Request = { method: 'GET', path, headers, beforeParse };
            return this.transport.read<KeyPage>(request, readLane(this.keyspace, stale));
        };
        return pages(read, undefined, keysMax === Infinity);
    }
}

/** A keyspace whose keys have a value of type `T` that can be replaced, and a lifetime. */
export abstract class Register<T, R> extends Handle<R> {
    constructor(
        transport: Transport,
        keyspace: string,
        /** @internal */
        readonly codec: Codec<T>,
    ) {
        super(transport, keyspace);
    }

    /**
     * Writes a value. If a document would overwrite the changes of a sum, or a value of an open conflict, it throws
     * `RejectedError` with the code `context`. Use `edit`, `patch`, `set` or `replace` then.
     */
    async put(key: Data, value: T, options?: WriteOptions & ReplaceOptions): Promise<void> {
        const edit = this.superseding(key, value, options);
        await this.write(this.form === 'lean' ? asDocument(edit) : edit);
    }

    /** Deletes the values that the node has. In `lww`, it also wins over an earlier put that has yet to arrive. */
    override delete(key: Data): Promise<void>;
    /** `replace` is needed only for other writers' values in `mv`. */
    override delete(key: Data, options?: ReplaceOptions): Promise<void>;
    override async delete(key: Data, options?: ReplaceOptions): Promise<void> {
        await this.write(this.deleting(key, options));
    }

    /**
     * Puts any number of keys, in as many batches as the node's limits need. It is not atomic: if it fails after some
     * keys, it throws `PartialWriteError`. Of repeated keys, the last value is written.
     *
     * All values are checked before the first write. `ttl` and `replace` are as for `put`.
     */
    async putMany(entries: Iterable<readonly [Data, T]>, options?: WriteOptions & ReplaceOptions): Promise<void> {
        // A context belongs to one key.
        const { ttl, replace } = checkOptions(options ?? {}, OPTIONS.put);
        const puts = [...entries].map((entry) => {
            if (!Array.isArray(entry)) throw new TypeError('expected pairs of a key and a value, such as a `Map`');
            return { key: entry[0] as Data, edit: this.superseding(entry[0], entry[1], { ttl, replace }) };
        });
        // An `await` would keep the program's values in memory until the write ends.
        return writeMany(this.transport, puts, this.form === 'lean');
    }

    /** Lets the key expire after this many seconds. */
    async expire(key: Data, ttl: number): Promise<void> {
        checkSurplus(arguments[2]);
        await this.write({ ...this.place(key), ttl });
    }

    /** Removes the key's deadline. */
    async persist(key: Data): Promise<void> {
        checkSurplus(arguments[1]);
        await this.write({ ...this.place(key), persist: true });
    }

    /** The key's deadline, if it has one. */
    async expiresAt(key: Data): Promise<Date | undefined> {
        const deadlineMs = (await this.read(key)).expires_ms;
        return deadlineMs ? new Date(deadlineMs) : undefined;
    }

    /**
     * The context that selects the values that a write with these options replaces.
     * @internal
     */
    contextOf(options: ReplaceOptions): string | undefined {
        return checkOptions(options, OPTIONS.put).replace ? '*' : undefined;
    }

    /** @internal */
    superseding(key: Data, value: T, options?: WriteOptions & ReplaceOptions): EditInput {
        if (options === undefined) return this.putting(key, value);
        const context = this.contextOf(options);
        return { ...this.putting(key, value, { ttl: options.ttl }), context };
    }

    /** @internal */
    deleting(key: Data, options?: ReplaceOptions): EditInput {
        // `Array.map` passes an index instead of options.
        const context = !options || typeof options === 'number' ? undefined : this.contextOf(options);
        return { ...this.place(key), delete: true, context };
    }

    /** @internal */
    putting(key: Data, value: T, options: WriteOptions = {}): EditInput {
        const { ttl } = checkOptions(options, OPTIONS.write);
        const { keyspace } = this;
        const data = this.codec.encode(value);
        if (typeof key === 'string' && typeof data === 'string') return { keyspace, key, value: data, ttl };
        return Object.assign(this.place(key), valueText(data), { ttl });
    }
}

/** The values of a key. */
export function decodeAll<T>(codec: Pick<Codec<T>, 'decode'>, item: ListedKey): T[] {
    try {
        return (item.siblings ?? []).map((sibling) => codec.decode(valueOf(sibling)));
    } catch (cause) {
        const message = `the value of ${nameOf(item)} does not match the handle: ${errorFrom(cause).message}`;
        throw Object.assign(new InvalidValueError(message, { cause }), { stored: item.siblings?.map(valueOf) });
    }
}

/** A key in a message. */
export function nameOf(item: Pick<ListedKey, 'key' | 'key_base64'>): string {
    return JSON.stringify(item.key ?? item.key_base64);
}

function flag(isSet: boolean | undefined): string | undefined {
    return isSet ? 'true' : undefined;
}
