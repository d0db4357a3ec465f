import { type Data, toBase64 } from './bytes.js';
import { Document, Documents } from './documents.js';
import type { Handle, Register } from './handle.js';
import { fullForm, isPresent } from './items.js';
import { copyOf, parse } from './json.js';
import { checkArithmetic, longDecimals } from './numbers.js';
import { checkSurplus } from './options.js';
import type { Transport } from './transport.js';
import type { BatchInput, ConditionInput, EditInput, ListedKey } from './wire.js';

/** One attempt of a transaction in certified keyspaces. Its reads include its own writes. */
export class Transaction {
    readonly #transport: Transport;
    readonly #reads = new Map<string, Promise<ListedKey>>();
    readonly #conditions = new Map<string, ConditionInput>();
    readonly #edits = new Map<string, EditInput>();
    readonly #documents = new Map<string, Document<unknown>>();
    readonly #longDecimals = new Set<string>();
    #hasEnded = false;

    /** @internal */
    constructor(transport: Transport) {
        this.#transport = transport;
    }

    async get<T, R>(handle: Register<T, R>, key: Data): Promise<R> {
        const id = this.#idOf(handle, key);
        const edit = this.#edits.get(id);
        if (edit) {
            const siblings = edit.delete ? [] : [{ ...edit, gtid: '', hlc: '', server_id: 0 }];
            const types = (await this.#reads.get(id))?.types;
            return this.#record(id, handle.decode({ ...handle.place(key), siblings, conflicts: {}, types }));
        }
        const read = this.#reads.get(id) ?? handle.read(key).then(fullForm);
        this.#reads.set(id, read);
        const item = await read;
        this.#require(handle, key, isPresent(item), item.context);
        return this.#record(id, handle.decode(item));
    }

    put<T>(handle: Register<T, unknown>, key: Data, value: T): void {
        checkSurplus(arguments[3]);
        const id = this.#idOf(handle, key);
        if (this.#longDecimals.size > 0 && handle instanceof Documents) {
            const { text, types = [] } = this.#documents.get(id) ?? {};
            checkArithmetic(copyOf(value), text ? [parse(text)] : [], types, '', this.#longDecimals);
        }
        this.#edits.set(id, handle.putting(key, value));
    }

    /** Puts a document, on the condition that it is unchanged since its read. */
    save<T>(handle: Documents<T>, document: Document<T>, value = document.value): void {
        checkSurplus(arguments[3]);
        const { key, exists, context } = handle.own(document);
        if (context) this.#require(handle, key, exists, context);
        this.put(handle, key, handle.edited(document, value) as T);
    }

    delete(handle: Handle<unknown>, key: Data): void {
        this.#edits.set(this.#idOf(handle, key), { ...handle.place(key), delete: true });
    }

    /** @internal */
    end(): BatchInput {
        this.#hasEnded = true;
        return { edits: [...this.#edits.values()], conditions: [...this.#conditions.values()] };
    }

    /** Keeps what `put` needs to check the program's arithmetic. */
    #record<R>(id: string, read: R): R {
        if (read instanceof Document) {
            this.#documents.set(id, read);
            if (read.types) longDecimals(read.value, read.types).forEach((long) => this.#longDecimals.add(long));
        }
        return read;
    }

    #require(handle: Handle<unknown>, key: Data, exists: boolean, context?: string | null): void {
        const check = exists ? { context: context ?? undefined } : { absent: true };
        this.#conditions.set(`${this.#idOf(handle, key)} ${check.context}`, { ...handle.place(key), ...check });
    }

    #idOf(handle: Handle<unknown>, key: Data): string {
        if (this.#hasEnded) throw new TypeError('the transaction has ended; is an `await` missing in its function?');
        handle.checkClient(this.#transport);
        return `${handle.keyspace} ${toBase64(key)}`;
    }
}
