// The differences between versions of a value, field by field. A value that is no JSON object is one field, ''.

/** @import { Entry } from '../types.js' */
/** @typedef {{ path: string, value?: string }} FieldEdit Without a value, it removes the field. */
import { formOf, leaves } from './json.js';

/** Above the indented text of the largest document. */
const LENGTH_MAX = 8_000_000;

/**
 * The edits that turn one JSON object into another, or null if either text is something else.
 * @type {(before: string, after: string) => FieldEdit[] | null}
 */
export function fieldEdits(before, after) {
    const old = leaves(before, LENGTH_MAX);
    const edited = leaves(after, LENGTH_MAX);
    if (!old || !edited) return null;
    const puts = [...edited].filter(([path, text]) => old.get(path) !== text).map(([path, value]) => ({ path, value }));
    // A put also replaces the fields above and below it.
    const removed = [...old.keys()].filter((path) => !edited.has(path) && !puts.some((put) => overlap(put.path, path)));
    return [...puts, ...removed.map((path) => ({ path }))];
}

/**
 * The fields that differ between two reads, also in values that a conflict hides.
 * @type {(before: Entry, after: Entry, isDocument: boolean) => string[]}
 */
export function changedFields(before, after, isDocument) {
    const old = versions(before, isDocument);
    const current = versions(after, isDocument);
    return [...new Set([...old.keys(), ...current.keys()])].filter((path) => old.get(path) !== current.get(path));
}

/**
 * Whether two paths are equal, or one contains the other.
 * @type {(one: string, other: string) => boolean}
 */
export function overlap(one, other) {
    return `${one}/`.startsWith(`${other}/`) || `${other}/`.startsWith(`${one}/`);
}

/**
 * The path at which two fields exclude each other, or null. One contains the other, or they part into different forms.
 * @type {(one: string, other: string) => string | null}
 */
export function clashPath(one, other) {
    if (overlap(one, other)) return one.length < other.length ? one : other;
    const own = one.split('/');
    const others = other.split('/');
    const at = own.findIndex((part, index) => part !== others[index]);
    return formOf(own[at]) === formOf(others[at]) ? null : own.slice(0, at).join('/');
}

/**
 * Whether a field of an explanation lists what each process has added to a sum.
 * @param {{ rule: string | null }} field
 */
export function isOfChanges({ rule }) {
    return rule === '@sum';
}

/**
 * Whether a field is a part of one of the remnants of a read.
 * @type {(entry: Entry, path: string) => boolean}
 */
export function isInRemnant({ remnants = [] }, path) {
    return remnants.some(({ fields }) => Object.hasOwn(fields, path));
}

/** @type {(entry: Entry, isDocument: boolean) => Map<string, string>} */
function versions({ siblings, fields = [] }, isDocument) {
    /** @param {Entry['siblings']} values */
    const text = (values) => JSON.stringify(values.map(({ value, value_base64 }) => [value, value_base64]));
    const shown = isDocument ? leaves(siblings.at(0)?.value ?? '', LENGTH_MAX) : null;
    if (!shown) return new Map([['', text(siblings)]]);
    for (const field of fields) shown.set(field.path, `${shown.get(field.path)} ${text(field.siblings)}`);
    return shown;
}
