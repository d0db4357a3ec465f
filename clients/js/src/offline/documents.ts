// The handle with which a page reads and edits stored documents.

import { toBytes } from '../bytes.js';
import type { Filter, Where } from '../conditions.js';
import { type Candidate, checkConflicts, checkEditedInPlace, resolutions, type Resolvers } from '../documents.js';
import { setAt } from '../elements.js';
import { type JsonObject, parse, stringify } from '../json.js';
import { type Types, withNumbers, withSpelling } from '../numbers.js';
import { checkOptions, OPTIONS } from '../options.js';
import type { Mirror, Outcome } from './mirror.js';
import { type Draft, parsed, textOf } from './records.js';

/** The documents that the device keeps. */
export interface Selection {
    prefix?: string;
    /** Nodes evaluate it, so a document that an edit makes stop matching leaves after its upload. */
    where?: Where | Filter;
}

/** A document with the page's own edits. It is frozen: all readers share the object until the document changes. */
export interface LocalDocument<T> {
    readonly key: string;
    readonly value: T;
    readonly exists: boolean;
    /** The values of each field whose conflict no rule merges, by JSON Pointer. */
    readonly conflicts: Record<string, Candidate[]>;
    /** Whether it has edits that no node has acknowledged. */
    readonly isPending: boolean;
}

/** What a handle needs of its store. */
interface Owner {
    /** Throws if the handle accepts no edits. */
    check(): void;
    /** Stores the waiting edits, and loads the changes of other tabs. */
    refresh(): Promise<void>;
    publish(): void;
    close(erase: boolean): Promise<void>;
}

/** The stored documents of one selection. No call waits for a node. */
export class LocalDocuments<T = JsonObject> {
    readonly #mirror: Mirror;
    readonly #owner: Owner;
    /** The last call that has to wait for the first load. Later calls must not overtake it. */
    #waiting?: Promise<unknown>;

    /** @internal */
    constructor(mirror: Mirror, owner: Owner) {
        this.#mirror = mirror;
        this.#owner = owner;
    }

    /** Calls the listener after each change. Returns the function that unsubscribes. */
    readonly subscribe = (listener: () => void): (() => void) => this.#mirror.listeners.add(listener);

    /** The existing documents in the order of their keys. It is the same array until one of them changes. */
    readonly snapshot = (): readonly LocalDocument<T>[] => this.#mirror.list() as LocalDocument<T>[];

    /** A document as the page shows it now. While `Status.isLoading`, an existing one can still be absent. */
    peek(key: string): LocalDocument<T | undefined> {
        this.#checkKey(key);
        return this.#mirror.document(key) as LocalDocument<T | undefined>;
    }

    /** Like `peek`, after the stored documents and the edits of other tabs are loaded. */
    async get(key: string): Promise<LocalDocument<T | undefined>> {
        await this.#waiting;
        await this.#owner.refresh();
        return this.peek(key);
    }

    /**
     * Passes the document to the synchronous function `change`, which modifies it. The result is shown immediately, and
     * the promise resolves when it is stored on the device. If another tab comes first, `change` runs again.
     */
    edit(key: string, change: (draft: T) => unknown, options: { default?: T } = {}): Promise<void> {
        return this.#modify(key, options, (text = '{}', types) => {
            const document = withNumbers(parse(text, true), types) as T;
            checkEditedInPlace(synchronous(change(document)), document, text, types);
            return document;
        });
    }

    /** Like `edit`, with a function that returns the new document. */
    update(key: string, change: (current: T | undefined) => T, options: { default?: T } = {}): Promise<void> {
        return this.#modify(key, options, (text, types) => {
            return synchronous(change(withNumbers(parsed(text), types) as T | undefined));
        });
    }

    /** Deletes the document that the page shows. If another writer changes it first, the delete is held. */
    delete(key: string): Promise<void> {
        return this.#change(key, () => ({ value: undefined }));
    }

    /** Resolves the shown conflicts that have a resolver. A value that the page has not shown is kept. */
    resolve(key: string, resolvers: Resolvers): Promise<void> {
        return this.#change(key, (draft) => {
            const fields = resolutions(draft.conflicts, resolvers, draft.origin.types);
            let document = parsed(draft.value, true);
            for (const { path, value } of fields) document = setAt(document, path, parsed(value, true));
            return { value: textOf(document), resolved: fields.map(({ path }) => path) };
        });
    }

    /** Ends the download in this tab. With `erase`, it also removes the copy. Pending edits are still uploaded. */
    async close(options: { erase?: boolean } = {}): Promise<void> {
        await this.#owner.close(options.erase ?? false);
    }

    #modify(key: string, options: { default?: T }, change: (text?: string, types?: Types) => T): Promise<void> {
        return this.#change(key, (draft) => {
            checkOptions(options, OPTIONS.localEdit);
            const initial = draft.value ?? textOf(options.default);
            const { types } = draft.origin;
            let value = stringify(change(initial, types));
            if (types) value = stringify(withSpelling(parse(value), parsed(initial), types));
            if (initial === undefined && value === '{}') return { value: undefined };
            if (draft.value === undefined) return { value, default: initial };
            checkConflicts(key, draft.conflicts, parse(draft.value), parse(value));
            return { value };
        });
    }

    async #change(key: string, change: (draft: Draft) => Outcome): Promise<void> {
        this.#checkKey(key);
        this.#owner.check();
        if (!this.#mirror.isLoaded || this.#waiting) {
            const loaded = this.#owner.refresh();
            const waiting = loaded.catch(() => {});
            this.#waiting = waiting;
            try {
                await loaded;
            } finally {
                if (this.#waiting === waiting) this.#waiting = undefined;
            }
        }
        const stored = this.#mirror.edit(key, change);
        this.#owner.publish();
        void this.#owner.refresh();
        // The edit is shown already, so the browser must ask before it leaves the page without it.
        const warn = (event: Event) => event.preventDefault();
        globalThis.addEventListener?.('beforeunload', warn);
        try {
            await stored;
        } finally {
            globalThis.removeEventListener?.('beforeunload', warn);
        }
    }

    #checkKey(key: string): void {
        const { prefix } = this.#mirror.scope;
        if (typeof key !== 'string' || toBytes(key).length === 0) throw new TypeError('a key is a non-empty string');
        if (key.startsWith(prefix)) return;
        throw new TypeError(`the key ${stringify(key)} does not begin with the handle's prefix ${stringify(prefix)}`);
    }
}

function synchronous<R>(result: R): R {
    if (result instanceof Promise) throw new TypeError('the function must be synchronous, so nothing was stored');
    return result;
}
