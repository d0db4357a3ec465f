// The keys of a live view, and their stored form.

import { type Data, identity, keyOf } from './bytes.js';
import { errorFrom, WrongKind } from './errors.js';
import { fullForm, isPresent } from './items.js';
import { isObject, parse, stringify } from './json.js';
import type { ListedKey } from './wire.js';

const STORED_VERSION = 1;

/** One state of a live view. */
export interface View<R> extends Map<Data, R> {
    readonly cursor: string;
    /** False for the option `stored`, before a node has sent the differences. */
    readonly isSynced: boolean;
    /**
     * The keys whose values the handle cannot read. The map does not list them, and `get` throws their error.
     *
     * If a codec has failed, the error is an `InvalidValueError`, whose `stored` has the raw values.
     */
    readonly errors: ReadonlyMap<Data, Error>;
    /** The keys as the node sent them and the cursor, for the option `stored`. */
    toJSON(): StoredView;
}

/** A view as plain JSON. Its members are no part of the API. */
export interface StoredView {
    version: number;
    keyspace: string;
    prefix_base64: string;
    where?: string;
    part?: string;
    cursor: string;
    /** JSON text, which can have integers that `JSON.parse` would round. */
    items: string;
}

export type Source = Pick<StoredView, 'keyspace' | 'prefix_base64' | 'where' | 'part'>;

/** The step from one complete state to another. */
export interface Difference {
    /** Items by the identity of their key. A key without values is gone. */
    changes: Map<string, ListedKey>;
    /** Whether the earlier keys are discarded first. */
    isReset: boolean;
    /** With a limit: the identities of all keys, in their order. */
    order?: string[];
    cursor: string;
}

export class Copy<R> {
    readonly #values = new Map<Data, R>();
    readonly #errors = new Map<Data, Error>();
    /** A map compares bytes by reference, so a key keeps its first array. */
    readonly #binaryKeys = new Map<string, Data>();
    /** Items in the order of their arrival. It only grows until it is replaced, so that a view can keep a length. */
    #log: ListedKey[] = [];

    constructor(
        private readonly source: Source,
        private readonly decode: (item: ListedKey) => R,
        private readonly inPlace: boolean,
    ) {}

    apply({ changes, isReset, order, cursor }: Difference, isSynced: boolean): View<R> {
        if (isReset) {
            for (const map of [this.#values, this.#errors, this.#binaryKeys]) map.clear();
            this.#log = [];
        }
        for (const [id, item] of changes) this.#store(id, item);
        if (this.#log.length > 2 * (this.#values.size + this.#errors.size)) this.#log = latest(this.#log);
        if (order) this.#sort(order);
        return this.#view(cursor, isSynced);
    }

    /** False if the difference only removes keys that the copy does not have. */
    isChangedBy({ changes, isReset }: Difference): boolean {
        const isKnown = (id: string, { key }: ListedKey) => {
            return key === undefined ? this.#binaryKeys.has(id) : this.#values.has(key) || this.#errors.has(key);
        };
        return isReset || [...changes].some(([id, item]) => isPresent(item) || isKnown(id, item));
    }

    #sort(order: string[]): void {
        const items = new Map(this.#log.map((item) => [identity(item), item]));
        this.#log = order.map((id) => items.get(id)!);
        for (const id of order) {
            const key = items.get(id)!.key ?? this.#binaryKeys.get(id)!;
            const value = Map.prototype.get.call(this.#values, key);
            if (this.#values.delete(key)) this.#values.set(key, value);
        }
    }

    #store(id: string, item: ListedKey): void {
        const { key: text, key_base64, siblings, context, conflicts, types } = fullForm(item);
        this.#log.push({ key: text, key_base64, siblings, context, conflicts, types });
        const key = text ?? this.#binaryKeys.get(id) ?? keyOf(item);
        this.#errors.delete(key);
        if (!siblings?.length) {
            this.#values.delete(key);
            this.#binaryKeys.delete(id);
            return;
        }
        if (text === undefined) this.#binaryKeys.set(id, key);
        try {
            this.#values.set(key, this.decode({ ...item, siblings, conflicts }));
        } catch (error) {
            if (error instanceof WrongKind) throw error;
            this.#values.delete(key);
            this.#errors.set(key, errorFrom(error));
        }
    }

    /** A plain `Map` with hidden members, because a subclass would not be equal to one, or survive `postMessage`. */
    #view(cursor: string, isSynced: boolean): View<R> {
        const view = this.inPlace ? this.#values : new Map(this.#values);
        const errors = this.inPlace ? this.#errors : new Map(this.#errors);
        const { source } = this;
        const log = this.#log;
        const { length } = log;
        const toJSON = (): StoredView => {
            return { version: STORED_VERSION, ...source, cursor, items: stringify(latest(log.slice(0, length))) };
        };
        const get = (key: Data) => {
            if (errors.has(key)) throw errors.get(key);
            return Map.prototype.get.call(view, key);
        };
        const members = { cursor, isSynced, errors, toJSON, ...(errors.size > 0 && { get }) };
        for (const [name, value] of Object.entries(members)) {
            Object.defineProperty(view, name, { value, configurable: true, writable: true });
        }
        return view as View<R>;
    }
}

/** Throws a `TypeError` unless `stored` is a view of this source. */
export function loadView(stored: StoredView | View<unknown> | string, source: Source): Difference {
    let view: StoredView;
    let changes: Difference['changes'];
    try {
        if (stored instanceof Uint8Array) throw new Error('found bytes; read the file as UTF-8');
        if (stored instanceof Map && !stored.toJSON) throw new Error('found a copy of a view; store its `toJSON()`');
        view = stored instanceof Map ? stored.toJSON() : typeof stored === 'string' ? JSON.parse(stored) : stored;
        if (view.version !== STORED_VERSION || typeof view.cursor !== 'string') throw new Error('unknown format');
        changes = new Map((parse(view.items) as unknown[]).map(checked).map((item) => [identity(item), item]));
    } catch (cause) {
        throw new TypeError(`\`stored\` is not the JSON of a view: ${errorFrom(cause).message}`, { cause });
    }
    if (view.keyspace !== source.keyspace || view.prefix_base64 !== source.prefix_base64) {
        throw new TypeError('`stored` is a view of another keyspace or prefix');
    }
    if (view.where !== source.where) throw new TypeError('`stored` is a view with another `where`');
    if (view.part !== source.part) throw new TypeError('`stored` is a view with another key, order or limit');
    return { changes, isReset: true, cursor: view.cursor };
}

function checked(item: unknown): ListedKey {
    const hasKey = isObject(item) && typeof (item.key ?? item.key_base64) === 'string';
    if (!hasKey || !Array.isArray(item.siblings)) throw new Error('an item is malformed');
    return item;
}

/** The last item of each key that exists. */
function latest(log: ListedKey[]): ListedKey[] {
    return [...new Map(log.map((item) => [identity(item), item])).values()].filter((item) => item.siblings?.length);
}
