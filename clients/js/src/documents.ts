// Documents, their edits and their conflicts.

import { type Data, keyOf, keyText, toBase64, toBytes } from './bytes.js';
import { json } from './codecs.js';
import { difference, overlaps } from './difference.js';
import { mayHaveWritten, OpenConflictError, WrongKind } from './errors.js';
import { type Hold, nameOf, Register, type WriteOptions } from './handle.js';
import { isObject, type Json, type JsonObject, parse, stringify } from './json.js';
import { checkOptions } from './options.js';
import type { Transport } from './transport.js';
import type { CandidateObject, EditInput, FieldInput, KeyText, ListedKey } from './wire.js';
import { claimOf, hasCode, inOrder, writeOnce } from './writes.js';

const DUMP_VERSION = 1;

/** The result of a resolver that removes the field. */
export const REMOVE: unique symbol = Symbol('REMOVE');

/** One of the concurrent values of a field. */
export interface Candidate {
    value: Json;
    /** The member that accepted the write. */
    serverId: number;
    gtid: string;
    hlc: string;
}

/** Functions by JSON Pointer. Each returns one of a field's candidates, a new value, or `REMOVE`. */
export type Resolvers = Record<string, (candidates: Candidate[]) => Candidate | Json | typeof REMOVE>;

export interface UpdateOptions extends WriteOptions {
    /** Resolves these conflicts first, as a separate write. */
    resolve?: Resolvers;
}

export interface EditOptions<T> extends UpdateOptions {
    /** What an absent key starts as. Default: an empty object. */
    default?: T;
}

/** One read of a document. */
export class Document<T> {
    readonly key: Data;
    /** `undefined` if the key is absent. */
    value: T | undefined;
    readonly exists: boolean;
    /** The values of each field whose conflict no rule merges, by JSON Pointer. */
    readonly conflicts: Record<string, Candidate[]>;
    /** @internal */
    readonly keyspace: string;
    /** @internal */
    readonly context: string | undefined;
    /** @internal */
    readonly text: string | undefined;
    /** @internal */
    isSaved = false;

    /** @internal */
    constructor(keyspace: string, item: ListedKey) {
        if (!item.conflicts) throw new WrongKind(`keyspace ${JSON.stringify(keyspace)} has no documents`);
        const conflicts = Object.entries(item.conflicts).map(([path, all]) => [path, all.map(candidateOf)]);
        this.key = keyOf(item);
        this.keyspace = keyspace;
        this.context = item.context ?? undefined;
        this.text = item.siblings?.[0]?.value;
        this.exists = this.text !== undefined;
        this.value = this.text === undefined ? undefined : (parse(this.text) as T);
        this.conflicts = Object.fromEntries(conflicts);
    }

    /** This read and its present `value` as JSON text, for `Documents.restore`. */
    dump(): string {
        const { keyspace, context, text, value, conflicts, isSaved } = this;
        const key = keyText(this.key);
        return stringify({ version: DUMP_VERSION, keyspace, key, context, text, value, conflicts, isSaved });
    }
}

/** A `doc` keyspace: concurrent changes of different fields merge. Stored documents are not checked against `T`. */
export class Documents<T = JsonObject> extends Register<T, Document<T>> {
    constructor(transport: Transport, keyspace: string) {
        super(transport, keyspace, json<T>());
    }

    /**
     * Passes the document to `change`, which modifies it, and writes the changed fields. The objects that `change`
     * receives have no prototype. In a certified keyspace, it can run several times.
     */
    edit(key: Data, change: (draft: T) => unknown, options: EditOptions<T> = {}): Promise<void> {
        return this.holding(key, async (hold) => {
            const document = await this.#getResolved(hold.key, hold.waitedMs, options.resolve);
            const initial = document.text ?? stringify(options.default ?? {});
            const draft = parse(initial, true) as T;
            await hold.callBack(() => change(draft));
            const staysAbsent = !document.exists && initial === '{}' && stringify(draft) === '{}';
            if (!staysAbsent) await this.#save(hold.write, document, draft, options);
        });
    }

    /** Like `edit`, with a function that returns the new document. An absent key is `undefined`. */
    update(key: Data, change: (current: T | undefined) => T | Promise<T>, options: UpdateOptions = {}): Promise<T> {
        return this.holding(key, async (hold) => {
            const document = await this.#getResolved(hold.key, hold.waitedMs, options.resolve);
            const value = await hold.callBack(() => change(document.value));
            await this.#save(hold.write, document, value, options);
            return value;
        });
    }

    /** Writes the fields in which `value` differs from an earlier read. Each read can be saved once. */
    async save(document: Document<T>, value = document.value, options?: WriteOptions): Promise<void> {
        await this.#save((edit) => this.write(edit), document, value, options);
    }

