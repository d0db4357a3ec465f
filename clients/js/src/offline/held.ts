// What an application can do with a held change.

import { isEqual } from '../difference.js';
import { checkConflicts } from '../documents.js';
import { parentOf, setAt, valueAt } from '../elements.js';
import { NoEffectError } from '../errors.js';
import { stringify } from '../json.js';
import type { Transaction } from './database.js';
import { draftOf, enqueued, hasEffect, type Outcome } from './drafts.js';
import type { Declarations } from './forms.js';
import { recentCopies } from './matching.js';
import { rebased, withDefaults } from './plan.js';
import { covers, type Draft, type Hold, isAhead, parsed, type Place, textOf } from './records.js';
import { Schema } from './schema.js';

/** Removes a held change with the rest of its batch, and returns them. Another tab can have been first. */
export async function dismiss(tx: Transaction, id: number): Promise<(Place & Hold)[]> {
    const change = await tx.held.get(id);
    if (!change) return [];
    const ids = change.batch === undefined ? [id] : await tx.held.index('batch').getAllKeys(change.batch);
    const changes = await Promise.all(ids.map(async (one) => (await tx.held.get(one))!));
    await Promise.all(ids.map((one) => tx.held.delete(one)));
    return changes;
}

/** Moves a held change with the rest of its batch to the end of the outbox. */
export async function retry(tx: Transaction, id: number): Promise<void> {
    const changes = await dismiss(tx, id);
    const turn = { position: ++tx.state.position, isBatch: changes.length > 1 };
    for (const change of changes) {
        const { declarations } = new Schema(tx.state.schemas.get(change.keyspace));
        const draft = await latestVersion(tx, change);
        const outcome = repeated(draft, change, declarations);
        checkConflicts(change.key, outcome.value ? draft.conflicts : {}, parsed(draft.value), parsed(outcome.value));
        if (hasEffect(draft, outcome)) await tx.putDraft(enqueued(draft, outcome, turn, declarations));
    }
}

function repeated(draft: Draft, change: Hold, declarations: Declarations): Outcome {
    const { path, before, after, reason } = change;
    const shown = valueAt(parsed(draft.value), path);
    // Until its last upload, a draft with held changes still shows them.
    const isShown = draft.holds.length === 0;
    // The user overrules another writer only if that was the reason.
    const insists = isShown && (reason === 'contested' || reason === 'deleted');
    // Without `before`, the device did not know the other writer's value, so its numbers are no additions.
    const overlaid = after === undefined ? undefined : withDefaults(after, shown);
    const merged = insists && before === undefined ? overlaid : rebased(declarations, path, before, after, shown);
    const value = withValue(draft, path, merged);
    if (insists && draft.value === undefined) {
        // With the default, two devices that restore one document do not both add its sums.
        return { value, default: textOf(before), isBlind: before === undefined || after === undefined };
    }
    if (insists) return { value };
    const start = path === '' && before === undefined ? { default: change.default, isBlind: !change.default } : {};
    if (isShown && isEqual(before, shown)) return { value, ...start };
    const form = { sent: withValue(draft, path, before), value: withValue(draft, path, after), origin: {}, ...start };
    return { value: isShown ? value : draft.value, form };
}

function withValue({ key, value: text }: Draft, path: string, value: unknown): string | undefined {
    if (path === '') return textOf(value);
    const document = parsed(text, true);
    const parent = valueAt(document, parentOf(path));
    const isElement = path.startsWith('/~[', parentOf(path).length);
    if (typeof parent !== 'object' || parent === null || Array.isArray(parent) !== isElement) {
        const cause = `the device has no version of ${stringify(key)} that can contain ${stringify(path)}`;
        throw new NoEffectError(`${cause}, so the change stays held; select or restore the document first`);
    }
    if (!Array.isArray(parent) || valueAt(document, path) !== undefined) setAt(document, path, value);
    else if (value !== undefined) parent.push(value);
    return textOf(document);
}

async function latestVersion(tx: Transaction, place: Place): Promise<Draft> {
    const draft = await tx.draft(place);
    let outside: Draft | undefined;
    for (const copy of recentCopies(tx.state, place.keyspace).filter((one) => covers(one, place))) {
        if (draft && isAhead(draft, copy)) return draft;
        const read = await tx.read(copy.id, place.key);
        if (read?.isOutside) outside ??= draftOf(place, read);
        else if (read || !copy.where) return draftOf(place, read);
    }
    return outside ?? draft ?? draftOf(place);
}
