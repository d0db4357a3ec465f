// The kinds of edit. A single edit is a batch of one.

import { difference } from '../difference.js';
import { checkConflicts, checkEditedInPlace, resolutions, type Resolvers } from '../documents.js';
import { setAt, valueAt } from '../elements.js';
import { parse, stringify } from '../json.js';
import { type Types, withNumbers, withSpelling } from '../numbers.js';
import { checkOptions, checkSurplus, OPTIONS } from '../options.js';
import type { LocalDocument, LocalDocuments } from './documents.js';
import type { Change, Edits } from './edits.js';
import type { Declarations } from './forms.js';
import { type Source, sourceOf } from './mirror.js';
import { rebased } from './plan.js';
import { type Draft, idOf, parsed, textOf } from './records.js';
import { changedLeaves, onlyAdds } from './sums.js';
import { typedIn } from './typing.js';

/** The save of a read. All forms that were opened from one version of a document share that read. */
interface Save {
    document: object;
    declarations: Declarations;
    /** The changed paths. A new document has none. */
    paths: string[];
}

const earlierSaves = new WeakMap<object, Set<Save>>();

/** Edits of several documents, which are applied together or held together. The methods are those of a handle. */
export class LocalBatch {
    readonly #edits: Edits;
    readonly #changes: Change[] = [];
    /** By keyspace and key. */
    readonly #forms = new Map<string, Save>();
    #isCommitted = false;

    /** @internal */
    constructor(edits: Edits) {
        this.#edits = edits;
    }

    edit<T>(handle: LocalDocuments<T>, key: string, change: (draft: T) => unknown, options?: { default?: T }): this {
        return this.#modify('edit', handle, key, options, (text = '{}', types) => {
            const document = withNumbers(parse(text, true), types) as T;
            checkEditedInPlace(synchronous(change(document)), document, text, types);
            return document;
        });
    }

    update<T>(
        handle: LocalDocuments<T>,
        key: string,
        change: (current: T | undefined) => T,
        options?: { default?: T },
    ): this {
        return this.#modify('update', handle, key, options, (text, types) => {
            return synchronous(change(withNumbers(parsed(text), types) as T | undefined));
        });
    }

    save<T>(handle: LocalDocuments<T>, document: LocalDocument<T | undefined>, value: T): this {
        checkSurplus(arguments[3], OPTIONS.localEdit);
        const source = sourceOf(document);
        if (!source || source.keyspace !== handle.copy?.scope.keyspace) {
            throw new TypeError('`save` needs the object that `get`, `peek` or a hook has returned for this keyspace');
        }
        const { key, value: sent, origin, forms } = source;
        const { declarations } = handle.copy.mirror.schema;
        const types = declarations.typesWith(origin.types);
        const saved = storedText(value, sent, types);
        const typed = typedIn(declarations, value, types);
        if (saved === sent && !earlierSaves.get(document)?.size) return this;
        checkConflicts(key, source.conflicts, parsed(sent), parse(saved));
        this.#add(handle, key, (draft) => {
            const hasNewConflict = Object.keys(draft.conflicts).some((path) => !(path in source.conflicts));
            if (draft.value === sent && !hasNewConflict) {
                if (sent !== undefined) return { value: saved, typed };
                return { value: saved, default: undefined, isBlind: mayBeOutside(handle, draft), typed };
            }
            if (sent === undefined) {
                return { value: draft.value, form: { sent, origin, value: saved, default: undefined, isBlind: true } };
            }
            // A new handle has loaded its schema only now.
            const loaded = handle.copy.mirror.schema.declarations;
            const form = { sent: baseOf(source, saved, draft, loaded), origin, forms, value: saved };
            const change = { path: '', before: parse(form.sent), after: parse(saved) };
            const shown = rebased(loaded, change, parsed(draft.value));
            return { value: textOf(shown), form, typed };
        });
        const paths = sent === undefined ? [] : changedLeaves(declarations, parse(sent), parse(saved));
        this.#forms.set(idOf(source), { document, declarations, paths });
        return this;
    }

    delete<T>(handle: LocalDocuments<T>, key: string): this {
        return this.#add(handle, key, (draft) => {
            const isBlind = mayBeOutside(handle, draft);
            return { value: undefined, ...(isBlind && { isBlind }) };
        });
    }

    /** @internal */
    resolve<T>(handle: LocalDocuments<T>, key: string, resolvers: Resolvers): this {
        return this.#add(handle, key, (draft) => {
            const fields = resolutions(draft.conflicts, resolvers, draft.origin.types);
            let document = parsed(draft.value, true);
            for (const { path, value } of fields) document = setAt(document, path, parsed(value, true));
            return { value: textOf(document), resolved: fields.map(({ path }) => path) };
        });
    }

    /** Runs the edits, shows all or none, and resolves when they are stored on the device. */
    async commit(): Promise<void> {
        this.#checkOpen();
        this.#isCommitted = true;
        if (this.#changes.filter((change) => this.#forms.has(idOf(change))).length > this.#forms.size) {
            throw new TypeError('a `save` must be the only edit of its document in a batch, so nothing was stored');
        }
        const saves = [...this.#forms.values()];
        saves.forEach(checkNotRepeated);
        for (const save of saves) earlierSaves.set(save.document, new Set(earlierSaves.get(save.document)).add(save));
        try {
            await this.#edits.apply(this.#changes);
        } catch (error) {
            for (const save of saves) earlierSaves.get(save.document)?.delete(save);
            throw error;
        }
    }

    #modify<T>(
        kind: 'edit' | 'update',
        handle: LocalDocuments<T>,
        key: string,
        options: { default?: T } = {},
        change: (text?: string, types?: Types) => T,
    ): this {
        checkOptions(options, OPTIONS.localEdit);
        return this.#add(handle, key, (draft) => {
            const initial = draft.value ?? textOf(options.default);
            const { declarations } = handle.copy.mirror.schema;
            const types = declarations.typesWith(draft.origin.types);
            const result = change(initial, types);
            const value = storedText(result, initial, types);
            const typed = typedIn(declarations, result, types);
            if (initial === undefined && value === '{}') return { value: undefined };
            if (draft.value === undefined) {
                // An update or an assigned sum can be a former version, which is no difference from the default.
                const isDifference = () => {
                    if (kind !== 'edit' || initial === undefined) return false;
                    return onlyAdds(declarations, initial, parse(value), (text) => change(text, types));
                };
                return { value, typed, default: initial, isBlind: mayBeOutside(handle, draft) && !isDifference() };
            }
            checkConflicts(key, draft.conflicts, parse(draft.value), parse(value));
            return { value, typed };
        });
    }

    #add<T>({ copy }: LocalDocuments<T>, key: string, run: Change['run']): this {
        this.#checkOpen();
        if (copy?.host.edits !== this.#edits) throw new TypeError('expected a handle of the same offline store');
        copy.checkKey(key);
        this.#changes.push({ copy, keyspace: copy.scope.keyspace, key, run });
        return this;
    }

    #checkOpen(): void {
        if (this.#isCommitted) throw new TypeError('the batch was already committed; start a new one');
    }
}