    /** The document whose `dump` returned this text, which can be saved as if it had been kept in memory. */
    restore(dump: string): Document<T> {
        const stored = parseDump(dump);
        const siblings = stored.text === undefined ? [] : [{ value: stored.text, gtid: '', hlc: '', server_id: 0 }];
        const item = { ...stored.key, context: stored.context, siblings, conflicts: {} };
        const { value, conflicts, isSaved } = stored;
        return this.own(Object.assign(new Document<T>(stored.keyspace, item), { value, conflicts, isSaved }));
    }

    /** Applies a JSON merge patch, in which `null` removes a field. It replaces all values of the fields it names. */
    async patch(key: Data, patch: JsonObject, options: WriteOptions = {}): Promise<void> {
        const { ttl } = checkOptions(options);
        await this.write({ ...this.place(key), patch: parse(stringify(patch)), ttl });
    }

    /**
     * Resolves the open conflicts that have a resolver. If a person decides, pass the document that they saw: a value
     * that was written since then is kept.
     */
    async resolve(target: Data | Document<T>, resolvers: Resolvers): Promise<void> {
        const place = this.place(target instanceof Document ? target.key : target);
        await inOrder(this.transport, [claimOf(place)], async (waitedMs) => {
            if (target instanceof Document) await this.#resolve(this.own(target), resolvers);
            else await this.#getResolved(keyOf(place), waitedMs, resolvers);
        });
    }

    /** @internal */
    decode(item: ListedKey): Document<T> {
        return new Document(this.keyspace, item);
    }

    /** @internal */
    saving(document: Document<T>, value: T | undefined, options: WriteOptions = {}): EditInput | undefined {
        const { ttl } = checkOptions(options);
        const { key, context, text, conflicts, isSaved } = this.own(document);
        // A second difference from the same read would omit a field that was changed back.
        if (isSaved) throw new TypeError('this read of the document was already saved; read it again, or use `edit`');
        const fields = difference(text === undefined ? undefined : parse(text), parse(stringify(value)));
        const open = Object.keys(conflicts).filter((path) => fields.some((field) => overlaps(path, field.path)));
        if (open.length > 0) {
            const message = `${nameOf(keyText(key))} has an open conflict in ${JSON.stringify(open)}`;
            throw new OpenConflictError(open, `${message}, so nothing was written; resolve it first`);
        }
        if (fields.length === 0) return ttl === undefined ? undefined : { ...this.place(key), ttl };
        document.isSaved = true;
        return { ...this.place(key), context, fields, ttl };
    }

    /** @internal */
    own(document: Document<T>): Document<T> {
        if (document.keyspace !== this.keyspace) throw new TypeError('the document was not read from this keyspace');
        return document;
    }

    async #save(write: Hold['write'], document: Document<T>, value = document.value, options?: WriteOptions) {
        const edit = this.saving(document, value, options);
        try {
            if (edit) await write(edit);
        } catch (error) {
            if (!mayHaveWritten(error)) document.isSaved = false;
            throw error;
        }
    }

    async #getResolved(key: Data, waitedMs: number, resolvers: Resolvers = {}): Promise<Document<T>> {
        const document = this.decode(await this.read(key, waitedMs));
        try {
            if (!(await this.#resolve(document, resolvers))) return document;
        } catch (error) {
            // Another client was faster.
            if (!hasCode(error, ['no-conflict'])) throw error;
        }
        return this.get(key);
    }

    /** Returns whether anything was written. */
    async #resolve(document: Document<T>, resolvers: Resolvers): Promise<boolean> {
        const paths = Object.keys(resolvers).filter((path) => Object.hasOwn(document.conflicts, path));
        const fields = paths.map((path): FieldInput => {
            const candidates = document.conflicts[path];
            const result = resolvers[path]([...candidates]);
            if (result === REMOVE) return { path };
            const chosen = candidates.find((candidate) => candidate === result);
            return { path, value: stringify(chosen ? chosen.value : result, path) };
        });
        if (fields.length === 0) return false;
        const place = toBase64(Uint8Array.from([...toBytes(`${this.keyspace}/`), ...toBytes(document.key)]));
        const id = place.replaceAll('+', '-').replaceAll('/', '_').replaceAll('=', '');
        const body = stringify({ context: document.context, fields });
        const lane = `write ${this.keyspace}`;
        await writeOnce(this.transport, { lane }, { method: 'POST', path: `/v1/conflicts/${id}/resolve`, body });
        return true;
    }
}

interface Dump extends Pick<Document<Json>, 'keyspace' | 'context' | 'text' | 'value' | 'conflicts' | 'isSaved'> {
    key: KeyText;
}

function parseDump(dump: string): Dump {
    const invalid = (cause?: unknown) => new TypeError('expected the text of `Document.dump`', { cause });
    let stored: unknown;
    try {
        stored = parse(dump);
    } catch (cause) {
        throw invalid(cause);
    }
    if (!isObject(stored) || stored.version !== DUMP_VERSION) throw invalid();
    if (!isObject(stored.key) || !isObject(stored.conflicts)) throw invalid();
    return stored as unknown as Dump;
}

function candidateOf({ value, server_id, gtid, hlc }: CandidateObject): Candidate {
    return { value: value as Json, serverId: server_id, gtid, hlc };
}
