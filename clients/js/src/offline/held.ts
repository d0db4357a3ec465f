// What an application can do with a held change.

import { difference, isEqual, member, overlaps } from '../difference.js';
import { checkConflicts } from '../documents.js';
import { parentOf, setAt, valueAt } from '../elements.js';
import { NoEffectError } from '../errors.js';
import { isObject, pointer, stringify } from '../json.js';
import type { FieldInput } from '../wire.js';
import type { Transaction } from './database.js';
import { draftOf, enqueued, hasEffect, type Outcome } from './drafts.js';
import { type Declarations, isAmount, shifted } from './forms.js';
import { recentCopies } from './matching.js';
import { namesOf, rebased } from './plan.js';
import { covers, type Draft, type Hold, isAhead, parsed, type Place, textOf } from './records.js';
import { Schema } from './schema.js';
import { sumsIn } from './sums.js';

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
    const turn = { position: ++tx.state.position, isBatch: changes.length > 1, retried: changes[0]?.position ?? 0 };
    for (const change of changes) {
        const schema = new Schema(tx.state.schemas.get(change.keyspace));
        const { declarations } = schema;
        const draft = await latestVersion(tx, change);
        await checkTurn(tx, draft, change, declarations);
        const outcome = repeated(draft, change, declarations);
        checkConflicts(change.key, outcome.value ? draft.conflicts : {}, parsed(draft.value), parsed(outcome.value));
        if (hasEffect(draft, outcome)) await tx.putDraft(enqueued(draft, outcome, turn, schema));
    }
}

/** A document of the page without the held changes that it contains. */
export function withoutHolds(text: string | undefined, holds: Hold[], declarations: Declarations): unknown {
    return holds.reduceRight((document, hold) => {
        const { path, before, after } = hold;
        const shown = valueAt(document, path);
        if (!canContain(document, path) || (shown === undefined && after !== undefined)) return document;
        const reverted = rebased(declarations, { path, before: after, after: before }, shown, [hold]);
        return placed(document, path, structuredClone(reverted));
    }, parsed(text, true));
}

/** Throws if the result of a retry depends on something that is still open. */
async function checkTurn(tx: Transaction, draft: Draft, change: Hold, declarations: Declarations): Promise<void> {
    const { keyspace, key } = draft;
    // Until its last upload, a draft still shows its held changes.
    if (draft.holds.length > 0) throw refusal(`later edits of ${stringify(key)} are pending`, 'wait for their upload');
    const shown = valueAt(parsed(draft.value), change.path);
    // The conflict can have values that the page had not shown.
    if (isEqual(change.before, change.after) && change.path in draft.conflicts) {
        throw refusal(`the conflict of ${stringify(change.path)} is open`, 'resolve it again, and dismiss the change');
    }
    const isUnknown = change.reason === 'unknown';
    if ((isUnknown || (overrules(change) && shown !== undefined)) && !tx.state.schemas.has(keyspace)) {
        throw refusal(`the device does not know the sums of \`${keyspace}\``, 'download a selection first');
    }
    const former = new Map(sumsIn(declarations, change.path, change.before));
    const sums = sumsIn(declarations, change.path, change.after);
    if (isUnknown && sums.some(([path, amount]) => !isEqual(former.get(path), amount))) {
        throw refusal(`a sum of ${stringify(key)} could count twice`, 'check and edit it, and dismiss the change');
    }
    const fieldsOf = ({ path, before, after }: Hold) => difference(before, after, [], path);
    const isAddition = ({ path, value }: FieldInput) => value !== undefined && declarations.form(path) === '@sum';
    const own: FieldInput[] = shown === undefined ? [{ path: change.path }] : fieldsOf(change);
    const others = await tx.held.index('place').getAll([keyspace, key]);
    for (const earlier of others.filter((other) => byAge(other, change) < 0).flatMap(fieldsOf)) {
        if (own.some((field) => overlaps(field.path, earlier.path) && !(isAddition(field) && isAddition(earlier)))) {
            throw refusal(`an earlier change of ${stringify(key)} is held`, 'retry or dismiss that first');
        }
    }
}

