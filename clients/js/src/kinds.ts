// The handles of values, siblings, sets and counters.

import { type Data, keyOf, toBase64, toBytes } from './bytes.js';
import { type Codec, text } from './codecs.js';
import { OpenConflictError } from './errors.js';
import { decodeAll, Handle, nameOf, Register, type WriteOptions } from './handle.js';
import { checkOptions, checkSurplus, OPTIONS } from './options.js';
import type { Transport } from './transport.js';
import type { EditInput, ListedKey } from './wire.js';
import { commitUpdate, hasCode } from './writes.js';

/** An `lww` keyspace: of concurrent values, the latest wins. An absent key is `undefined`. */
export class Values<T, R extends T = T> extends Register<T, R | undefined> {
    /** @internal */
    decode(item: ListedKey): R | undefined {
        if (new Set(item.siblings?.map((sibling) => `${sibling.value}/${sibling.value_base64}`)).size > 1) {
            throw new OpenConflictError([''], `${nameOf(item)} has several values; read it with \`siblings\``);
        }
        return decodeAll(this.codec, item)[0] as R | undefined;
    }
}

/** A delete that had not seen all values of its key. */
export interface ConcurrentDelete {
    /** The member that accepted the write. */
    serverId: number;
    gtid: string;
    hlc: string;
}

/** The siblings of a key. A write with `context` replaces these `values`, and keeps those written since. */
export interface SiblingsRead<T> {
    key: Data;
    values: T[];
    context: string;
    /** The deletes that are concurrent with the values, such as a checkout while another site edited the cart. */
    deletes: ConcurrentDelete[];
}

/** The siblings that a write replaces. Give at most one of the options. */
export interface SiblingsOptions {
    /** Those of the read that returned this context. */
    context?: string;
    /** All that the node has. */
    replace?: boolean;
}

/**
 * An `mv` keyspace: a key has all its concurrent values.
 *
 * @example
 * const read = await carts.siblings('ada');
 * await carts.resolve(read, [...read.values.flat(), 'tea']);
 */
export class Siblings<T, R extends T = T> extends Register<T, R[]> {
    /**
     * Like `get`, with the context of the read. Equal siblings are each returned.
     *
     * A context belongs to one key. An absent key has no values, but it has a context, which replaces nothing.
     */
    async siblings(key: Data): Promise<SiblingsRead<R>> {
        checkSurplus(arguments[1], OPTIONS.read);
        const record = await this.read(key);
        const deletes = (record.deletes ?? []).map(({ server_id, gtid, hlc }) => ({ serverId: server_id, gtid, hlc }));
        return { key: keyOf(record), values: this.decode(record), context: record.context!, deletes };
    }

