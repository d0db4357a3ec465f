import type { Data } from './bytes.js';
import type { Document, Documents } from './documents.js';
import { mayHaveWritten } from './errors.js';
import { type Handle, Register, type ReplaceOptions, type WriteOptions } from './handle.js';
import { copyOf, type JsonInput, type Patch } from './json.js';
import type { Counters, Sets, Siblings, SiblingsOptions } from './kinds.js';
import { checkOptions, checkSurplus, OPTIONS } from './options.js';
import type { Transport } from './transport.js';
import type { ConditionInput, EditInput } from './wire.js';
import { commit } from './writes.js';

export interface BatchOptions {
    /** Allows conditions on keys that are neither certified nor owned. They hold on one node only. */
    local?: boolean;
}

/**
 * Changes of several keys, which `commit` writes atomically.
 *
 * The handles must come from the same `connect` as the batch's client. If the batch has a condition on a key, its `put`
 * or `delete` of that key replaces all siblings.
 */
export class Batch {
    readonly #transport: Transport;
    readonly #options: BatchOptions;
    readonly #edits: EditInput[] = [];
    readonly #conditions: ConditionInput[] = [];
    readonly #saved: Document<unknown>[] = [];
    #isCommitted = false;

    /** @internal */
    constructor(transport: Transport, options: BatchOptions) {
        this.#transport = transport;
        this.#options = checkOptions(options, OPTIONS.batch);
    }

    put<T>(handle: Siblings<T>, key: Data, value: T, options?: WriteOptions & SiblingsOptions): this;
    put<T>(handle: Register<T, unknown>, key: Data, value: T, options?: WriteOptions & ReplaceOptions): this;
    put<T>(handle: Register<T, unknown>, key: Data, value: T, options?: WriteOptions & ReplaceOptions): this {
        this.#check(handle);
        return this.#edit(handle.superseding(key, value, options));
    }

    patch<T>(handle: Documents<T>, key: Data, patch: Patch, options: WriteOptions = {}): this {
        this.#check(handle);
        const { ttl } = checkOptions(options, OPTIONS.patch);
        return this.#edit({ ...handle.place(key), patch: copyOf(patch), ttl });
    }

    save<T>(handle: Documents<T>, document: Document<T>, value = document.value, options?: WriteOptions): this {
        this.#check(handle);
        this.#edit(handle.saving(document, value, options));
        if (document.isSaved) this.#saved.push(document);
        return this;
    }

    /** As `Documents.add`. */
    addToField<T>(handle: Documents<T>, key: Data, path: string, amount: number | bigint): this {
        this.#check(handle);
        return this.#edit(handle.adding(key, path, amount));
    }

    /** As `Documents.set`. */
    setField<T>(handle: Documents<T>, key: Data, path: string, value: JsonInput): this {
        this.#check(handle);
        return this.#edit(handle.setting(key, path, value));
    }

    delete<T>(handle: Siblings<T>, key: Data, options?: SiblingsOptions): this;
    delete<T>(handle: Register<T, unknown>, key: Data, options?: ReplaceOptions): this;
    delete(handle: Handle<unknown>, key: Data): this;
    delete(handle: Handle<unknown>, key: Data, options?: SiblingsOptions): this {
        this.#check(handle);
        if (handle instanceof Register) return this.#edit(handle.deleting(key, options));
        return this.#edit({ ...handle.place(key), delete: true });
    }

    increment(handle: Counters, key: Data, amount: number | bigint): this {
        this.#check(handle);
        return this.#edit(handle.adding(key, amount));
    }

    add<T>(handle: Sets<T>, key: Data, ...elements: T[]): this {
        this.#check(handle);
        return this.#edit(handle.changing(key, 'add_base64', elements));
    }

    remove<T>(handle: Sets<T>, key: Data, ...elements: T[]): this {
        this.#check(handle);
        return this.#edit(handle.changing(key, 'remove_base64', elements));
    }

    requireAbsent(handle: Handle<unknown>, key: Data): this {
        this.#check(handle);
        this.#conditions.push({ ...handle.place(key), absent: true });
        return this;
    }

    requireValue<T>(handle: Register<T, unknown>, key: Data, value: T): this {
        this.#check(handle);
        this.#conditions.push(handle.putting(key, value));
        return this;
    }

    /** Writes all changes or none. A batch can be committed once. */
    async commit(): Promise<void> {
        checkSurplus(arguments[0]);
        this.#checkOpen();
        this.#isCommitted = true;
        if (this.#edits.length + this.#conditions.length === 0) return;
        const batch = { edits: this.#edits, conditions: this.#conditions, local: this.#options.local };
        try {
            await commit(this.#transport, batch);
        } catch (error) {
            if (!mayHaveWritten(error)) this.#saved.forEach((document) => (document.isSaved = false));
            throw error;
        }
    }

    #edit(edit: EditInput | undefined): this {
        if (edit) this.#edits.push(edit);
        return this;
    }

    #check(handle: Handle<unknown>): void {
        this.#checkOpen();
        handle.checkClient(this.#transport);
    }

    #checkOpen(): void {
        if (this.#isCommitted) throw new TypeError('the batch was already committed; start a new one');
    }
}
