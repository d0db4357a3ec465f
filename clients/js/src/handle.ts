// What the handles of all kinds of keyspace have in common.

import { type Data, keyOf, keyText, query, segment, valueOf, valueText } from './bytes.js';
import type { Codec } from './codecs.js';
import { InvalidValueError } from './errors.js';
import { stringify } from './json.js';
import { live, type StreamOptions, watch, type WatchEvent, type WatchOptions } from './streams.js';
import type { Transport } from './transport.js';
import type { EditInput, KeyPage, ListedKey, Record } from './wire.js';
import { commit } from './writes.js';

const PAGE_KEYS = 500;

export interface ScanOptions {
    prefix?: Data;
    /** The first key. */
    start?: Data;
    /** The scan ends before this key. */
    end?: Data;
}

export interface WriteOptions {
    /** Seconds until the key expires. */
    ttl?: number;
}

/** A keyspace whose reads return `R`. */
export abstract class Handle<R> {
    constructor(
        protected readonly transport: Transport,
        readonly keyspace: string,
    ) {}

    async get(key: Data): Promise<R> {
        return this.decode(await this.read(key));
    }

    /** Deletes all values of the key that the node has. */
    async delete(key: Data): Promise<void> {
        await this.write({ ...this.place(key), delete: true });
    }

    /** Yields keys in order with their values, and fetches pages as needed. It is not a snapshot. */
    async *scan({ prefix, start, end }: ScanOptions = {}): AsyncGenerator<[Data, R]> {
        const route = `/v1/keyspaces/${segment(this.keyspace)}/keys`;
        const stale = this.transport.options.stale ? 'true' : undefined;
        let after: string | undefined;
        let held: ListedKey | undefined;
        do {
            const path = route + query({ prefix, start, end, after, stale, values: 'true', limit: String(PAGE_KEYS) });
            const page = await this.transport.read<KeyPage>({ method: 'GET', path });
            for (const item of page.items) {
                // The elements of a set can continue on the next page.
                if (held && held.key === item.key && held.key_base64 === item.key_base64) {
                    held.siblings?.push(...(item.siblings ?? []));
                    continue;
                }
                if (held) yield [keyOf(held), this.decode(held)];
                held = item;
            }
            after = page.next ?? undefined;
        } while (after !== undefined);
        if (held) yield [keyOf(held), this.decode(held)];
    }

    /** Yields a map of all matching keys, in no order, and a new one after each change. It can skip versions. */
    live(options: StreamOptions = {}): AsyncGenerator<Map<Data, R>> {
        return live(this.transport, this.keyspace, options, (item) => this.decode(item));
    }

    /** Yields `ready`, and then each write once. */
    watch(options: WatchOptions = {}): AsyncGenerator<WatchEvent> {
        return watch(this.transport, this.keyspace, options);
    }

    /** @internal */
    abstract decode(item: ListedKey): R;

    /**
     * Sends the key in the body, because a URL cannot have `.` or `..` as a segment.
     * @internal
     */
    async read(key: Data): Promise<Record> {
        const body = stringify({ keys: [this.place(key)], stale: this.transport.options.stale });
        const { items } = await this.transport.read<{ items: Record[] }>({ method: 'POST', path: '/v1/read', body });
        return items[0];
    }

    /** @internal */
    place(key: Data): EditInput {
        return { keyspace: this.keyspace, ...keyText(key) };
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

    /** Replaces all values of the key that the node has, including those of conflicts. */
    async put(key: Data, value: T, options?: WriteOptions): Promise<void> {
        await this.write(this.putting(key, value, options));
    }

    /** Lets the key expire after this many seconds. */
    async expire(key: Data, ttl: number): Promise<void> {
        await this.write({ ...this.place(key), ttl });
    }

    /** Removes the key's deadline. */
    async persist(key: Data): Promise<void> {
        await this.write({ ...this.place(key), persist: true });
    }

    /** The key's deadline, if it has one. */
    async expiresAt(key: Data): Promise<Date | undefined> {
        const deadlineMs = (await this.read(key)).expires_ms;
        return deadlineMs ? new Date(deadlineMs) : undefined;
    }

    /** @internal */
    putting(key: Data, value: T, { ttl }: WriteOptions = {}): EditInput {
        return { ...this.place(key), ...valueText(this.codec.encode(value)), ttl };
    }
}

/** The values of a key. */
export function decodeAll<T>(codec: Pick<Codec<T>, 'decode'>, item: ListedKey): T[] {
    try {
        return (item.siblings ?? []).map((sibling) => codec.decode(valueOf(sibling)));
    } catch (cause) {
        const message = `the value of ${nameOf(item)} does not match the handle: ${(cause as Error).message}`;
        throw new InvalidValueError(message, { cause });
    }
}

/** A key in a message. */
export function nameOf(item: Pick<ListedKey, 'key' | 'key_base64'>): string {
    return JSON.stringify(item.key ?? item.key_base64);
}
