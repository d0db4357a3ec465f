// Declared numbers that are stored as strings. A program gets them as numbers, because `+` would join their digits.

import { member } from './difference.js';
import { matches } from './elements.js';
import { isObject, pointer } from './json.js';

/** Pairs of a pattern and its type, from a read. The first pattern that matches applies. */
export type Types = string[][];

const DECIMAL = /^[+-]?(?:\d+(?:\.\d*)?|\.\d+)(?:e[+-]?\d+)?$/i;
/** A node reads no longer string as a number. */
const DECIMAL_LENGTH_MAX = 768;

interface Place {
    path: string;
    /** The path without the indexes of arrays, whose elements can move. */
    field: string;
    /** What the stored document has at the path. */
    stored?: unknown;
}

/** Converts those strings in a parsed document, in place. One with more digits than a `number` remains. */
export function withNumbers(document: unknown, types: Types | undefined): unknown {
    if (!types) return document;
    return mapLeaves(document, { path: '', field: '' }, (value, { path }) => {
        return isDeclared(value, path, types) ? (numberOf(value) ?? value) : value;
    });
}

/** Gives the unchanged numbers of an edited copy their stored spelling again, in place, so they are not written. */
export function withSpelling(edited: unknown, document: unknown, types: Types | undefined): unknown {
    if (!types) return edited;
    const spellings = new Map<string, string>();
    mapLeaves(document, { path: '', field: '' }, (value, { path, field }) => {
        if (isDeclared(value, path, types)) spellings.set(`${field} ${numberOf(value)}`, value);
        return value;
    });
    return mapLeaves(edited, { path: '', field: '', stored: document }, (value, { path, field, stored }) => {
        if (value === stored) return value;
        if (isDeclared(stored, path, types)) {
            const number = numberOf(stored);
            if (number === value) return stored;
            if (number === undefined && typeof value === 'string' && value.startsWith(stored)) {
                const cause = `${JSON.stringify(path)} has more digits than a number, and \`+\` has appended to them`;
                throw new TypeError(`${cause}, so nothing was written; compute it with a library for decimals`);
            }
        }
        const isNumber = typeof value === 'number' || typeof value === 'bigint';
        return isNumber ? (spellings.get(`${field} ${value}`) ?? value) : value;
    });
}

function isDeclared(value: unknown, path: string, types: Types): value is string {
    if (typeof value !== 'string' || value.length > DECIMAL_LENGTH_MAX || !DECIMAL.test(value.trim())) return false;
    const type = types.find(([pattern]) => matches(pattern, path))?.[1];
    return type === 'number' || type === 'integer';
}

function numberOf(text: string): number | bigint | undefined {
    const number = Number(text);
    if (!Number.isSafeInteger(number) && !/[.e]/i.test(text)) return BigInt(text);
    const digits = (decimal: string) => decimal.replace(/e.*|\D/gi, '').replace(/^0+|0+$/g, '');
    return digits(String(number)) === digits(text) ? number + 0 : undefined;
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
