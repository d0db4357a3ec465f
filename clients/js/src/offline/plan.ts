// The three-way comparison that turns a draft into a write. It does no I/O.
//
// `base` is the value that was last uploaded, `local` the draft's value, and `remote` a new read. Uncontested changes
// are applied to `remote`, and written with its context. Contested ones get the context of the draft's origin, so that
// the node keeps both values. A change that fits neither is held.

import { difference, isEqual, isWithin, member } from '../difference.js';
import { parentOf, setAt, valueAt } from '../elements.js';
import { NoEffectError } from '../errors.js';
import { isObject, type JsonObject, pointer } from '../json.js';
import type { EditInput, FieldInput } from '../wire.js';
import { type Declarations, isAmount, mergedOrder, shifted } from './forms.js';
import { type Hold, parsed, type Pending, type Read, textOf, type Upload } from './records.js';
import { newMisfit } from './schema.js';

/** After this many rejections, the origin's context is the likely cause, as after a conversion. */
const ORIGIN_REJECTIONS_MAX = 2;
const MESSAGES = {
    deleted: 'another writer has deleted the edited object, or it has expired',
    contested: 'another writer has changed the value, and the node cannot keep both changes',
    rejected: 'a conflict of a sum, of shapes or under the rule `review` needs the online `resolve` of the client',
};
const DEPENDENT = 'it builds on an earlier change of this device that was held';

export interface Plan {
    edits: EditInput[];
    upload: Upload;
    usesOrigin: boolean;
    read?: Read;
}

export function plan(draft: Pending, read: Read, declarations: Declarations): Plan {
    const { keyspace, key, value, step } = draft;
    if (draft.isBlind && draft.sent === undefined && read.text !== undefined) {
        return holdAll(draft, 'contested', 'the document exists, but the device did not have it at the edit', read);
    }
    const comparison = new Comparison(draft, read, declarations);
    const remote = parsed(read.text);
    // If another writer has also created the document, only the changes from the default count.
    const isNew = draft.sent === undefined && heldRemoval(draft, '') === undefined;
    const isCreatedTwice = isNew && value !== undefined && remote !== undefined;
    const base = parsed(isCreatedTwice ? draft.default : draft.sent);
    const merged = comparison.merge('', base, parsed(value), isCreatedTwice ? withDefaults(remote, base) : remote);

    const edits: EditInput[] = [];
    // An unchanged default must not bring back a member that the other writer has removed.
    const isDefault = (path: string) => isCreatedTwice && isEqual(valueAt(base, path), valueAt(parsed(value), path));
    const fields = difference(remote, merged).filter(({ path }) => !isDefault(path));
    if (fields.length > 0) {
        if (remote === undefined) fields[0].default = draft.default;
        const action = merged === undefined ? { delete: true } : { fields };
        edits.push({ keyspace, key, context: read.context, ...action });
    }
    const { contested, holds } = comparison;
    const usesOrigin = contested.length > 0;
    if (usesOrigin) edits.push({ keyspace, key, context: draft.origin.context, fields: contested });
    const origin = comparison.isUnchanged('', parsed(draft.sent), remote) ? read : comparison.origin;
    let result = parsed(textOf(merged), true);
    for (const field of contested) result = setAt(result, field.path, parsed(field.value));
    const upload: Upload = { ...stepsOf(draft), holds, result: textOf(result) };
    // The draft's own origin is later than that of a form, but would replace a value that the form has contested.
    if (!step.form || usesOrigin) Object.assign(upload, { origin, forms: declarations.text });
    return { edits, usesOrigin, upload, read };
}

/** Holds all changes from `sent` to `value`: by fields, or for a batch as one change. */
export function holdAll(
    draft: Pending,
    reason: Hold['reason'],
    message: string,
    read?: Read,
    declarations?: Declarations,
): Plan {
    const before = parsed(draft.sent);
    const after = parsed(draft.value);
    const batch = draft.step.isBatch ? draft.step.position : undefined;
    const isWhole = batch !== undefined || (draft.isBlind && before === undefined);
    const fields = difference(before, after).map(({ path }) => wholeAbove(path, declarations) ?? path);
    const paths = new Set(isWhole ? [''] : [...fields, ...draft.resolved]);
    const common = { reason, message, batch, default: draft.isBlind ? undefined : draft.default };
    const holds = [...paths].map((path) => {
        return { path, before: valueAt(before, path), after: valueAt(after, path), ...common };
    });
    const upload = { ...stepsOf(draft), holds, result: read ? read.text : draft.reverted };
    return { edits: [], usesOrigin: false, upload, read };
}

/** The outermost object above a path that is stored as one value. */
function wholeAbove(path: string, declarations?: Declarations): string | undefined {
    const parts = path.split('/');
    const objects = parts.slice(1).map((_, end) => parts.slice(0, end + 1).join('/'));
    return objects.find((object) => declarations?.form(object) === '@whole');
}