    /**
     * Replaces the siblings and deletes of a read, and keeps those that were written since.
     *
     * Without `ttl`, the key keeps its deadline, and `ConditionFailedError` is thrown if the key was deleted or has
     * expired since the read.
     */
    async resolve(read: Omit<SiblingsRead<T>, 'deletes'>, value: T, options?: WriteOptions): Promise<void> {
        if (typeof read?.context !== 'string') throw new TypeError('expected a result of `siblings`');
        await this.write(this.#merged(read.key, value, read.context, options));
    }

    /**
     * Without `context` or `replace`, it replaces only the plain puts of the same writer, and in a strict keyspace
     * nothing. A writer is a login together with the first node that its client reached.
     */
    override async put(key: Data, value: T, options?: WriteOptions & SiblingsOptions): Promise<void> {
        await this.write(this.superseding(key, value, options));
    }

    /**
     * Deletes the values that a plain `put` would replace. If the key has any others, it deletes nothing, and throws
     * `RejectedError` with the code `context`.
     */
    override delete(key: Data): Promise<void>;
    /** Deletes the siblings that the options select. */
    override delete(key: Data, options?: SiblingsOptions): Promise<void>;
    override async delete(key: Data, options?: SiblingsOptions): Promise<void> {
        await this.write(this.deleting(key, options));
    }

    /**
     * Replaces the siblings that `merge` received with its result, and keeps those that were written since.
     *
     * Without `ttl`, the key keeps its deadline. If the siblings are replaced, deleted or expire before the write,
     * `merge` runs again on a new read, until the timeout.
     *
     * Throws `RejectedError` in an `lww` keyspace that is not certified, because `merge` would not receive all values.
     */
    async update(key: Data, merge: (siblings: T[]) => T | Promise<T>, options?: WriteOptions): Promise<T> {
        if (options) checkOptions(options, OPTIONS.write);
        return this.holding(key, async (hold) => {
            const record = await this.read(hold.key, hold.waitedMs);
            const siblings = this.decode(record);
            const value = await hold.callBack(() => merge(siblings));
            await commitUpdate(this.transport, this.#merged(hold.key, value, record.context ?? undefined, options));
            return value;
        });
    }

    /** @internal */
    override contextOf(options: SiblingsOptions): string | undefined {
        const { context, replace } = checkOptions(options, OPTIONS.siblings);
        if (replace && context !== undefined) throw new TypeError('give either `context` or `replace`');
        return replace ? '*' : context;
    }

    /** @internal */
    decode(item: ListedKey): R[] {
        return decodeAll(this.codec, item) as R[];
    }

    /** The edit that replaces the siblings of a read. */
    #merged(key: Data, value: T, context: string | undefined, options?: WriteOptions): EditInput {
        const put = this.putting(key, value, options);
        return { ...put, context, keep_ttl: put.ttl === undefined };
    }
}

/** A `set` keyspace: an addition wins over a concurrent removal. */
export class Sets<T> extends Handle<Set<T>> {
    readonly #codec: Codec<T>;

    constructor(transport: Transport, keyspace: string, codec: Codec<T>) {
        super(transport, keyspace);
        this.#codec = codec;
    }

    /**
     * Reads a set of any size. One read is atomic, so only a set that is too large for it is read in pages, which are
     * not a snapshot.
     */
    override get(key: Data): Promise<Set<T>> {
        return super.get(key);
    }

    async add(key: Data, ...elements: T[]): Promise<void> {
        if (elements.length > 0) await this.write(this.changing(key, 'add_base64', elements));
    }

    async remove(key: Data, ...elements: T[]): Promise<void> {
        if (elements.length > 0) await this.write(this.changing(key, 'remove_base64', elements));
    }

    /** @internal */
    override async readWhole(key: Data): Promise<ListedKey> {
        try {
            return await this.read(key);
        } catch (error) {
            if (!hasCode(error, ['document'])) throw error;
        }
        const end = Uint8Array.from([...toBytes(key), 0]);
        for await (const [item] of this.list({ prefix: key, end }, this.form)) {
            if (item) return item;
        }
        return this.place(key);
    }

    /** @internal */
    changing(key: Data, operation: 'add_base64' | 'remove_base64', elements: T[]): EditInput {
        return { ...this.place(key), [operation]: elements.map((element) => toBase64(this.#codec.encode(element))) };
    }

    /** @internal */
    decode(item: ListedKey): Set<T> {
        return new Set(decodeAll(this.#codec, item));
    }
}

/** A `counter` keyspace: the increments of all sites add up. An absent key is 0. */
export class Counters extends Handle<bigint> {
    /** Adds an integer, which can be negative. */
    async add(key: Data, amount: number | bigint): Promise<void> {
        checkSurplus(arguments[2]);
        await this.write(this.adding(key, amount));
    }

    /** @internal */
    adding(key: Data, amount: number | bigint): EditInput {
        if (typeof amount !== 'bigint' && !Number.isSafeInteger(amount)) {
            throw new TypeError(`the amount must be a bigint, or an integer below 2^53; found ${String(amount)}`);
        }
        return { ...this.place(key), increment: amount };
    }

    /** @internal */
    decode(item: ListedKey): bigint {
        return decodeAll({ decode: (stored) => BigInt(text.decode(stored)) }, item)[0] ?? 0n;
    }
}
