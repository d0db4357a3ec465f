// What the end of an upload changes in the database.

import { v4 as uuid } from 'uuid';
import { isEqual, overlaps } from '../difference.js';
import { valueAt } from '../elements.js';
import { RejectedError } from '../errors.js';
import { isObject, pointer, unescaped } from '../json.js';
import type { Transaction } from './database.js';
import type { Declarations } from './forms.js';
import { withoutHolds } from './held.js';
import { holdAll } from './plan.js';
import { type Entry, pendingOf } from './queue.js';
import { type Draft, type Hold, parsed, sessionOf, type Step, type Upload } from './records.js';
import { Schema } from './schema.js';

type Cause = Pick<Hold, 'reason' | 'message' | 'guard' | 'guarded'>;

export async function complete(tx: Transaction, uploads: Upload[]): Promise<void> {
    await Promise.all(uploads.map((upload) => completeOne(tx, upload)));
}

export function hold(tx: Transaction, entry: Entry, cause: Cause): Promise<void> {
    const uploads = pendingOf([entry]).map((pending) => {
        return holdAll(pending, cause.reason, cause.message, undefined, declarationsOf(tx, pending.keyspace)).upload;
    });
    for (const change of uploads.flatMap(({ holds }) => holds)) Object.assign(change, cause);
    return complete(tx, uploads);
}

export function causeOfRejection(error: Error): Cause {
    const cause: Cause = { reason: 'rejected', message: error.message };
    if (!(error instanceof RejectedError) || error.guard === undefined) return cause;
    const { guard, keyspace = '', key = '', path = '' } = error;
    return { ...cause, guard, guarded: { keyspace, key, path } };
}

/** Holds the flight, and continues without anything that depends on the cluster's history. */
export async function reset(tx: Transaction): Promise<void> {
    const { flight, copies, schemas } = tx.state;
    const message = 'the store was reset during the upload, so the change may have been applied';
    for (const upload of flight?.uploads ?? []) {
        for (const step of (await tx.draft(upload))!.steps.filter((one) => one.position <= upload.position)) {
            const { value } = step.position === upload.position ? upload : step;
            const entry = [{ draft: (await tx.draft(upload))!, step: { ...step, value } }];
            await hold(tx, entry, { reason: 'unknown', message });
        }
    }
    for (const draft of await tx.drafts.getAll()) {
        for (const { origin } of [draft, ...draft.steps.flatMap(({ form }) => form ?? [])]) origin.context = undefined;
        await tx.putDraft(draft);
    }
    for (const copy of copies.values()) {
        copy.cursor = undefined;
        copy.version = uuid();
    }
    schemas.clear();
    const { token } = sessionOf();
    tx.state = { ...tx.state, token, device: uuid(), step: uuid(), mark: undefined, flight: undefined };
}

async function completeOne(tx: Transaction, upload: Upload): Promise<void> {
    const stored = (await tx.draft(upload))!;
    const { keyspace, key, value, origin = stored.origin, forms = stored.forms } = upload;
    const steps = remainingSteps(stored, upload);
    const draft = { ...stored, sent: value, origin, forms, steps, queued: steps.at(0)?.position, rejections: 0 };
    draft.isBlind &&= steps.length > 0;
    draft.holds = withoutCorrected(stored, upload, declarationsOf(tx, keyspace));
    for (const change of newHolds(tx, stored, upload)) {
        const { path, reason, before, after, batch } = change;
        const earlier = draft.holds.find((one) => {
            // The edit of a held creation finds no document, although nobody has deleted it.
            const hasSameCause = one.reason === reason || (one.before === undefined && reason === 'deleted');
            return hasSameCause && isEqual([one.path, one.after, one.batch], [path, before, batch]);
        });
        // A held removal must not replace the held edits before it.
        if (earlier && after !== undefined) earlier.after = after;
        else draft.holds.push(change);
        // A retry must find all changes of a batch, also while one of its documents has further steps.
        if (batch !== undefined) await tx.held.add({ keyspace, key, ...change });
    }
    draft.result = draft.holds.length > 0 ? upload.result : undefined;
    if (steps.length > 0) return tx.putDraft(draft);
    const { revision, finished } = tx.state;
    finished.set(keyspace, revision);
    for (const change of draft.holds) if (change.batch === undefined) await tx.held.add({ keyspace, key, ...change });
    if (draft.holds.length > 0 && !new Schema(tx.state.schemas.get(keyspace)).isGranted(key)) {
        tx.touch(draft);
        return tx.drafts.delete([keyspace, key]);
    }
    // If the page still showed a held change, an edit that repeats it would change nothing.
    const shown = draft.holds.length > 0 ? draft.result : value;
    await tx.putDraft({ ...draft, sent: shown, value: shown, holds: [], finished: revision });
}

