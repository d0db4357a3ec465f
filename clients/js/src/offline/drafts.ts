// How an edit changes a draft and its steps. It does no I/O.

import { isEqual, member } from '../difference.js';
import { isObject, pointer } from '../json.js';
import type { Declarations } from './forms.js';
import { type Draft, parsed, type Place, type Read, type Step } from './records.js';
import type { Schema } from './schema.js';
import type { Typed } from './typing.js';

/** What an edit has made of a document. */
export interface Outcome extends Pick<Step, 'value' | 'form'>, Pick<Draft, 'default' | 'isBlind'> {
    resolved?: string[];
    typed?: Typed;
}

/** A draft without edits. */
export function draftOf({ keyspace, key }: Place, origin: Read = {}): Draft {
    const { text, conflicts = {} } = origin;
    const empty = { steps: [], copies: [], holds: [], rejections: 0 };
    return { keyspace, key, ...empty, origin, sent: text, value: text, conflicts };
}

export function hasEffect(draft: Draft, { value, form, resolved = [], isBlind }: Outcome): boolean {
    return value !== draft.value || form !== undefined || resolved.length > 0 || isBlind === true;
}

/** The draft as the page shows it after an edit. */
export function edited(draft: Draft, outcome: Outcome): Draft {
    const { value, resolved = [], isBlind = draft.isBlind } = outcome;
    const isOpen = (path: string) => value !== undefined && !resolved.includes(path);
    const conflicts = Object.fromEntries(Object.entries(draft.conflicts).filter(([path]) => isOpen(path)));
    return { ...draft, value, conflicts, isBlind, default: 'default' in outcome ? outcome.default : draft.default };
}

/** Like `edited`, with a step in the outbox. Successive plain edits share one step. */
export function enqueued(
    draft: Draft,
    outcome: Outcome,
    { position, isBatch, retried }: Pick<Step, 'position' | 'isBatch' | 'retried'>,
    schema: Schema,
): Draft {
    const { value, form, resolved = [] } = outcome;
    const steps = [...draft.steps];
    const step: Step = { position, latest: position, isBatch, retried, value, form, resolved };
    const last = steps.at(-1);
    step.isGuarded = schema.isGuardedStep(draft.value, value);
    if (last && (last.position === position || continues(draft, step, schema.declarations))) {
        const isGuarded = last.isGuarded || step.isGuarded;
        const all = [...last.resolved, ...resolved];
        steps[steps.length - 1] = { ...last, latest: position, value, resolved: all, isGuarded };
    } else {
        steps.push(step);
    }
    return { ...edited(draft, outcome), steps, queued: steps[0].position, finished: undefined };
}

/** A removal can be held, so it must not replace the edits of what it removes. */
function continues({ steps, sent }: Draft, next: Step, declarations: Declarations): boolean {
    const last = steps.at(-1)!;
    const standsAlone = (step: Step) => step.isBatch || step.isGuarded || step.form || step.retried !== undefined;
    if (standsAlone(last) || standsAlone(next) || next.value === undefined) return false;
    const removesEdits = (path: string, base: unknown, before: unknown, after: unknown): boolean => {
        if (base === undefined || isEqual(base, before) || isEqual(before, after)) return false;
        if (isObject(base) && isObject(before) && isObject(after)) {
            return Object.keys(before).some((name) => {
                return removesEdits(pointer(path, name), member(base, name), before[name], member(after, name));
            });
        }
        const [first, second, third] = [base, before, after].map((one) => declarations.elements(path, one));
        if (!first || !second || !third) return after === undefined;
        return [...second].some(([id, element]) => removesEdits(id, first.get(id), element, third.get(id)));
    };
    const base = steps.length > 1 ? steps.at(-2)!.value : sent;
    return !removesEdits('', parsed(base), parsed(last.value), parsed(next.value));
}
