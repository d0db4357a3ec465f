// Documents, their edits and their conflicts.

import { v4 as uuid4 } from 'uuid';
import { PrintedPatch } from './body.js';
import { type Data, keyOf, keyText, toBase64, toBytes } from './bytes.js';
import { json } from './codecs.js';
import { awaitConcern, withConcern } from './concern.js';
import { comparedPaths, conditionsOf, defaultsOf, pathOf, type Filter, type Where } from './conditions.js';
import type { View } from './copy.js';
import { typesOfDefault } from './defaults.js';
import { difference, entersArray, isEqual, isWithin, overlaps } from './difference.js';
import { differsAt, isInArray, setAt, valueAt, withWildcards } from './elements.js';
import { ConditionFailedError, mayHaveWritten, OpenConflictError, RejectedError, WrongKind } from './errors.js';
import { type Hold, nameOf, Register, type ScanOptions, type WriteOptions } from './handle.js';
import { type Form, JSON_HEADERS, siblingsOf } from './items.js';
import { copyOf, isObject, type Json, type JsonInput, type JsonObject, parse, type Patch, stringify } from './json.js';
import type { LiveQueryOptions } from './live.js';
import type { DocumentModel } from './model.js';
import { checkArithmetic, isDecimal, type Types, withNumbers, withSpelling } from './numbers.js';
import { checkOptions, checkSurplus, type OptionNames, OPTIONS } from './options.js';
import { foundPages, totals } from './queries.js';
import type { QueryOptions, KeyRange, Plan, Total, TotalsOptions } from './queries.js';
import { report, type ReportOptions, type ReportRow } from './reports.js';
import { readLane } from './queue.js';
import type { Transport } from './transport.js';
import type { CandidateObject, EditInput, FieldInput, KeyText, ListedKey, Record as KeyRecord } from './wire.js';
import { claimOf, commitNow, commitReporting, hasCode, inOrder, untilUnchanged, writeOnce } from './writes.js';

const DUMP_VERSION = 1;
const PAGE_DOCUMENTS_DEFAULT = 100;

/** The result of a resolver that removes the field. */
export const REMOVE: unique symbol = Symbol('REMOVE');

/** One of the concurrent values of a field. */
export interface Candidate {
    value: Json;
    /** The member that accepted the write. */
    serverId: number;
    gtid: string;
    hlc: string;
    /**
     * The stored JSON, if `value` has numbers for its strings.
     * @internal
     */
    text?: string;
}

/** An object or array that reads omit because it lacks a required field, as after a delete and an edit. */
export interface Remnant {
    /** Its JSON Pointer, which is empty for the whole document. */
    path: string;
    /** The JSON Pointer of the first missing field. */
    missing: string;
    /** The remaining values. */
    value: Json;
    /** The same values and their writes, by JSON Pointer. */
    fields: Record<string, Candidate[]>;
}

/**
 * Functions by the path of a field, in which `*` can stand for every element of a list. Each returns one of the field's
 * candidates, a new value, or `REMOVE`.
 */
export type Resolvers = Record<string, (candidates: Candidate[]) => Candidate | JsonInput | typeof REMOVE>;

export interface UpdateOptions extends WriteOptions {
    /** Resolves these conflicts first, as a separate write. */
    resolve?: Resolvers;
}

export interface EditOptions<T> extends UpdateOptions {
    /** What an absent key starts as. Default: an empty object. */
    default?: T;
}

export interface DocumentScanOptions extends ScanOptions {
    /** With `false`, the scan is faster, but its documents cannot be saved, resolved or dumped. */
    context?: boolean;
}

/** A part of the results of a query. */
export interface Page<T> extends Plan {
    items: [Data, Document<T>][];
    /** The option `after` for the next page, which can turn out to be empty. `null` at the end. */
    next: string | null;
}

/** What a save sends about its read, in addition to the context. */
interface Origin {
    /** The member that served the read. */
    serverId?: number;
    /** The identity that the read gets when it is dumped. */
    readId?: string;
    isOfView?: boolean;
    /** The JSON from which an absent key has started. */
    default?: string;
    defaultTypes?: Types;
    /** Whether an edit has resolved conflicts before the read, and still has to wait for their write concern. */
    followsResolution?: boolean;
}