/** `shown` with the change from `before` to `after`, which wins wherever the two cannot be merged. */
export function rebased(
    declarations: Declarations,
    { path, before, after, unheld }: Pick<Hold, 'path' | 'before' | 'after' | 'unheld'>,
    shown: unknown,
    holds: Hold[] = [],
): unknown {
    const start = { origin: {}, rejections: 0, resolved: [], holds, unheld };
    return new Comparison(start, {}, declarations, true).merge(path, before, after, shown);
}

function stepsOf({ keyspace, key, step, resolved }: Pending): Omit<Upload, 'holds'> {
    return { keyspace, key, position: step.position, value: step.value, resolved };
}

class Comparison {
    readonly contested: FieldInput[] = [];
    readonly holds: Hold[] = [];
    /** It has no context if that cannot be used. */
    readonly origin: Read;
    /** The conflicts with a value that the page has not shown. */
    readonly #newConflicts: string[] = [];

    constructor(
        private readonly draft: Pick<Pending, 'origin' | 'forms' | 'rejections' | 'resolved' | 'holds' | 'unheld'>,
        private readonly read: Read,
        private readonly declarations: Declarations,
        private readonly localWins = false,
    ) {
        const { origin, forms = declarations.text, rejections } = draft;
        // A context in which a number was a sum would add the uploaded changes again.
        const isUsable = forms === declarations.text && rejections < ORIGIN_REJECTIONS_MAX;
        this.origin = isUsable ? origin : { ...origin, context: undefined };
        for (const [path, candidates] of Object.entries(read.conflicts ?? {})) {
            const shown = origin.conflicts?.[path]?.map(({ gtid }) => gtid) ?? [];
            if (candidates.some(({ gtid }) => !shown.includes(gtid))) this.#newConflicts.push(path);
        }
    }

    /** Returns `remote` with the uncontested changes. */
    merge(path: string, base: unknown, local: unknown, remote: unknown): unknown {
        const { resolved } = this.draft;
        if (resolved.includes(path) && this.read.conflicts?.[path]) return this.#resolve(path, base, local, remote);
        if (resolved.includes(path) && this.declarations.hasSum(path, local)) {
            // Another writer has resolved it first. The choice of a candidate is no addition.
            if (!this.#isSame(path, local, remote)) this.#hold(path, base, local, 'contested');
            return remote;
        }
        if (!this.localWins && !isEqual(base, local) && this.#continuesForbidden(path, base, local)) {
            this.holds.push({ path, before: base, after: local, reason: 'rejected', message: DEPENDENT });
            return remote;
        }
        // A value whose removal is held is still at the node, so putting it back must not add its sums again.
        const isInBoth = local !== undefined && remote !== undefined;
        if (base === undefined && isInBoth) base = heldRemoval(this.draft, path);
        if (isEqual(base, local) && !resolved.some((one) => isWithin(one, path))) return remote;
        if (this.localWins && remote === undefined && local !== undefined) remote = this.#restored(path, base);
        const merged = this.#newConflicts.includes(path) ? undefined : this.#mergeParts(path, base, local, remote);
        if (merged !== undefined) return merged;
        // The node would reject the document's other changes too.
        const message = this.localWins ? undefined : newMisfit(this.declarations, path, base, local);
        if (message) {
            this.holds.push({ path, before: base, after: local, reason: 'rejected', message });
            return remote;
        }
        const isSum = this.declarations.form(path) === '@sum';
        if (isSum && (local ?? '') !== '' && [base, local, remote].every(isAmount)) return shifted(remote, base, local);

        if (!this.localWins && this.draft.holds.some((hold) => buildsOn(hold, path, local, remote))) {
            this.holds.push({ path, before: base, after: local, reason: 'rejected', message: DEPENDENT });
            return remote;
        }
        if (this.localWins || this.isUnchanged(path, base, remote)) return local;
        if (isEqual(local, remote) && !this.declarations.hasSum(path, local)) return remote;
        if (remote === undefined) {
            const hasParts = this.#hasMembers(path, base) || this.declarations.elements(path, base);
            // As between sites, the change of a single field wins over its removal.
            if (path !== '' && !hasParts) return local;
            this.#hold(path, base, local, 'deleted');
        } else if (local === undefined || this.declarations.hasSum(path, local)) {
            // With the origin's context, a removal would leave a fragment, and a sum could count twice.
            this.#hold(path, base, local, 'contested');
        } else {
            this.#contest(path, base, local);
        }
        return remote;
    }

    /** Whether no other writer has changed a value. */
    isUnchanged(path: string, base: unknown, remote: unknown): boolean {
        return !this.#newConflicts.some((one) => isWithin(one, path)) && this.#isSame(path, base, remote);
    }

    /** Whether a change corrects a sum, or replaces an object, after a guard has rejected its change or its removal. */
    #continuesForbidden(path: string, base: unknown, local: unknown): boolean {
        const forbidden = this.draft.holds.filter(({ guard }) => guard !== undefined);
        if (this.declarations.form(path) === '@sum') {
            return forbidden.map((hold) => changeAt(hold, path)).some(([before, after]) => !isEqual(before, after));
        }
        const isContinued = (hold: Hold) => hold.path === path && hold.batch === undefined && isEqual(hold.after, base);
        const replaced = forbidden.find(isContinued)?.before;
        return isObject(replaced) && local !== undefined && !isEqual(replaced, local);
    }

