// One tab's image of a copy and its drafts. An edit appears here immediately, and is then stored.

import { difference, isEqual } from '../difference.js';
import { withNumbers } from '../numbers.js';
import type { FieldInput } from '../wire.js';
import { rangeOf, type Transaction } from './database.js';
import type { LocalDocument } from './documents.js';
import { draftOf, edited, type Outcome } from './drafts.js';
import { Listeners } from './listeners.js';
import { matcher } from './matching.js';
import { covers, type Draft, isAhead, parsed, type Read, type Scope } from './records.js';
import { Schema } from './schema.js';
import { showTyped, type Typed } from './typing.js';

interface Stored {
    read?: Read;
    draft?: Draft;
    /** Whether the document is not in the selection. An edit still starts from it. */
    isHidden?: boolean;
}

/** A link in the chain of a document's edits. Only the reads that the page keeps refer to earlier links. */
interface OwnEdit {
    fields: FieldInput[];
    next?: OwnEdit;
}

export type Source = Draft & { later: OwnEdit };

const sources = new WeakMap<object, Stored & { keyspace: string; later: OwnEdit }>();

/** The version that a shown document was made from. */
export function sourceOf(document: LocalDocument<unknown>): Source | undefined {
    const source = sources.get(document);
    if (!source) return undefined;
    const { keyspace, draft, read, later } = source;
    return { ...(draft ?? draftOf({ keyspace, key: document.key }, read)), later };
}

export class Mirror {
    readonly listeners = new Listeners();
    isComplete = false;
    syncedAt?: number;
    schema = new Schema();
    #loaded?: { id: string; revision: number };
    readonly #stored = new Map<string, Stored>();
    /** The documents with edits that are not stored yet, before and after those edits. */
    readonly #unsaved = new Map<string, { before: Draft; after: Draft; edits: number }>();
    readonly #unqueued = new Set<string>();
    readonly #shown = new Map<string, { text?: string; document: LocalDocument<unknown> }>();
    readonly #typed = new Map<string, Typed>();
    /** The empty last link of each chain. */
    readonly #nextEdits = new Map<string, OwnEdit>();
    #list?: LocalDocument<unknown>[];
    #isListShared = false;
    #hasNews = false;

    constructor(readonly scope: Scope) {}

    get isLoaded(): boolean {
        return this.#loaded !== undefined;
    }

    /** The number of edited documents that are not in the outbox yet. */
    get unqueued(): number {
        return this.#unqueued.size;
    }