/** One read of a document. */
export class Document<T> {
    readonly key: Data;
    /** `undefined` if the key is absent. */
    value: T | undefined;
    readonly exists: boolean;
    /** The values of each field whose conflict no rule merges, by JSON Pointer. */
    readonly conflicts: Record<string, Candidate[]>;
    /**
     * The incomplete parts that `value` omits. An absent key can have one. Only `get` returns remnants. They are not in
     * `conflicts`, and block no edit.
     */
    readonly remnants: Remnant[];
    /** @internal */
    readonly keyspace: string;
    /** @internal */
    readonly context: string | undefined;
    /**
     * The value as it was read, from which a save computes its changes.
     * @internal
     */
    readonly text: string | undefined;
    /** @internal */
    readonly types: Types | undefined;
    /** @internal */
    readonly isReadOnly: boolean;
    /** @internal */
    isSaved = false;
    /** @internal */
    readonly origin: Origin = {};

    /** @internal */
    constructor(keyspace: string, item: KeyRecord, isReadOnly = false, model?: DocumentModel) {
        const { siblings, document, conflicts } = item;
        const types = model ? model.types(item.types) : item.types;
        if (siblings && !conflicts) throw new WrongKind(`keyspace ${JSON.stringify(keyspace)} has no documents`);
        let text = siblings?.[0]?.value;
        if (document !== undefined && !isReadOnly) text ??= stringify(document);
        this.key = keyOf(item);
        this.keyspace = keyspace;
        this.context = item.context ?? undefined;
        this.text = text;
        this.isReadOnly = isReadOnly;
        this.types = types;
        const stored = document === undefined && text !== undefined ? parse(text) : document;
        this.value = returned(stored, types, model) as T | undefined;
        this.exists = this.value !== undefined;
        this.conflicts = conflicts ? candidatesOf(conflicts, types) : {};
        this.remnants = (item.remnants ?? []).map(({ path, missing, value, fields }) => {
            const converted = withNumbers(value, types, path) as Json;
            return { path, missing, value: converted, fields: candidatesOf(fields, types) };
        });
    }

    /**
     * This read and its present `value` as JSON text, for `Documents.restore`.
     *
     * With this text, a form keeps its unsaved changes across a reload.
     */
    dump(): string {
        checkWritable(this);
        const { keyspace, context, text, types, value, conflicts, remnants, isSaved } = this;
        const key = keyText(this.key);
        const readId = this.origin.readId ?? `${this.origin.serverId ?? 0}:${uuid4().replaceAll('-', '')}`;
        // A view gives one object to all its readers, so each dump is a read of its own.
        if (!this.origin.isOfView) this.origin.readId = readId;
        const read = { keyspace, key, context, text, types, value, conflicts, remnants, isSaved, readId };
        return stringify({ version: DUMP_VERSION, ...read });
    }
}

/**
 * A `doc` keyspace: concurrent changes of different fields merge. Stored documents are not checked against `T`.
 *
 * A handle with a model adds the model's defaults to what it reads and puts, and uses them in conditions, totals and
 * additions. It leaves a decimal as a string if the model says so. If a save replaces an object, as with the result of
 * zod's `parse`, the stored members that the model does not have stay, unless the new object is another variant.
 *
 * A read returns an integer beyond 2^53 as a `bigint`, and any other number as a `number`. A `Date` is stored and read
 * as its ISO string, and `-0` as `0`. A value that JSON cannot store is a `TypeError`, and nothing is written. Examples
 * are `NaN`, a `Map`, an instance of a class, and `undefined` in an array.
 *
 * `null` is stored, and `undefined` or `delete` removes a field. Only in `patch` does `null` remove a field.
 *
 * A declared number that is stored as a string is read as a number, so `+=` adds. An unchanged number and a chosen
 * candidate keep their stored spelling. Such a string in the `default` of an edit is converted too, which takes one
 * more request.
 *
 * If the string has more digits than a `number` can hold, it stays a string, so compute it with a library for decimals.
 * A save, a resolver or a transaction's `put` throws a `TypeError` for two mistakes with such a decimal:
 *
 * - A new string consists of the decimal and other numbers, as after `total += price`.
 * - A `number` of 16 or more digits, other than a safe integer, replaces the decimal, as after `price -= 1`.
 *
 * Other rounding is not detected, such as `total = price * 2`. Outside a transaction, `put`, `patch` and `set` have no
 * such check. A correct result can also look like joined digits: "33.33…" plus 100 is "133.33…". Store that result with
 * an exponent, as in `new Decimal(price).plus(100).toExponential()`.
 */