/** A second save of the same form would add to a sum again, and omit a field that was changed back. */
function checkNotRepeated({ document, declarations, paths }: Save): void {
    for (const earlier of earlierSaves.get(document) ?? []) {
        const shared = earlier.paths.filter((path) => paths.includes(path));
        const isPartial = shared.length > 0 && shared.length < earlier.paths.length;
        const isSum = (path: string) => [declarations, earlier.declarations].some((one) => one.form(path) === '@sum');
        if (paths.length > 0 && !isPartial && !shared.some(isSum)) continue;
        const cause = 'this read of the document was already saved, maybe by the same form, so nothing was stored';
        throw new TypeError(`${cause}; set only the changed fields with \`edit\`, or open the form from a new read`);
    }
}

function mayBeOutside<T>({ copy }: LocalDocuments<T>, { sent, value }: Draft): boolean {
    return sent === undefined && value === undefined && (copy.scope.where !== undefined || !copy.mirror.isComplete);
}

/** The read of a form, with the handle's later values of the fields that the form replaces. These are no conflict. */
function baseOf({ value: sent, later }: Source, saved: string, draft: Draft, declarations: Declarations): string {
    const base = parsed(sent, true);
    const own = new Map<string, string | undefined>();
    for (let edit = later; edit.next; edit = edit.next) {
        for (const { path, value } of edit.fields) own.set(path, value);
    }
    const [after, current] = [parse(saved), parsed(draft.value)];
    for (const { path } of difference(base, after)) {
        const shown = valueAt(current, path);
        const isMerged = (typeof shown === 'object' && shown !== null) || declarations.form(path) === '@sum';
        if (!isMerged && own.has(path) && own.get(path) === textOf(shown)) setAt(base, path, shown);
    }
    return stringify(base);
}

function storedText(value: unknown, initial: string | undefined, types: Types | undefined): string {
    const text = stringify(value);
    return types ? stringify(withSpelling(parse(text), parsed(initial), types)) : text;
}

function synchronous<R>(result: R): R {
    if (result instanceof Promise) throw new TypeError('the function must be synchronous, so nothing was stored');
    return result;
}
