// The sums of a document, for the edits that could count one twice.

import { isObject, pointer } from '../json.js';
import type { Declarations } from './forms.js';

/** The sums in the value at `path`, each with its path. */
export function sumsIn(declarations: Declarations, path: string, value: unknown): [string, unknown][] {
    if (value === undefined) return [];
    if (declarations.form(path) === '@sum') return [[path, value]];
    const parts = isObject(value)
        ? Object.entries(value).map(([name, one]) => [pointer(path, name), one] as const)
        : [...(declarations.elements(path, value) ?? [])];
    return parts.flatMap(([inner, one]) => sumsIn(declarations, inner, one));
}

/** Calls `report` when one of the sums gets another value before it was read, which cannot be an addition. */
export function observeAssignments(declarations: Declarations, path: string, value: unknown, report: () => void): void {
    if (!isObject(value)) {
        for (const [id, one] of declarations.elements(path, value) ?? []) {
            observeAssignments(declarations, id, one, report);
        }
        return;
    }
    for (const [name, initial] of Object.entries(value)) {
        const inner = pointer(path, name);
        observeAssignments(declarations, inner, initial, report);
        if (declarations.form(inner) !== '@sum') continue;
        const settle = (amount: unknown) => Object.defineProperty(value, name, { value: amount, writable: true });
        Object.defineProperty(value, name, {
            get: () => settle(initial)[name],
            set(amount: unknown) {
                if (amount !== initial) report();
                settle(amount);
            },
        });
    }
}
