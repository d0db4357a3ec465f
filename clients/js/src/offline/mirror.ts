// One tab's image of a copy and its drafts. An edit appears here immediately, and is then stored.

import { isEqual } from '../difference.js';
import { type Types, withNumbers } from '../numbers.js';
import { type Database, rangeOf, type Transaction } from './database.js';
import type { LocalDocument } from './documents.js';
import { Listeners } from './listeners.js';
import { covers, type Draft, isAhead, parsed, type Read, type Scope } from './records.js';

/** The part of a draft that an edit changes. */
export type Outcome = Pick<Draft, 'value' | 'default'> & Partial<Pick<Draft, 'resolved'>>;

interface Edit {
    key: string;
    apply(draft: Draft): Draft;
    resolve(): void;
    reject(error: unknown): void;
}

interface Stored {
    read?: Read;
    draft?: Draft;
}

export class Mirror {
    readonly listeners = new Listeners();
    isComplete = false;
    #loaded?: { id: string; revision: number };
    readonly #stored = new Map<string, Stored>();
    /** The documents with edits that are not stored yet, before and after those edits. */
    readonly #unsaved = new Map<string, { before: Draft; after: Draft }>();
    #edits: Edit[] = [];
    readonly #shown = new Map<string, { text?: string; types?: Types; document: LocalDocument<unknown> }>();
    #list?: LocalDocument<unknown>[];
    #isListShared = false;
    #hasNews = false;

    constructor(readonly scope: Scope) {}

    get isLoaded(): boolean {
        return this.#loaded !== undefined;
    }

    /** The number of edited documents that are not in the outbox yet. */
    get unqueued(): number {
        return [...this.#unsaved.keys()].filter((key) => this.#stored.get(key)?.draft?.queued === undefined).length;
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

    /** Shows an edit, and resolves when `save` has stored it. `change` runs again only if the stored value differs. */
    edit(key: string, change: (draft: Draft) => Outcome): Promise<void> {
        const unsaved = this.#unsaved.get(key);
        const seen = unsaved?.after ?? this.#draftOf(key);
        const outcome = change(seen);
        const apply = (draft: Draft) => this.#edited(draft, draft.value === seen.value ? outcome : change(draft));
        this.#unsaved.set(key, { before: unsaved?.before ?? seen, after: apply(seen) });
        this.#show(key);
        return new Promise((resolve, reject) => this.#edits.push({ key, apply, resolve, reject }));
    }

    /** Stores the waiting edits in one transaction. Returns a function that ends them, for after the next `load`. */
    async save(database: Database): Promise<() => void> {
        const edits = this.#edits.splice(0);
        const failures = new Map<Edit, unknown>();
        try {
            const drafts = edits.length > 0 ? await database.write((tx) => this.#write(tx, edits, failures)) : [];
            for (const draft of drafts) {
                this.#unsaved.get(draft.key)!.before = draft;
            }
        } catch (error) {
            for (const edit of edits) failures.set(edit, error);
        }
        return () => {
            const waiting = new Set(this.#edits.map(({ key }) => key));
            for (const edit of edits) {
                if (!waiting.has(edit.key) && this.#unsaved.delete(edit.key)) this.#show(edit.key);
                if (failures.has(edit)) edit.reject(failures.get(edit));
                else edit.resolve();
            }
        };
    }

    /** Reads the changes since the last load. Returns a function that shows them. */
    async load(tx: Transaction): Promise<() => void> {
        const { id, revision, journalStart, copies } = tx.state;
        const since = this.#loaded?.id === id ? this.#loaded.revision : -1;
        const entries = since < journalStart ? await this.#readAll(tx) : await this.#readSince(tx, since);
        const copy = copies.get(this.scope.id);
        return () => {
            if (since < journalStart) {
                this.#list = undefined;
                this.#hasNews = true;
            }
            for (const [key, entry] of entries) {
                const { read, draft } = entry;
                const isSelected = !this.scope.where || read || draft?.copies.includes(this.scope.id);
                if (draft && !(isSelected && isAhead(draft, copy))) entry.draft = undefined;
                this.#stored.set(key, entry);
                this.#show(key);
            }
            this.#loaded = { id, revision };
            this.isComplete = Boolean(copy?.synced);
        };
    }

    /** Calls the listeners if a document has changed. */
    publish(): void {
        if (!this.#hasNews) return;
        this.#hasNews = false;
        this.listeners.notify();
    }

    async #write(tx: Transaction, edits: Edit[], failures: Map<Edit, unknown>): Promise<Draft[]> {
        const drafts = new Map<string, Draft>();
        for (const edit of edits) {
            const draft = drafts.get(edit.key) ?? (await this.#startOf(tx, edit.key));
            try {
                const edited = edit.apply(draft);
                if (edited === draft) continue;
                drafts.set(edit.key, { ...edited, queued: draft.queued ?? tx.state.revision, finished: undefined });
            } catch (error) {
                failures.set(edit, error);
            }
        }
        await Promise.all([...drafts.values()].map((draft) => tx.putDraft(draft)));
        return [...drafts.values()];
    }

    /** A new draft starts from what this tab has shown. The stored copy can have values that the user has not seen. */
    async #startOf(tx: Transaction, key: string): Promise<Draft> {
        const { before } = this.#unsaved.get(key)!;
        const stored = await tx.draft(before);
        if (stored && isAhead(stored, tx.state.copies.get(this.scope.id))) return stored;
        return { ...before, sent: before.value, resolved: [], holds: [], queued: undefined };
    }

    #draftOf(key: string): Draft {
        const { read: origin = {}, draft } = this.#stored.get(key) ?? {};
        const { text, conflicts = {} } = origin;
        const place = { keyspace: this.scope.keyspace, key };
        const empty = { resolved: [], copies: [], holds: [], rejections: 0 };
        return draft ?? { ...place, ...empty, origin, sent: text, value: text, conflicts };
    }

    #edited(draft: Draft, { resolved = [], ...changed }: Outcome): Draft {
        if (changed.value === draft.value && resolved.length === 0) return draft;
        const isOpen = (path: string) => changed.value !== undefined && !resolved.includes(path);
        return {
            ...draft,
            ...changed,
            conflicts: Object.fromEntries(Object.entries(draft.conflicts).filter(([path]) => isOpen(path))),
            resolved: [...draft.resolved, ...resolved],
            copies: [...new Set([...draft.copies, this.scope.id])],
        };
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
        const entries = [...new Set(changed.map(({ key }) => key))].map(async (key) => {
            const [read, draft] = await Promise.all([tx.read(id, key), tx.draft({ keyspace, key })]);
            return [key, { read, draft }] as const;
        });
        return new Map(await Promise.all(entries));
    }

    /** Replaces the object of a document only if it has changed, so that a page can compare by identity. */
    #show(key: string): void {
        const stored = this.#stored.get(key);
        const draft = this.#unsaved.get(key)?.after ?? stored?.draft;
        const text = draft ? draft.value : stored?.read?.text;
        const conflicts = (draft ?? stored?.read)?.conflicts ?? {};
        const isPending = this.#unsaved.has(key) || draft?.queued !== undefined;
        const shown = this.#shown.get(key);
        const types = (draft?.origin ?? stored?.read)?.types;
        const same = shown?.text === text && isEqual(shown?.types, types) ? shown?.document : undefined;
        if (same?.isPending === isPending && isEqual(same.conflicts, conflicts)) return;
        const value = same?.value ?? withNumbers(parsed(text), types);
        const document = { key, value, exists: text !== undefined, conflicts, isPending };
        freezeAll(document);
        this.#shown.set(key, { text, types, document });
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
