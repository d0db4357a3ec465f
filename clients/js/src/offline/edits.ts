// One tab's edits, from the moment that they are shown until they are stored.

import { byteLength } from '../bytes.js';
import { difference } from '../difference.js';
import { stringify } from '../json.js';
import type { Copy } from './copy.js';
import type { Database, Transaction } from './database.js';
import { edited, enqueued, hasEffect, type Outcome } from './drafts.js';
import { DOCUMENTS_MAX } from './queue.js';
import { type Draft, idOf, parsed, type Place } from './records.js';
import { invalidDocument } from './schema.js';

/** The edit of one document. */
export interface Change extends Place {
    copy: Copy;
    /** Runs again only if the stored value is not the shown one. */
    run(draft: Draft): Outcome;
}

/** Changes that are stored and uploaded atomically. */
interface Edit {
    parts: (Change & { seen: Draft; outcome: Outcome })[];
    resolve(): void;
    reject(error: unknown): void;
}

let unstored = 0;
const warn = (event: Event) => event.preventDefault();

export class Edits {
    readonly #unsaved: Edit[] = [];
    /** The last call that has to wait for a first load. Later calls must not overtake it. */
    waiting?: Promise<unknown>;

    constructor(
        private readonly database: Database,
        private readonly store: { refresh(): Promise<void>; publish(): void },
    ) {}

    /** Shows all changes or none, and resolves when they are stored. */
    async apply(changes: Change[]): Promise<void> {
        for (const { copy } of changes) copy.checkWritable();
        if (this.waiting || changes.some(({ copy }) => !copy.mirror.isLoaded)) {
            const loaded = this.store.refresh();
            const waiting = loaded.catch(() => {});
            this.waiting = waiting;
            try {
                await loaded;
            } finally {
                if (this.waiting === waiting) this.waiting = undefined;
            }
        }
        const parts = evaluate(changes);
        for (const { copy, seen, outcome } of parts) copy.mirror.showUnsaved(seen, outcome);
        const stored = new Promise<void>((resolve, reject) => this.#unsaved.push({ parts, resolve, reject }));
        this.store.publish();
        void this.store.refresh();
        // The edit is shown already, so the browser must ask before it leaves the page without it.
        if (unstored++ === 0) globalThis.addEventListener?.('beforeunload', warn);
        try {
            await stored;
        } finally {
            if (--unstored === 0) globalThis.removeEventListener?.('beforeunload', warn);
        }
    }

    /** Stores the waiting edits in one transaction. Returns a function that ends them, for after the next load. */
    async save(): Promise<() => void> {
        const edits = this.#unsaved.splice(0);
        const parts = edits.flatMap((edit) => edit.parts);
        const failures = new Map<Edit, unknown>();
        let drafts = new Map<string, Draft>();
        try {
            if (parts.length > 0) drafts = await this.database.write((tx) => write(tx, edits, failures));
        } catch (error) {
            for (const edit of edits) failures.set(edit, error);
        }
        return () => {
            for (const part of parts) part.copy.mirror.endUnsaved(part.key, drafts.get(idOf(part)));
            for (const edit of edits) {
                if (failures.has(edit)) edit.reject(failures.get(edit));
                else edit.resolve();
            }
        };
    }
}

function evaluate(changes: Change[]): Edit['parts'] {
    const drafts = new Map<string, Draft>();
    const parts = changes.map((change) => {
        const seen = drafts.get(idOf(change)) ?? change.copy.mirror.draft(change.key);
        const outcome = checkedOutcome(change, seen);
        drafts.set(idOf(change), edited(seen, outcome));
        return { ...change, seen, outcome };
    });
    if (drafts.size > 1) checkBatchSize(parts);
    return parts;
}

function checkedOutcome({ copy, key, run }: Change, draft: Draft): Outcome {
    const outcome = run(draft);
    const violation = copy.mirror.schema.violation(key, draft.value ?? outcome.form?.sent, outcome.value);
    if (!violation) return outcome;
    copy.renewSchema();
    const note = outcome.isBlind ? '. The selection does not have this document, so the edit would create it' : '';
    throw invalidDocument(`the edit of ${stringify(key.slice(0, 128))} was not stored: ${violation}${note}`);
}

function checkBatchSize(parts: Edit['parts']): void {
    const { limits } = parts[0].copy.mirror.schema;
    const fields = parts.flatMap(({ seen, outcome }) => difference(parsed(seen.value), parsed(outcome.value)));
    const created = parts.filter(({ seen }) => seen.value === undefined);
    const sum = (numbers: number[]) => numbers.reduce((total, number) => total + number, 0);
    const inner = created.map(({ copy, outcome }) => copy.mirror.schema.fieldCount(parsed(outcome.value)) - 1);
    const sizes = [
        [parts.length, DOCUMENTS_MAX, 'edits'],
        [fields.length + sum(inner), limits.changes_max, 'changed fields'],
        [sum(fields.map(({ value = '' }) => byteLength(value))), limits.write_set_bytes_max, 'bytes'],
    ] as const;
    for (const [size, max, unit] of sizes) {
        if (size > max) throw invalidDocument(`the batch was not stored: it has ${size} ${unit}, the limit is ${max}`);
    }
}

async function write(tx: Transaction, edits: Edit[], failures: Map<Edit, unknown>): Promise<Map<string, Draft>> {
    const drafts = new Map<string, Draft>();
    const startOf = async (part: Change) => [part, await part.copy.mirror.startOf(tx, part.key)] as const;
    const starts = new Map(await Promise.all(edits.flatMap(({ parts }) => parts.map(startOf))));
    for (const edit of edits) {
        const { parts } = edit;
        const turn = { position: ++tx.state.position, isBatch: parts.length > 1 };
        const own = new Map<string, Draft>();
        try {
            for (const part of parts) {
                const { scope, schema } = part.copy.mirror;
                const draft = own.get(idOf(part)) ?? drafts.get(idOf(part)) ?? starts.get(part)!;
                const outcome = draft.value === part.seen.value ? part.outcome : checkedOutcome(part, draft);
                if (!hasEffect(draft, outcome)) continue;
                const copies = [...new Set([...draft.copies, scope.id])];
                own.set(idOf(part), { ...enqueued(draft, outcome, turn, schema), copies });
            }
            own.forEach((draft, id) => drafts.set(id, draft));
        } catch (error) {
            failures.set(edit, error);
        }
    }
    await Promise.all([...drafts.values()].map((draft) => tx.putDraft(draft)));
    return drafts;
}
