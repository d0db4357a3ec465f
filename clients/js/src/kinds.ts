// The handles of values, siblings, sets and counters.

import { type Data, toBase64, toBytes } from './bytes.js';
import { type Codec, text } from './codecs.js';
import { OpenConflictError } from './errors.js';
import { decodeAll, Handle, nameOf, Register, type WriteOptions } from './handle.js';
import { checkOptions, checkSurplus, OPTIONS } from './options.js';
import type { Transport } from './transport.js';
import type { EditInput, ListedKey } from './wire.js';
import { hasCode } from './writes.js';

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

/** An `mv` keyspace: a key has all its concurrent values. */
export class Siblings<T, R extends T = T> extends Register<T, R[]> {
    /** Replaces the siblings that `merge` received with its result, and keeps those that were written since. */
    async update(key: Data, merge: (siblings: T[]) => T | Promise<T>, options?: WriteOptions): Promise<T> {
        if (options) checkOptions(options, OPTIONS.write);
        return this.holding(key, async (hold) => {
            const record = await this.read(hold.key, hold.waitedMs);
            const siblings = this.decode(record);
            const value = await hold.callBack(() => merge(siblings));
            await hold.write({ ...this.putting(hold.key, value, options), context: record.context ?? undefined });
            return value;
        });
    }

    /** @internal */
    decode(item: ListedKey): R[] {
        return decodeAll(this.codec, item) as R[];
    }
}

/** A `set` keyspace: an addition wins over a concurrent removal. */
export class Sets<T> extends Handle<Set<T>> {
    readonly #codec: Codec<T>;

    constructor(transport: Transport, keyspace: string, codec: Codec<T>) {
        super(transport, keyspace);
        this.#codec = codec;
    }

    /** Reads a set of any size. One read is atomic, so only a set that is too large for it is read in pages. */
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