export class Documents<T = JsonObject> extends Register<T, Document<T>> {
    readonly #model?: DocumentModel;

    constructor(transport: Transport, keyspace: string, model?: DocumentModel) {
        super(transport, keyspace, json<T>());
        this.#model = model;
    }

    /** Yields keys in order with their documents, and fetches pages as needed. It is not a snapshot. */
    override scan(options: DocumentScanOptions = {}): AsyncGenerator<[Data, Document<T>]> {
        return this.entries(options, formOf(options, OPTIONS.scan));
    }

    /** Yields a map of all matching documents, and a new one after changes. Only one with a `limit` has an order. */
    override live(options: LiveQueryOptions = {}): AsyncGenerator<View<Document<T>>> {
        return super.live(options.where ? this.#withDefaults(options.where, options) : options);
    }

    /**
     * Yields the matching documents with their keys, and fetches pages as needed. It is not a snapshot.
     *
     * @example orders.find({ customer: 'ada', total: atLeast(100) }, { sort: 'created', reverse: true, limit: 20 })
     */
    async *find(where: Where | Filter, options: QueryOptions = {}): AsyncGenerator<[Data, Document<T>]> {
        const form = formOf(options, OPTIONS.find, where);
        for await (const { items } of this.#pages(where, options)) {
            for (const item of items) yield [keyOf(item), this.#found(item, form, options)];
        }
    }

    /**
     * Like `find`, but returns `limit` documents, by default 100, with a cursor. Only the last page has fewer.
     *
     * The cursor can be too long for a URL.
     */
    async findPage(where: Where | Filter, options: QueryOptions = {}): Promise<Page<T>> {
        const { limit = PAGE_DOCUMENTS_DEFAULT } = checkOptions(options, OPTIONS.find, where);
        if (limit === 0) throw new TypeError('the `limit` of a page must be at least 1');
        const form = formOf(options, OPTIONS.find, where);
        const page: Page<T> = { items: [], next: null, index: null, examined: 0 };
        for await (const part of this.#pages(where, { ...options, limit })) {
            for (const item of part.items) page.items.push([keyOf(item), this.#found(item, form, options)]);
            page.next = part.next;
            page.index = part.index;
            page.examined += part.examined;
        }
        return page;
    }

    /** Runs a query, and returns how it was served instead of its documents. */
    async explain(where: Where | Filter, options: QueryOptions = {}): Promise<Plan> {
        const plan: Plan = { index: null, examined: 0 };
        const query = { ...checkOptions(options, OPTIONS.find, where), context: false };
        for await (const part of this.#pages(where, query)) {
            plan.index = part.index;
            plan.examined += part.examined;
        }
        return plan;
    }

    /** The number of matching documents. */
    async count(where: Where | Filter, range: KeyRange = {}): Promise<number> {
        const { prefix, start, end, defaults } = checkOptions(range, OPTIONS.count, where);
        const [total] = await this.totals(where, { prefix, start, end, defaults });
        return total.count;
    }

    /** The sum of a field's numbers in the matching documents. The node adds exactly, and the client rounds once. */
    async sum(where: Where | Filter, field: string, range: KeyRange = {}): Promise<number | bigint> {
        const { prefix, start, end, defaults } = checkOptions(range, OPTIONS.sum, where);
        const [total] = await this.totals(where, { prefix, start, end, defaults, sum: pathOf(field) });
        return total.sum!;
    }

    /** The count and the sum for each value of the field `by`, in the order of those values. */
    async totals(where: Where | Filter, options: TotalsOptions = {}): Promise<Total[]> {
        return totals(this.transport, this.keyspace, where, this.#withDefaults(where, options));
    }

    /**
     * Sums, averages, least and greatest values for each group, as with `{ by: 'paid:day', sum: 'total' }`. Under a
     * `*`, only the elements that meet the conditions are grouped and measured.
     */
    report(where: Where | Filter, options: ReportOptions & { strings: true }): Promise<ReportRow<string>[]>;
    report(where: Where | Filter, options?: ReportOptions): Promise<ReportRow[]>;
    async report(where: Where | Filter, options: ReportOptions = {}): Promise<ReportRow<unknown>[]> {
        return report(this.transport, this.keyspace, where, this.#withDefaults(where, options));
    }

    /**
     * Passes the document to `change`, which modifies it, and writes the changed fields. If another write comes first,
     * as by deleting the document, `change` can run again. If `change` throws, its changes are not written.
     *
     * The objects that `change` receives have no prototype, so a field can have any name, including `__proto__`.
     *
     * Throws `OpenConflictError` if a changed field has an open conflict and no resolver. A conflict inside an element
     * of a list blocks only edits that change its field or remove the element.
     */
    edit(key: Data, change: (draft: T) => unknown, options: EditOptions<T> = {}): Promise<void> {
        return this.holding(key, async (hold) => {
            const { ttl, resolve } = checkOptions(options, OPTIONS.edit);
            const document = await this.#getResolved(hold.key, hold.waitedMs, resolve);
            const initial = document.text ?? this.#completedText(options.default ?? {});
            if (!document.exists && initial !== '{}') await this.#startFrom(document, initial);
            const types = document.origin.defaultTypes ?? document.types;
            const draft = returned(parse(initial, true), types, this.#model) as T;
            const start = this.#model ? stringify(draft) : initial;
            checkEditedInPlace(await hold.callBack(() => change(draft)), draft, start, types);
            const isEmpty = !document.exists && stringify(options.default ?? {}) === '{}';
            const staysAbsent = isEmpty && stringify(draft) === start;
            if (!staysAbsent) await this.#save(hold.write, document, draft, { ttl });
        });
    }

    /** Like `edit`, with a function that returns the new document. An absent key is `default`, or `undefined`. */
    update(key: Data, change: (current: T) => T | Promise<T>, options: UpdateOptions & { default: T }): Promise<T>;
    update(key: Data, change: (current: T | undefined) => T | Promise<T>, options?: UpdateOptions): Promise<T>;
    update(key: Data, change: (current: T) => T | Promise<T>, options: EditOptions<T> = {}): Promise<T> {
        return this.holding(key, async (hold) => {
            const { ttl, resolve } = checkOptions(options, OPTIONS.update);
            if (typeof change !== 'function') throw new TypeError('`update` takes a function; `patch` takes fields');
            const document = await this.#getResolved(hold.key, hold.waitedMs, resolve);
            if (!document.exists && options.default !== undefined) {
                const initial = this.#completedText(options.default);
                await this.#startFrom(document, initial);
                document.value = returned(parse(initial), document.origin.defaultTypes, this.#model) as T;
            }
            const value = await hold.callBack(() => change(document.value as T));
            await this.#save(hold.write, document, value, { ttl });
            return value;
        });
    }

    /**
     * Writes the fields in which `value` differs from an earlier read. Each read can be saved once. Throws
     * `ConditionFailedError` if the document, or an object in which it writes, was removed since the read.
     *
     * A changed field that another writer has also changed since the read becomes a conflict. To save at each
     * keystroke, use `edit` instead.
     */
    async save(document: Document<T>, value = document.value, options?: WriteOptions): Promise<void> {
        await this.#save((edit) => this.#commit(document, edit), document, value, options);
    }

    /**
     * The document whose `dump` returned this text. If one text is saved twice, equal changes count once, and others
     * throw `RejectedError` with the code `already-saved`.
     */
    restore(dump: string): Document<T> {
        const stored = parseDump(dump);
        const item = { ...stored.key, context: stored.context, siblings: siblingsOf(stored.text), conflicts: {} };
        const { value, types, conflicts, remnants = [], isSaved, readId } = stored;
        const state = { value, types, conflicts, remnants, isSaved, origin: { readId } };
        return this.own(Object.assign(new Document<T>(stored.keyspace, item), state));
    }

    /** Applies a JSON merge patch, in which `null` removes a field. It replaces all values of the fields it names. */
    async patch(key: Data, patch: Patch, options: WriteOptions = {}): Promise<void> {
        const { ttl } = checkOptions(options, OPTIONS.patch);
        await this.write(Object.assign(this.place(key), { patch: new PrintedPatch(patch), ttl }));
    }

    /**
     * Adds an amount, which can be negative, to a number that is declared as `@sum`. An absent number is the default of
     * the model, or 0. The amount counts once, as the exact decimal that it prints. `path` is the name of a member or a
     * JSON Pointer, or begins with an `elementPath`.
     */
    async add(key: Data, path: string, amount: number | bigint): Promise<void> {
        checkSurplus(arguments[3]);
        await this.write(this.adding(key, path, amount));
    }

    /** Overwrites one field. For a sum, changes that the node has not received add to the new value. */
    async set(key: Data, path: string, value: JsonInput): Promise<void> {
        checkSurplus(arguments[3]);
        await this.write(this.setting(key, path, value));
    }

    /**
     * Resolves the open conflicts that have a resolver. If a person decides, pass the document that they saw: a value
     * that was written since then is kept.
     */
    async resolve(target: Data | Document<T>, resolvers: Resolvers): Promise<void> {
        checkSurplus(arguments[2]);
        try {
            await this.#review(target, (document) => {
                const fields = resolutions(document.conflicts, resolvers ?? {}, document.types);
                return fields.length > 0 ? { fields } : undefined;
            });
        } catch (error) {
            // Another client was faster.
            if (target instanceof Document || !hasCode(error, ['no-conflict'])) throw error;
        }
    }

    /**
     * Removes a key's remnants, as they are now or in an earlier read. The conflict ledger keeps their values. Throws
     * `ConditionFailedError` if the key has changed since an earlier read.
     */
    async discardRemnants(target: Data | Document<T>): Promise<void> {
        const discard = (read: Document<T>) => (read.remnants.length > 0 ? { discard: true as const } : undefined);
        if (target instanceof Document) return this.#review(target, discard);
        const key = keyOf(this.place(target));
        try {
            await untilUnchanged(this.transport, () => this.#review(key, discard));
        } catch (error) {
            // Another client was faster.
            if (!hasCode(error, ['no-conflict'])) throw error;
        }
    }

    /**
     * Sets fields inside remnants by JSON Pointer, and keeps their other values, so that reads return them again.
     * Throws `RejectedError` if a field is in no remnant, or if a required field is still missing.
     *
     * One call must therefore set all missing fields of a remnant. To complete an array, set the whole array.
     */
    async completeRemnants(target: Data | Document<T>, members: Record<string, JsonInput>): Promise<void> {
        const fields = Object.entries(members).map(([path, value]) => ({ path, value: stringify(value, path) }));
        await this.#review(target, (document) => {
            for (const { path } of fields) checkCompletes(document, path);
            return fields.length > 0 ? { fields } : undefined;
        });
    }

    /** @internal */
    override get form(): Form {
        return 'lean';
    }

    /** @internal */
    decode(item: ListedKey, form?: Form): Document<T> {
        const document = new Document<T>(this.keyspace, item, form === 'lean-without-context', this.#model);
        if (document.isReadOnly) return document;
        // It is not enumerable, so that equal reads from different nodes stay equal.
        Object.defineProperty(document.origin, 'serverId', { value: this.transport.connection.lastServerId });
        return document;
    }

    /** @internal */
    override decodeViewed(item: ListedKey): Document<T> {
        const document = this.decode(item);
        document.origin.isOfView = true;
        return document;
    }

    /** @internal */
    adding(key: Data, path: string, amount: number | bigint): EditInput {
        // A node would round a longer integer.
        const isInteger = typeof amount === 'bigint' && -(2n ** 63n) <= amount && amount < 2n ** 64n;
        if (!isInteger && !Number.isFinite(amount)) {
            throw new TypeError(`the amount must be a finite number, or a bigint of 64 bits; found ${String(amount)}`);
        }
        const field: FieldInput = { path: pointerOf(path), add: amount };
        const pattern = withWildcards(field.path);
        const start = this.#model?.defaultsAt([pattern])[pattern];
        if (typeof start === 'number' || isDecimal(start)) field.default = stringify(start);
        field.object_defaults = this.#model?.objectDefaults(field.path);
        return { ...this.place(key), fields: [field] };
    }

    /** @internal */
    override putting(key: Data, value: T, options?: WriteOptions): EditInput {
        return super.putting(key, this.#model ? this.#model.completed(copyOf(value) as T) : value, options);
    }

    /**
     * The document to store for a read and the program's new value.
     * @internal
     */
    edited(document: Document<T>, value: T | undefined): unknown {
        const { text, types, origin } = document;
        const startText = origin.default ?? text;
        const start = startText === undefined ? undefined : parse(startText);
        let after: unknown;
        if (!this.#model) after = copyOf(value);
        else if (text === undefined) after = this.#model.completed(copyOf(value));
        else after = copyOf(this.#model.edited(start, this.#assumed(document), value));
        return withSpelling(after, start, origin.defaultTypes ?? types);
    }

    /** @internal */
    setting(key: Data, path: string, value: JsonInput): EditInput {
        const field: FieldInput = { path: pointerOf(path), value: stringify(value, path) };
        field.object_defaults = this.#model?.objectDefaults(field.path);
        return { ...this.place(key), fields: [field] };
    }

    /** @internal */
    saving(document: Document<T>, value: T | undefined, options: WriteOptions = {}): EditInput | undefined {
        const { ttl } = checkOptions(options, OPTIONS.write);
        const { key, context, text, conflicts, isSaved, origin } = this.own(document);
        // A second difference from the same read would add to a sum again, and omit a field that was changed back.
        if (isSaved) throw new TypeError('this read of the document was already saved; read it again, or use `edit`');
        const before = text === undefined ? undefined : parse(text);
        const after = this.edited(document, value);
        const fields = this.#fields(document, before, after);
        checkConflicts(key, conflicts, before, after);
        // A save without changes can follow one with changes, which only a node knows.
        if (fields.length === 0 && origin.readId) return { ...this.place(key), fields, read_id: origin.readId, ttl };
        if (fields.length === 0) return ttl === undefined ? undefined : { ...this.place(key), ttl };
        document.isSaved = true;
        return { ...this.place(key), context, fields, read_id: origin.readId, ttl };
    }

    /** @internal */
    own(document: Document<T>): Document<T> {
        if (document.keyspace !== this.keyspace) throw new TypeError('the document was not read from this keyspace');
        checkWritable(document);
        return document;
    }

    async #startFrom({ origin }: Document<T>, initial: string): Promise<void> {
        origin.default = initial;
        const types = await typesOfDefault(this.transport, this.keyspace, initial);
        origin.defaultTypes = this.#model ? this.#model.types(types) : types;
    }

    #completedText(value: unknown): string {
        return stringify(this.#model ? this.#model.completed(copyOf(value)) : value);
    }

    /** What the program has started from, if that can differ from the stored document. */
    #assumed({ text = '{}', types, origin }: Document<T>): unknown {
        if (origin.default !== undefined) return parse(origin.default);
        return this.#model?.assumed(withNumbers(parse(text), types));
    }

    /** Each changed field has the default that it started from, so that a sum counts only the difference. */
    #fields(document: Document<T>, before: unknown, after: unknown, whole?: string[]): FieldInput[] {
        const read = this.#assumed(document);
        const assumed = this.#model ? this.#model.withNewObjects(read, after) : read;
        return difference(before, after, whole).map((field) => {
            const start = field.value === undefined ? undefined : valueAt(assumed, field.path);
            const isStored = start === undefined || isEqual(start, valueAt(before, field.path));
            return isStored ? field : { ...field, default: stringify(start) };
        });
    }

    #pages(where: Where | Filter, options: QueryOptions) {
        return foundPages(this.transport, this.keyspace, where, this.#withDefaults(where, options));
    }

    /** No model describes selected fields. */
    #found(item: ListedKey, form: Form, { fields }: QueryOptions): Document<T> {
        if (!fields) return this.decode(item, form);
        return new Document<T>(this.keyspace, { ...item, types: this.#model?.types(item.types) ?? item.types }, true);
    }

    /** Adds the model's defaults for the fields that a query reads. */
    #withDefaults<O extends ReportOptions>(where: Where | Filter, options: O): O {
        if (!this.#model) return options;
        const { by, sum, avg, min, max } = options;
        const fields = [by, sum, avg, min, max].flat().filter((field) => field !== undefined);
        const own = this.#model.defaultsAt([...comparedPaths(conditionsOf(where)), ...fields.map(pathOf)]);
        if (Object.keys(own).length === 0) return options;
        return { ...options, defaults: { ...own, ...defaultsOf(options.defaults) } };
    }

    async #save(write: Hold['write'], document: Document<T>, value = document.value, options?: WriteOptions) {
        const edit = this.saving(document, value, options);
        try {
            if (edit) await write(edit);
            else if (document.origin.followsResolution) await awaitConcern(this.transport);
        } catch (error) {
            if (!mayHaveWritten(error)) document.isSaved = false;
            throw error;
        }
    }

    /**
     * Writes an edit that cannot run again. A node rejects single members of a whole object that was replaced since the
     * read. The edit is then sent with the complete object, which becomes a conflict, as any other field would.
     */
    #commit(document: Document<T>, edit: EditInput): Promise<void> {
        const { text } = document;
        return inOrder(this.transport, [claimOf(edit)], async (waitedMs) => {
            try {
                // After a write without effect, no new version replaces the document in a view.
                if (!(await commitReporting(this.transport, { edits: [edit] }, waitedMs))) document.isSaved = false;
            } catch (error) {
                if (!(error instanceof ConditionFailedError) || text === undefined) throw error;
                const whole = await this.#wholeObjects(keyOf(edit)).catch(() => []);
                let edited = parse(text, true);
                for (const { path, value } of edit.fields ?? []) {
                    edited = setAt(edited, path, value && parse(value, true));
                }
                const fields = this.#fields(document, parse(text), copyOf(edited), whole);
                if (stringify(fields) === stringify(edit.fields ?? [])) throw error;
                await commitNow(this.transport, { edits: [{ ...edit, fields }] });
            }
        });
    }

    /** The paths at which the node stores an object of the document as one value. */
    async #wholeObjects(key: Data): Promise<string[]> {
        const body = stringify({ keys: [this.place(key)], explain: true, stale: true });
        const request = { method: 'POST', path: '/v1/read', body, headers: JSON_HEADERS.lean } as const;
        const { items } = await this.transport.read<{ items: KeyRecord[] }>(request, readLane(this.keyspace, true));
        const whole = items[0].fields?.filter(({ siblings }) => siblings.some((one) => one.value?.startsWith('{"')));
        return whole?.map(({ path }) => path) ?? [];
    }

    /** Decides on an earlier read, or on a new read of a key. */
    async #review(target: Data | Document<T>, decide: (document: Document<T>) => Decision | undefined): Promise<void> {
        const place = this.place(target instanceof Document ? this.own(target).key : target);
        await inOrder(this.transport, [claimOf(place)], async (waitedMs) => {
            const document = target instanceof Document ? target : this.decode(await this.read(keyOf(place), waitedMs));
            const decision = decide(document);
            if (decision) await withConcern(this.transport, () => this.#decide(document, decision));
        });
    }

    /** Does not wait for the write concern, because `UnreplicatedError` would claim that the edit stands. */
    async #getResolved(key: Data, waitedMs: number, resolvers: Resolvers = {}): Promise<Document<T>> {
        const document = this.decode(await this.read(key, waitedMs));
        const fields = resolutions(document.conflicts, resolvers, document.types);
        if (fields.length === 0) return document;
        try {
            await this.#decide(document, { fields });
        } catch (error) {
            // Another client was faster.
            if (!hasCode(error, ['no-conflict'])) throw error;
        }
        const resolved = await this.get(key);
        resolved.origin.followsResolution = true;
        return resolved;
    }

    async #decide(document: Document<T>, decision: Decision): Promise<void> {
        const place = toBase64(Uint8Array.from([...toBytes(`${this.keyspace}/`), ...toBytes(document.key)]));
        const id = place.replaceAll('+', '-').replaceAll('/', '_').replaceAll('=', '');
        const body = stringify({ context: document.context, ...decision });
        const lane = `write ${this.keyspace}`;
        await writeOnce(this.transport, { lane }, { method: 'POST', path: `/v1/conflicts/${id}/resolve`, body });
    }
}

type Decision = { fields: FieldInput[] } | { discard: true };

interface Dump extends Pick<Document<Json>, 'keyspace' | 'context' | 'text' | 'value' | 'conflicts' | 'isSaved'> {
    key: KeyText;
    types?: Types;
    remnants?: Remnant[];
    readId?: string;
}

/** The new value of each conflicting field that has a resolver. */
export function resolutions(conflicts: Record<string, Candidate[]>, resolvers: Resolvers, types?: Types): FieldInput[] {
    return Object.entries(conflicts).flatMap(([path, candidates]): FieldInput[] => {
        const name = [path, withWildcards(path)].find((one) => Object.hasOwn(resolvers, one));
        if (name === undefined) return [];
        // The resolver can change a candidate in place.
        const sources = candidates.map(({ value, text }) => parse(text ?? stringify(value)));
        const result = resolvers[name]([...candidates]);
        if (result === REMOVE) return [{ path }];
        const chosen = candidates.find((candidate) => candidate === result);
        const value = copyOf(chosen ? chosen.value : result, path);
        if (types) checkArithmetic(value, sources, types, path);
        const text = chosen?.text;
        const isUnchanged = text !== undefined && isEqual(value, withNumbers(parse(text), types, path));
        return [{ path, value: isUnchanged ? text : stringify(value) }];
    });
}

/** Rejects a change of a field that has an open conflict. */
export function checkConflicts(key: Data, conflicts: object, before: unknown, after: unknown): void {
    if (Object.keys(conflicts).length === 0) return;
    const fields = difference(before, after);
    const touched = Object.keys(conflicts).filter((path) => fields.some((field) => overlaps(path, field.path)));
    // An array is sent as one field, of which the node writes only the changed parts.
    const open = touched.filter((path) => !isInArray(path) || differsAt(before, after, path));
    if (open.length > 0) {
        const message = `${nameOf(keyText(key))} has an open conflict in ${JSON.stringify(open)}`;
        throw new OpenConflictError(open, `${message}, so nothing was written; resolve it first`);
    }
}

/** Rejects a function that leaves its draft unchanged and returns a changed copy of it, which would not be written. */
export function checkEditedInPlace(result: unknown, draft: unknown, initial: string, types?: Types): void {
    if (!isObject(result) || !isObject(draft) || Object.getPrototypeOf(result) !== Object.prototype) return;
    const isCopy = Object.keys(draft).every((name) => name in result) && !Object.values(draft).includes(result);
    if (isCopy && isEqual(draft, withNumbers(parse(initial), types)) && !isEqual(result, draft)) {
        throw new TypeError('the function of `edit` returned a new document, so nothing was written; use `update`');
    }
}

/** A parsed document as a program gets it. */
function returned(stored: unknown, types: Types | undefined, model: DocumentModel | undefined): unknown {
    const document = withNumbers(stored, types);
    return model ? model.read(document) : document;
}

/** The empty path is the whole document. The node rejects a name with a dot, which may mean a nested field. */
function pointerOf(path: string): string {
    return path === '' || path.includes('.') ? path : pathOf(path);
}

function formOf(options: QueryOptions, names: OptionNames, where?: Where | Filter): Form {
    const { context, fields } = checkOptions(options, names, where);
    return context === false || (where && fields) ? 'lean-without-context' : 'lean';
}

/** A write without the context of its read would replace values that the program has not seen. */
function checkWritable({ key, isReadOnly }: Document<unknown>): void {
    if (!isReadOnly) return;
    const cause = `${nameOf(keyText(key))} was read with \`context: false\` or \`fields\`, so it cannot be saved`;
    throw new TypeError(`${cause}; read it again without that option, or use \`edit\``);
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

function checkCompletes({ key, remnants }: Document<unknown>, path: string): void {
    const name = JSON.stringify(path);
    const around = remnants.filter((remnant) => isWithin(path, remnant.path));
    if (around.length === 0) {
        const detail = `${nameOf(keyText(key))} has no remnant that contains ${name}, so nothing was written`;
        throw new RejectedError({ code: 'no-conflict', status: 409, detail });
    }
    if (around.some((remnant) => entersArray(remnant.value, path.slice(remnant.path.length)))) {
        throw new TypeError(`${name} is inside an array, so nothing was written; set the complete array`);
    }
}

export function candidatesOf(fields: Record<string, CandidateObject[]>, types?: Types): Record<string, Candidate[]> {
    const pairs = Object.entries(fields).map(([path, all]) => [path, all.map((one) => candidateOf(one, path, types))]);
    return Object.fromEntries(pairs);
}

function candidateOf({ value, server_id, gtid, hlc }: CandidateObject, path: string, types?: Types): Candidate {
    const candidate = { value: value as Json, serverId: server_id, gtid, hlc };
    if (!types) return candidate;
    const text = stringify(value);
    const converted = withNumbers(parse(text), types, path) as Json;
    return isEqual(converted, value) ? candidate : { ...candidate, value: converted, text };
}