/** The holds of a draft without what an upload has changed back. A retry must not write a corrected mistake. */
function withoutCorrected({ holds, sent }: Draft, upload: Upload, declarations: Declarations): Hold[] {
    return holds.flatMap((hold) => {
        const { path, before, after } = hold;
        if (hold.batch !== undefined) return [hold];
        const versionsAt = (place: string) => [sent, upload.value].map((text) => valueAt(parsed(text), place));
        const isHeldToo = (inner: string) => upload.holds.some((other) => overlaps(other.path, inner));
        const element = /^.*?\/~\[[^/]*/.exec(path)?.[0];
        if (element !== undefined && !isHeldToo(element)) {
            const [edited, remaining] = versionsAt(element);
            if (edited !== undefined && remaining === undefined) return [];
        }
        if (hold.guard === undefined) return [hold];
        const [former, present] = versionsAt(path);
        const rest = uncorrected(declarations, path, { before, after, former, present }, isHeldToo);
        if (isEqual(rest, after)) return [hold];
        return isEqual(rest, before) ? [] : [{ ...hold, after: rest }];
    });
}

/** A held value without the parts that a later edit, from `former` to `present`, has returned to `before`. */
function uncorrected(
    declarations: Declarations,
    path: string,
    values: Record<'before' | 'after' | 'former' | 'present', unknown>,
    isHeldToo: (path: string) => boolean,
): unknown {
    const { before, after, former, present } = values;
    const isChanged = isEqual(former, after) || (former !== undefined && present === undefined);
    if (isChanged && isEqual(present, before) && !isHeldToo(path)) return before;
    const partsOf = (value: unknown) => {
        if (!isObject(value) || declarations.form(path) === '@whole') return declarations.elements(path, value);
        return new Map(Object.entries(value).map(([name, one]) => [pointer(path, name), one]));
    };
    const [first, held, second, third] = [before, after, former, present].map(partsOf);
    if (!first || !held || !second || !third) return after;
    const parts = [...new Set([...held.keys(), ...first.keys()])].map((id) => {
        const inner = { before: first.get(id), after: held.get(id), former: second.get(id), present: third.get(id) };
        return [unescaped(id.slice(path.length + 1)), uncorrected(declarations, id, inner, isHeldToo)];
    });
    const kept = parts.filter(([, value]) => value !== undefined);
    return Array.isArray(after) ? kept.map(([, value]) => value) : Object.fromEntries(kept);
}

function declarationsOf({ state }: Transaction, keyspace: string): Declarations {
    return new Schema(state.schemas.get(keyspace)).declarations;
}

/** The holds of an upload, with what a retry must know of the earlier ones. */
function newHolds(tx: Transaction, draft: Draft, upload: Upload): Hold[] {
    if (upload.holds.length === 0) return [];
    const position = draft.steps.find((step) => step.position === upload.position)?.retried ?? upload.position;
    const declarations = declarationsOf(tx, draft.keyspace);
    const document = withoutHolds(upload.value, [...draft.holds, ...upload.holds], declarations);
    return upload.holds.map((change) => {
        const isAlone = isEqual(valueAt(document, change.path), change.before);
        return { ...change, position, unheld: isAlone ? undefined : { document } };
    });
}

/** The last uploaded step can have received further edits meanwhile. */
function remainingSteps({ steps }: Draft, upload: Upload): Step[] {
    const [last, ...later] = steps.filter(({ position }) => position >= upload.position);
    const resolved = last.resolved.filter((path) => !upload.resolved.includes(path));
    if (last.value === upload.value && resolved.length === 0) return later;
    return [{ ...last, position: last.latest, resolved }, ...later];
}