    document(key: string): LocalDocument<unknown> {
        if (!this.#shown.has(key)) this.#show(key);
        return this.#shown.get(key)!.document;
    }

    list(): readonly LocalDocument<unknown>[] {
        this.#list ??= Array.from(this.#shown.values(), ({ document }) => document)
            .filter(({ exists }) => exists)
            .sort((one, other) => (one.key < other.key ? -1 : 1));
        this.#isListShared = true;
        return Object.freeze(this.#list);
    }

    /** The version from which the next edit starts. */
    draft(key: string): Draft {
        const { read, draft } = this.#stored.get(key) ?? {};
        return this.#unsaved.get(key)?.after ?? draft ?? draftOf({ keyspace: this.scope.keyspace, key }, read);
    }

    showUnsaved(seen: Draft, outcome: Outcome): void {
        const after = edited(seen, outcome);
        const typed = new Map([...(this.#typed.get(seen.key) ?? []), ...(outcome.typed ?? [])]);
        if (typed.size > 0) this.#typed.set(seen.key, typed);
        const { before = seen, edits = 0 } = this.#unsaved.get(seen.key) ?? {};
        this.#unsaved.set(seen.key, { before, after, edits: edits + 1 });
        const link = this.#nextEdits.get(seen.key);
        if (link && seen.value !== after.value) {
            link.fields = difference(parsed(seen.value), parsed(after.value));
            link.next = { fields: [] };
            this.#nextEdits.set(seen.key, link.next);
        }
        this.#show(seen.key);
    }

    /** Ends one `showUnsaved`, with the stored draft unless the edit has failed. */
    endUnsaved(key: string, stored?: Draft): void {
        const unsaved = this.#unsaved.get(key)!;
        unsaved.before = stored ?? unsaved.before;
        if (--unsaved.edits > 0) return;
        this.#unsaved.delete(key);
        this.#show(key);
    }

    /** Reads the changes since the last load. Returns a function that shows them. */
    async load(tx: Transaction): Promise<() => void> {
        const { id, revision, journalStart, copies } = tx.state;
        const since = this.#loaded?.id === id ? this.#loaded.revision : -1;
        const entries = since < journalStart ? await this.#readAll(tx) : await this.#readSince(tx, since);
        const copy = copies.get(this.scope.id);
        const matches = matcher(this.scope, tx.state);
        return () => {
            this.schema = new Schema(tx.state.schemas.get(this.scope.keyspace));
            if (since < journalStart) {
                this.#list = undefined;
                this.#hasNews = true;
            }
            for (const [key, { read, draft: latest }] of entries) {
                const draft = latest && isAhead(latest, copy) ? latest : undefined;
                const isInCopy = !this.scope.where || (read && !read.isOutside);
                const isSelected = isInCopy || draft?.copies.includes(this.scope.id) || matches(draft?.value);
                this.#stored.set(key, { read, draft, isHidden: !isSelected });
                this.#show(key);
            }
            this.#loaded = { id, revision };
            this.isComplete = Boolean(copy?.synced);
            this.syncedAt = copy?.syncedAt;
        };
    }

    /** Calls the listeners if a document has changed. */
    publish(): void {
        if (!this.#hasNews) return;
        this.#hasNews = false;
        this.listeners.notify();
    }

    /** A new draft starts from what this tab has shown. The stored copy can have values that the user has not seen. */
    async startOf(tx: Transaction, key: string): Promise<Draft> {
        const { before } = this.#unsaved.get(key)!;
        const stored = await tx.draft(before);
        if (stored && isAhead(stored, tx.state.copies.get(this.scope.id))) return stored;
        return { ...before, sent: before.value, steps: [], holds: [], isBlind: false, queued: undefined };
    }

    async #readAll(tx: Transaction): Promise<Map<string, Stored>> {
        const entries = new Map<string, Stored>();
        for (const key of this.#stored.keys()) entries.set(key, {});
        for (const bucket of await tx.readAll(this.scope.id)) {
            bucket.forEach((read, key) => entries.set(key, { read }));
        }
        for (const draft of await tx.drafts.getAll(rangeOf(this.scope.keyspace))) {
            if (covers(this.scope, draft)) entries.set(draft.key, { ...entries.get(draft.key), draft });
        }
        return entries;
    }

    async #readSince(tx: Transaction, since: number): Promise<Map<string, Stored>> {
        const { id, keyspace } = this.scope;
        const changed = tx.state.journal.filter((entry) => entry.revision > since && covers(this.scope, entry));
        const reads = await tx.readMany(id, changed.filter((entry) => !entry.isDraftOnly).map(({ key }) => key));
        const entries = [...new Set(changed.map(({ key }) => key))].map(async (key) => {
            const read = reads.has(key) ? reads.get(key) : this.#stored.get(key)?.read;
            return [key, { read, draft: await tx.draft({ keyspace, key }) }] as const;
        });
        return new Map(await Promise.all(entries));
    }

    /** Replaces the object of a document only if it has changed, so that a page can compare by identity. */
    #show(key: string): void {
        const entry = this.#stored.get(key);
        if (this.#unsaved.has(key) && entry?.draft?.queued === undefined) this.#unqueued.add(key);
        else this.#unqueued.delete(key);
        const stored = entry?.isHidden ? undefined : entry;
        const draft = this.#unsaved.get(key)?.after ?? stored?.draft;
        const text = draft ? draft.value : stored?.read?.text;
        const conflicts = (draft ?? stored?.read)?.conflicts ?? {};
        const isPending = this.#unsaved.has(key) || draft?.queued !== undefined;
        const shown = this.#shown.get(key);
        const { declarations } = this.schema;
        const types = draft ? declarations.typesWith(draft.origin.types) : stored?.read?.types;
        const value = withNumbers(parsed(text), types);
        const typed = this.#typed.get(key);
        if (typed) showTyped(declarations, value, typed);
        if (typed?.size === 0) this.#typed.delete(key);
        const same = shown?.text === text && isEqual(shown?.document.value, value) ? shown?.document : undefined;
        if (same?.isPending === isPending && isEqual(same.conflicts, conflicts)) return;
        const document = { key, value: same?.value ?? value, exists: text !== undefined, conflicts, isPending };
        freezeAll(document);
        const later = this.#nextEdits.get(key) ?? { fields: [] };
        this.#nextEdits.set(key, later);
        const { keyspace } = this.scope;
        sources.set(document, { keyspace, draft: draft ?? entry?.draft, read: entry?.read, later });
        this.#shown.set(key, { text, document });
        this.#hasNews = true;
        if (!this.#list || (!document.exists && !shown?.document.exists)) return;
        if (this.#isListShared) this.#list = this.#list.slice();
        this.#isListShared = false;
        const inserted = document.exists ? [document] : [];
        this.#list.splice(positionOf(this.#list, key), shown?.document.exists ? 1 : 0, ...inserted);
    }
}

function positionOf(sorted: LocalDocument<unknown>[], key: string): number {
    let low = 0;
    let high = sorted.length;
    while (low < high) {
        const middle = (low + high) >> 1;
        if (sorted[middle].key < key) low = middle + 1;
        else high = middle;
    }
    return low;
}

/** A change of a shown object would appear on the page, and never be stored. */
function freezeAll(value: unknown): void {
    if (!Object.isFrozen(value)) Object.values(Object.freeze(value as object)).forEach(freezeAll);
}
