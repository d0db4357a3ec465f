// Which steps the next upload has. It is always the start of the outbox, so nodes receive edits in their order.

import { errorFrom } from '../errors.js';
import type { Transaction } from './database.js';
import { holdAll, type Plan } from './plan.js';
import { type Draft, idOf, type Pending, type Step } from './records.js';

/** The limit of a node's read. */
export const DOCUMENTS_MAX = 1_000;
/** A slow line must carry an upload between two drops. */
export const UPLOAD_BYTES_MAX = 128 << 10;

/** The steps at one position: a single edit, or a batch. */
export type Entry = { draft: Draft; step: Step }[];

/** The first entries. It passes over drafts that must wait, and over all that follow them through a batch. */
export async function nextEntries(tx: Transaction, limit: number, waits: (draft: Draft) => boolean): Promise<Entry[]> {
    const entries: Entry[] = [];
    const blocked = new Set<Draft>();
    const taken = new Map<Draft, Step>();
    let bytes = 0;
    for await (const entry of inOrder(tx)) {
        if (entry.some(({ draft }) => blocked.has(draft) || waits(draft))) {
            for (const { draft } of entry) blocked.add(draft);
            continue;
        }
        if (entry.some(({ draft, step }) => taken.has(draft) && [step, taken.get(draft)!].some(needsOwnWrite))) break;
        for (const { draft, step } of entry) {
            bytes += (step.value?.length ?? 0) - (taken.get(draft)?.value?.length ?? 0);
            taken.set(draft, step);
        }
        if (entries.length > 0 && (bytes > UPLOAD_BYTES_MAX || taken.size > DOCUMENTS_MAX)) break;
        if (entries.push(entry) >= limit) break;
    }
    return entries;
}

/** Whether a step cannot be combined with another of its document. A form has a base of its own. */
function needsOwnWrite({ form, isGuarded }: Step): boolean {
    return form !== undefined || isGuarded === true;
}

/** The combined steps of each document. */
export function pendingOf(entries: Entry[]): Pending[] {
    const all = new Map<Draft, Pending>();
    for (const { draft, step } of entries.flat()) {
        const resolved = [...(all.get(draft)?.resolved ?? []), ...step.resolved];
        const reverted = draft.holds.length > 0 ? draft.result : draft.sent;
        all.set(draft, { ...draft, value: step.value, ...step.form, resolved, step, reverted });
    }
    return [...all.values()];
}

/** Plans as many entries as can be combined. A held change must not take other steps with it, but all of its batch. */
export function planEntries(entries: Entry[], planOne: (pending: Pending) => Plan): { count: number; plans: Plan[] } {
    const pending = pendingOf(entries);
    const plans = pending.map((one) => {
        try {
            return planOne(one);
        } catch (error) {
            // A value such as a sum beyond the range of numbers must not block the other documents.
            return holdAll(one, 'rejected', errorFrom(error).message);
        }
    });
    const entangled = pending.findIndex(({ step, steps }, index) => {
        return plans[index].upload.holds.length > 0 && (step.isBatch || step !== steps[0]);
    });
    if (entangled < 0) return { count: entries.length, plans };
    const { upload } = plans[entangled];
    if (entries.length > 1) {
        const first = entries.findIndex((entry) => entry.some(({ draft }) => idOf(draft) === idOf(upload)));
        return planEntries(entries.slice(0, Math.max(first, 1)), planOne);
    }
    const cause = `the change of \`${upload.key}\` in the same batch is held: ${upload.holds[0].message}`;
    const held = pending.map((one, index) => {
        const [own] = plans[index].upload.holds;
        return holdAll(one, own?.reason ?? 'rejected', own?.message ?? cause, plans[index].read);
    });
    return { count: 1, plans: held };
}

async function* inOrder(tx: Transaction): AsyncGenerator<Entry> {
    const entries = new Map<number, Entry>();
    let cursor = await tx.drafts.index('queued').openCursor();
    while (cursor || entries.size > 0) {
        let position = cursor?.key ?? Infinity;
        for (const known of entries.keys()) position = Math.min(position, known);
        for (; cursor?.key === position; cursor = await cursor.continue()) {
            const draft = cursor.value;
            for (const step of draft.steps) {
                entries.set(step.position, [...(entries.get(step.position) ?? []), { draft, step }]);
            }
        }
        yield entries.get(position)!;
        entries.delete(position);
    }
}