    /** What a retry puts in the place of a deleted value. It must not bring other held changes with it. */
    #restored(path: string, base: unknown): unknown {
        const { unheld } = this.draft;
        const hasParts = this.#hasMembers(path, base) || this.declarations.elements(path, base);
        if (!unheld || !hasParts) return undefined;
        const restored = valueAt(unheld.document, path);
        if (restored !== undefined) return restored;
        throw new NoEffectError('the creation of the edited object was not applied, so the change stays held');
    }

    /** Merges objects by members, and sets and lists by elements. `undefined` for other values. */
    #mergeParts(path: string, base: unknown, local: unknown, remote: unknown): unknown {
        const start = base ?? {};
        if (this.#hasMembers(path, start) && isObject(local) && isObject(remote)) {
            const members = namesOf(start, local, remote).map((name) => {
                const inner = pointer(path, name);
                return [name, this.merge(inner, member(start, name), member(local, name), member(remote, name))];
            });
            return Object.fromEntries(members.filter(([, value]) => value !== undefined));
        }
        const [before, ours, theirs] = [base ?? [], local, remote].map((one) => this.declarations.elements(path, one));
        if (!before || !ours || !theirs) return undefined;
        const order = mergedOrder([...before.keys()], [...ours.keys()], [...theirs.keys()]);
        const elements = order.map((id) => this.merge(id, before.get(id), ours.get(id), theirs.get(id)));
        return elements.filter((element) => element !== undefined);
    }

    /** The origin's context replaces exactly the candidates that the page has shown. */
    #resolve(path: string, base: unknown, local: unknown, remote: unknown): unknown {
        const needsClient = this.declarations.rule(path) === 'review' || this.declarations.hasSum(path, local);
        if (needsClient || remote === undefined) this.#hold(path, base, local, 'rejected');
        else this.#contest(path, base, local);
        return remote;
    }

    #contest(path: string, base: unknown, local: unknown): void {
        const { context, text } = this.origin;
        const parent = valueAt(parsed(text), parentOf(path));
        if (context && parent && typeof parent === 'object') this.contested.push({ path, value: textOf(local) });
        else this.#hold(path, base, local, 'contested');
    }

    #hold(path: string, before: unknown, after: unknown, reason: keyof typeof MESSAGES): void {
        this.holds.push({ path, before, after, reason, message: MESSAGES[reason] });
    }

    #hasMembers(path: string, value: unknown): value is JsonObject {
        return isObject(value) && this.declarations.form(path) !== '@whole';
    }

    /** Equality, apart from the order of elements and the spelling of sums, which a node changes. */
    #isSame(path: string, one: unknown, other: unknown): boolean {
        if (isEqual(one, other)) return true;
        if (this.declarations.form(path) === '@sum' && isAmount(one) && isAmount(other)) {
            return Number(shifted(0, one, other)) === 0;
        }
        if (this.#hasMembers(path, one) && isObject(other)) {
            const isSame = (name: string) => this.#isSame(pointer(path, name), member(one, name), member(other, name));
            return namesOf(one, other).every(isSame);
        }
        const [ours, theirs] = [one, other].map((value) => this.declarations.elements(path, value));
        if (!ours || ours.size !== theirs?.size) return false;
        return [...ours].every(([id, element]) => this.#isSame(id, element, theirs.get(id)));
    }
}

/** The value at a path before a held change has removed it. */
function heldRemoval({ holds, unheld }: Pick<Pending, 'holds' | 'unheld'>, path: string): unknown {
    const changes = holds.map((hold) => changeAt(hold, path));
    const removal = changes.filter(([before, after]) => before !== undefined && after === undefined).at(-1);
    return removal ? removal[0] : valueAt(unheld?.document, path);
}

/** Whether a new value would carry a part of a held batch, or deletes a document whose creation is held. */
function buildsOn(hold: Hold, path: string, local: unknown, remote: unknown): boolean {
    const [before, after] = changeAt(hold, path);
    const isDeletedByOther = isObject(before) && isObject(after) && local !== undefined && remote === undefined;
    if (isEqual(before, after) || isDeletedByOther) return false;
    return hold.batch !== undefined || (path === '' && before === undefined && local === undefined);
}

function changeAt(hold: Hold, path: string): unknown[] {
    if (!isWithin(path, hold.path)) return [];
    return [hold.before, hold.after].map((value) => valueAt(value, path.slice(hold.path.length)));
}

export function namesOf(...objects: JsonObject[]): string[] {
    return [...new Set(objects.flatMap(Object.keys))];
}

function withDefaults(value: unknown, defaults: unknown): unknown {
    if (!isObject(value) || !isObject(defaults)) return value === undefined ? defaults : value;
    const filled = (name: string) => [name, withDefaults(member(value, name), member(defaults, name))];
    return Object.fromEntries(namesOf(value, defaults).map(filled));
}
