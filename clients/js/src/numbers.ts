// Declared numbers that are stored as strings. A program gets them as numbers, because `+` would join their digits.

import { member } from './difference.js';
import { matches } from './elements.js';
import { isObject, pointer } from './json.js';

/** Pairs of a pattern and its type, from a read. The first pattern that matches applies. */
export type Types = string[][];

export const TYPE_RULE = /^@(number|integer|time|text|string|boolean)$/;
const DECIMAL = /^[+-]?(?:\d+(?:\.\d*)?|\.\d+)(?:e[+-]?\d+)?$/i;
/** A node reads no longer string as a number. */
const DECIMAL_LENGTH_MAX = 768;
/** A `number` keeps every decimal with this many digits. */
const EXACT_DIGITS_MAX = 15;
/** Numbers as `+` prints them, in a row. Unlike `toExponential`, it prints no small exponent. */
const JOINED_NUMBERS = /^(?:[\d.-]|(?<=\d)e(?:-[7-9]|[+-]\d\d))*$/;

interface Place {
    path: string;
    /** The path without the indexes of arrays, whose elements can move. */
    field: string;
    /** What the stored document has at the path. */
    stored?: unknown;
}

/** The types among a keyspace's rules. A type precedes a sum. */
export function typesOfRules(rules: { fields: string; rule: string }[]): Types {
    const types = rules.filter(({ rule }) => TYPE_RULE.test(rule)).map(({ fields, rule }) => [fields, rule.slice(1)]);
    const sums = rules.filter(({ rule }) => rule === '@sum').map(({ fields }) => [fields, 'number']);
    return [...types, ...sums];
}

/** Converts those strings in the parsed value at `root`, in place. One with more digits than a `number` remains. */
export function withNumbers(document: unknown, types: Types | undefined, root = ''): unknown {
    if (!types) return document;
    return mapLeaves(document, { path: root, field: '' }, (value, { path }) => {
        return isDeclared(value, path, types) ? (numberOf(value) ?? value) : value;
    });
}

/** Gives the unchanged numbers of an edited copy their stored spelling again, in place, so they are not written. */
export function withSpelling(edited: unknown, document: unknown, types: Types | undefined): unknown {
    if (!types) return edited;
    checkArithmetic(edited, [document], types);
    const spellings = new Map<string, string>();
    mapLeaves(document, { path: '', field: '' }, (value, { path, field }) => {
        if (isDeclared(value, path, types)) spellings.set(`${field} ${numberOf(value)}`, value);
        return value;
    });
    return mapLeaves(edited, { path: '', field: '', stored: document }, (value, { path, field, stored }) => {
        if (value === stored) return value;
        if (isDeclared(stored, path, types) && numberOf(stored) === value) return stored;
        const isNumber = typeof value === 'number' || typeof value === 'bigint';
        return isNumber ? (spellings.get(`${field} ${value}`) ?? value) : value;
    });
}

export function hasDecimalString(value: unknown): boolean {
    if (Array.isArray(value) || isObject(value)) return Object.values(value).some(hasDecimalString);
    return isDecimal(value);
}

/** The declared numbers that `withNumbers` leaves as strings. */
export function longDecimals(document: unknown, types: Types): string[] {
    const longs: string[] = [];
    mapLeaves(document, { path: '', field: '' }, (value, { path }) => {
        if (isDeclared(value, path, types) && numberOf(value) === undefined) longs.push(value);
        return value;
    });
    return longs;
}

/**
 * Rejects a new value at `root` in which an operator has evidently joined or rounded a long decimal of `sources`, or
 * joined one of `others`.
 */
export function checkArithmetic(edited: unknown, sources: unknown[], types: Types, root = '', others?: Set<string>) {
    const longs = new Set(others);
    const longPaths = new Set<string>();
    const known = new Set<string>();
    for (const source of sources) {
        mapLeaves(source, { path: root, field: '' }, (value, { path, field }) => {
            known.add(`${field} ${value}`);
            if (!isDeclared(value, path, types)) return value;
            const number = numberOf(value);
            if (number === undefined) {
                longs.add(value);
                longPaths.add(path);
            } else {
                known.add(`${field} ${number}`);
            }
            return value;
        });
    }
    if (longs.size === 0) return;
    mapLeaves(edited, { path: root, field: '' }, (value, { path, field }) => {
        if (known.has(`${field} ${value}`)) return value;
        // A read omits the types of paths without a string, so a path without a type can be a number too.
        const isJoined = isNumeric(typeAt(path, types) ?? 'number') && isJoinedWith(value, longs);
        if (!isJoined && !(longPaths.has(path) && isRounded(value))) return value;
        const effect = isJoined ? '`+` seems to have joined' : 'an operator seems to have rounded';
        const cause = `at ${JSON.stringify(path)}, ${effect} a decimal with more digits than a number`;
        const remedy = 'compute it with a library for decimals, and store the string of its `toExponential()`';
        throw new TypeError(`${cause}, so nothing was written; ${remedy}`);
    });
}

function isJoinedWith(value: unknown, longs: Set<string>): boolean {
    if (typeof value !== 'string' || longs.has(value)) return false;
    return [...longs].some((long) => {
        const others = value.split(long);
        return others.length > 1 && value !== `-${long}` && others.every((text) => JOINED_NUMBERS.test(text));
    });
}

function isRounded(value: unknown): boolean {
    return typeof value === 'number' && !Number.isSafeInteger(value) && digits(String(value)).length > EXACT_DIGITS_MAX;
}

function isDeclared(value: unknown, path: string, types: Types): value is string {
    return isDecimal(value) && isNumeric(typeAt(path, types));
}

export function isDecimal(value: unknown): value is string {
    return typeof value === 'string' && value.length <= DECIMAL_LENGTH_MAX && DECIMAL.test(value.trim());
}

function typeAt(path: string, types: Types): string | undefined {
    return types.find(([pattern]) => matches(pattern, path))?.[1];
}

function isNumeric(type: string | undefined): boolean {
    return type === 'number' || type === 'integer';
}

function numberOf(text: string): number | bigint | undefined {
    const number = Number(text);
    if (!Number.isSafeInteger(number) && !/[.e]/i.test(text)) return BigInt(text);
    return digits(String(number)) === digits(text) ? number + 0 : undefined;
}

function digits(decimal: string): string {
    return decimal.replace(/e.*|\D/gi, '').replace(/^0+|0+$/g, '');
}

function mapLeaves(value: unknown, place: Place, convert: (value: unknown, place: Place) => unknown): unknown {
    if (!Array.isArray(value) && !isObject(value)) return convert(value, place);
    const members = value as Record<string, unknown>;
    for (const name of Object.keys(members)) {
        const field = pointer(place.field, Array.isArray(value) ? '*' : name);
        const stored = typeof place.stored === 'object' ? member(Object(place.stored), name) : undefined;
        members[name] = mapLeaves(members[name], { path: pointer(place.path, name), field, stored }, convert);
    }
    return value;
}
