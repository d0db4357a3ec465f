// The sums of a document, for the edits that could count one twice.

import { parentOf, setAt, valueAt } from '../elements.js';
import { isObject, parse, pointer, stringify } from '../json.js';
import { type Declarations, isAmount, shifted } from './forms.js';

const ROUNDING_MAX = 1e-3;

/** The sums in the value at `path`, each with its path. */
export function sumsIn(declarations: Declarations, path: string, value: unknown): [string, unknown][] {
    if (value === undefined) return [];
    if (declarations.form(path) === '@sum') return [[path, value]];
    const parts = isObject(value)
        ? Object.entries(value).map(([name, one]) => [pointer(path, name), one] as const)
        : [...(declarations.elements(path, value) ?? [])];
    return parts.flatMap(([inner, one]) => sumsIn(declarations, inner, one));
}

/**
 * Whether an edit that has made `result` of the text `initial` only adds to its sums. An assignment can also read its
 * sum first, so the edit runs again with other sums.
 */
export function onlyAdds(
    declarations: Declarations,
    initial: string,
    result: unknown,
    edit: (text: string) => unknown,
): boolean {
    const start = parse(initial, true);
    const sums = sumsIn(declarations, '', result).filter(([path]) => {
        return isObject(valueAt(start, parentOf(path))) && isAmount(valueAt(start, path));
    });
    if (sums.length === 0) return true;
    for (const [path] of sums) setAt(start, path, shifted(valueAt(start, path), 0, 1));
    try {
        const other = edit(stringify(start));
        return sums.every(([path, sum]) => Math.abs(Number(valueAt(other, path)) - Number(sum) - 1) < ROUNDING_MAX);
    } catch {
        return false;
    }
}

/** The paths of the scalars in which two documents differ. */
export function changedLeaves(declarations: Declarations, before: unknown, after: unknown): string[] {
    const [old, fresh] = [before, after].map((document) => {
        return new Map(Array.from(declarations.leaves(document), ({ path, value }) => [path, value]));
    });
    return [...new Set([...old.keys(), ...fresh.keys()])].filter((path) => old.get(path) !== fresh.get(path));
}