export function byAge(one: Hold, other: Hold): number {
    return (one.position ?? 0) - (other.position ?? 0);
}

/** The user overrules another writer only if that was the reason. */
function overrules({ reason }: Hold): boolean {
    return reason === 'contested' || reason === 'deleted';
}

function refusal(cause: string, remedy: string): NoEffectError {
    return new NoEffectError(`${cause}, so the change stays held; ${remedy}`);
}

function repeated(draft: Draft, change: Hold, declarations: Declarations): Outcome {
    const { path, before, after, unheld } = change;
    const shown = valueAt(parsed(draft.value), path);
    const isCreation = path === '' && before === undefined;
    const base = isCreation && shown !== undefined && !unheld ? parsed(change.default) : before;
    const isOverlay = base === undefined && after !== undefined && overrules(change);
    const merged = isOverlay
        ? overlaid(declarations, path, after, shown)
        : rebased(declarations, { ...change, before: base }, shown);
    const value = after === undefined && isCreation ? undefined : withValue(draft, path, merged);
    if (overrules(change) && draft.value === undefined) {
        // With the default, two devices that restore one document do not both add its sums.
        const initial = isCreation ? change.default : textOf(unheld ? unheld.document : before);
        return { value, default: initial, isBlind: initial === undefined || after === undefined };
    }
    if (overrules(change)) return { value };
    const start = isCreation ? { default: change.default, isBlind: !change.default } : {};
    if (isEqual(before, shown)) return { value, ...start };
    const [sent, changed] = [before, after].map((one) => withValue(draft, path, one));
    return { value: start.isBlind ? draft.value : value, form: { sent, value: changed, origin: {}, unheld, ...start } };
}

/** Puts a value over one that the device did not know at the edit. It removes nothing, and changes no sum. */
function overlaid(declarations: Declarations, path: string, own: unknown, shown: unknown): unknown {
    if (own === undefined) return shown;
    if (shown === undefined) return own;
    const form = declarations.form(path);
    if (form === '@sum' && isAmount(own) && isAmount(shown) && Number(shifted(0, own, shown)) !== 0) {
        const cause = `it is unknown how much of ${stringify(own)} the sum ${stringify(path)} already contains`;
        throw refusal(cause, 'edit the document instead, and dismiss the change');
    }
    if (form !== '@whole' && isObject(own) && isObject(shown)) {
        const members = namesOf(own, shown).map((name) => {
            return [name, overlaid(declarations, pointer(path, name), member(own, name), member(shown, name))];
        });
        return Object.fromEntries(members);
    }
    const [ours, theirs] = [own, shown].map((value) => declarations.elements(path, value));
    if (!ours || !theirs) return own;
    const ids = new Set([...theirs.keys(), ...ours.keys()]);
    return [...ids].map((id) => overlaid(declarations, id, ours.get(id), theirs.get(id)));
}

function withValue({ key, value: text }: Draft, path: string, value: unknown): string | undefined {
    const document = parsed(text, true);
    if (canContain(document, path)) return textOf(placed(document, path, value));
    const cause = `the device has no version of ${stringify(key)} that can contain ${stringify(path)}`;
    throw refusal(cause, 'select or restore the document first');
}

function canContain(document: unknown, path: string): boolean {
    if (path === '') return true;
    const parent = valueAt(document, parentOf(path));
    return path.startsWith('/~[', parentOf(path).length) ? Array.isArray(parent) : isObject(parent);
}

/** Like `setAt`, but it also appends an element. */
function placed(document: unknown, path: string, value: unknown): unknown {
    const parent = valueAt(document, parentOf(path));
    if (!Array.isArray(parent) || valueAt(document, path) !== undefined) return setAt(document, path, value);
    if (value !== undefined) parent.push(value);
    return document;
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
