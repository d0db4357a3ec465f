// The handle with which a page reads and edits stored documents.

import type { Filter, Where } from '../conditions.js';
import type { Candidate, Resolvers } from '../documents.js';
import type { JsonObject } from '../json.js';
import { checkSurplus, OPTIONS } from '../options.js';
import { LocalBatch } from './batch.js';
import type { Copy } from './copy.js';

/**
 * The documents that the device keeps.
 *
 * Until its first download is complete, a new selection shows the matching documents of the device's other copies.
 * `due: atLeast(today)` therefore works offline on the next day. That estimate reads dates in UTC.
 */
export interface Selection {
    prefix?: string;
    /**
     * Nodes evaluate it, so a document that an edit makes stop matching leaves after its upload.
     *
     * Suppose that Ada's device selects the open jobs. A closed job leaves her list, but still exists.
     *
     * If Ada closes the job herself, her device keeps her last version. Her next edit, such as an Undo, starts from
     * that version, even with a `default`. The edit is held if the job was deleted since.
     *
     * If Bob closes the job, Ada's device no longer has it. The same is true of any document before the first download
     * is complete.
     *
     * - Ada can still save a form that is open.
     * - An `edit` with a `default` applies its difference from that default. The sums of an object or element that the
     *   default does not have count as additions.
     * - Her `update`, her `delete` and an `edit` without a `default` are held. So is an `edit` that assigns a total to
     *   a sum. To tell that from an addition, the store runs the function twice.
     */
    where?: Where | Filter;
}

/**
 * A document with the page's own edits. It is frozen: all readers share the object until the document changes.
 *
 * Two reads of an unchanged document are therefore the same object.
 */
export interface LocalDocument<T> {
    readonly key: string;
    readonly value: T;
    readonly exists: boolean;
    /** The values of each field whose conflict no rule merges, by JSON Pointer. */
    readonly conflicts: Record<string, Candidate[]>;
    /** Whether it has edits that no node has acknowledged. */
    readonly isPending: boolean;
}

/** The stored documents of one selection. No call waits for a node. */
export class LocalDocuments<T = JsonObject> {
    /** @internal */
    readonly copy: Copy;

    /** @internal */
    constructor(copy: Copy) {
        this.copy = copy;
    }

    /** Calls the listener after each change. Returns the function that unsubscribes. A closed handle opens again. */
    readonly subscribe = (listener: () => void): (() => void) => {
        // React's StrictMode runs the cleanups of effects, and then subscribes again.
        if (!this.copy.isOpen) this.copy.retain(this);
        return this.copy.mirror.listeners.add(listener);
    };

    /**
     * The existing documents in the order of their keys. It is the same array until one of them changes.
     *
     * The array and the documents are frozen, so sort a copy.
     */
    readonly snapshot = (): readonly LocalDocument<T>[] => this.copy.mirror.list() as LocalDocument<T>[];

    /** A document as the page shows it now. While `Status.isLoading`, an existing one can still be absent. */
    peek(key: string): LocalDocument<T | undefined> {
        this.copy.checkKey(key);
        return this.copy.mirror.document(key) as LocalDocument<T | undefined>;
    }

    /** Like `peek`, after the stored documents and the edits of other tabs are loaded. */
    async get(key: string): Promise<LocalDocument<T | undefined>> {
        await this.copy.host.edits.waiting;
        await this.copy.host.refresh();
        return this.peek(key);
    }

    /**
     * Passes the document to the synchronous function `change`, which modifies it. The result is shown immediately, and
     * the promise resolves when it is stored on the device. If another tab comes first, `change` runs again.
     *
     * Until the result is stored, the browser asks before it leaves the page. If two devices create the same key, both
     * add their sums, so pass the initial numbers as the `default`, which counts once.
     *
     * A declared number can be set to a string, such as the text of an input. This tab then shows `"10."` as it was
     * typed, so apply `Number` before you compute with a shown value. `change` always receives the number.
     *
     * In these cases, the edit throws and stores nothing:
     *
     * - `RejectedError`: a type, a required field or a size limit forbids the edit. The store uses the schema that it
     *   last downloaded. An empty input has the value `""`, so store `null` in a `time` or a `number` instead.
     * - `OpenConflictError`: the edit changes a field whose conflict is not resolved.
     * - `StoreError`: IndexedDB fails, or the keyspace of the documents or its grant is missing or unsuitable.
     */
    async edit(key: string, change: (draft: T) => unknown, options: { default?: T } = {}): Promise<void> {
        await this.#batch().edit(this, key, change, options).commit();
    }

    /** Like `edit`, with a function that returns the new document. */
    async update(key: string, change: (current: T | undefined) => T, options: { default?: T } = {}): Promise<void> {
        await this.#batch().update(this, key, change, options).commit();
    }

    /**
     * Stores the fields in which `value` differs from an earlier read, and keeps later changes.
     *
     * Pass the read itself, not a clone or a proxy. Several forms can save one read. A later save throws a `TypeError`
     * if it may repeat a form: if it changes nothing, a sum that an earlier save has changed, or only some of the
     * fields of that save.
     */
    async save(document: LocalDocument<T | undefined>, value: T): Promise<void> {
        checkSurplus(arguments[2], OPTIONS.localEdit);
        await this.#batch().save(this, document, value).commit();
    }

    /** Deletes the document that the page shows. If another writer changes it first, the delete is held. */
    async delete(key: string): Promise<void> {
        await this.#batch().delete(this, key).commit();
    }

    /** Resolves the shown conflicts that have a resolver. A value that the page has not shown is kept. */
    async resolve(key: string, resolvers: Resolvers): Promise<void> {
        await this.#batch().resolve(this, key, resolvers).commit();
    }

    /** Ends the download in this tab. With `erase`, it also removes the copy. Pending edits are still uploaded. */
    async close(options: { erase?: boolean } = {}): Promise<void> {
        const { host, scope } = this.copy;
        await this.copy.release(this);
        if (options.erase) await host.database.write((tx) => tx.eraseCopy(scope.id));
    }

    #batch(): LocalBatch {
        return new LocalBatch(this.copy.host.edits);
    }
}
