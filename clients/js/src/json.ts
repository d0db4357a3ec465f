// JSON that keeps 64-bit integers. The common libraries for this assign to members, and so lose one named `__proto__`.

import { v4 as uuid } from 'uuid';

/** A JSON value. An integer beyond 2^53 is a `bigint`. */
export type Json = null | boolean | number | bigint | string | Json[] | JsonObject;

/** A JSON object. A member that is `undefined` is not stored. */
export interface JsonObject {
    [name: string]: Json | undefined;
}

/** A value to store. TypeScript accepts no interface as `Json`, so objects are checked when they are written. */
export type JsonInput = Json | object;

/** A JSON merge patch: any object but an array or a `Date`. */
export type Patch =
    | { [name: string]: JsonInput | undefined }
    | (object & { [Symbol.iterator]?: never; [Symbol.toPrimitive]?: never });

const STRING_OR_NUMBER = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g;
const DEPTH_MAX = 256;
/** Without a quantifier, the search can skip most characters. */
const SIXTEEN_DIGITS = new RegExp('\\d'.repeat(16));
/** Also matches inside some strings, but not the digits of a fraction or of a string that is only a number. */
const LONG_INTEGER = /(?<![\w."+])\d{16,}(?![\w."])/g;

/** Parses JSON. Objects have no prototype if `isBare`, so that any name can be assigned. */
export function parse(text: string, isBare = false): unknown {
    if (!mayHaveLargeInteger(text)) return isBare ? revive(JSON.parse(text), undefined, true) : JSON.parse(text);
    // `JSON.parse` rounds numbers, so large ones become strings with a prefix that no data has.
    const prefix = uuid();
    const quoted = text.replace(STRING_OR_NUMBER, (token) => (isLargeInteger(token) ? `"${prefix}${token}"` : token));
    return revive(JSON.parse(quoted), prefix, isBare);
}

/** Prints JSON. Throws a `TypeError` for what `JSON.stringify` would change silently, such as `NaN` or a `Set`. */
export function stringify(value: unknown, path = ''): string {
    return isOrdinary(value, 0) ? JSON.stringify(value) : print(value, path, []);
}

/** A copy of a value as it would be stored. Throws as `stringify` does. */
export function copyOf(value: unknown, path = ''): unknown {
    return typeof value === 'string' ? value : parse(stringify(value, path));
}

function mayHaveLargeInteger(text: string): boolean {
    return SIXTEEN_DIGITS.test(text) && (text.match(LONG_INTEGER) ?? []).some(isLargeInteger);
}

function isLargeInteger(token: string): boolean {
    return token.length >= 16 && /^-?\d+$/.test(token) && !Number.isSafeInteger(Number(token));
}

/** Completes a parsed value in place. A reviver of `JSON.parse` is several times slower. */
function revive(value: unknown, prefix: string | undefined, isBare: boolean): unknown {
    if (typeof value === 'string' && prefix && value.startsWith(prefix)) return BigInt(value.slice(prefix.length));
    if (typeof value !== 'object' || value === null) return value;
    const members = value as Record<string, unknown>;
    for (const name of Object.keys(members)) {
        const revived = revive(members[name], prefix, isBare);
        if (typeof revived === 'bigint') members[name] = revived;
    }
    return isBare && !Array.isArray(value) ? Object.setPrototypeOf(value, null) : value;
}

/** Whether `JSON.stringify` returns the same text as `print`, which is several times slower. */
function isOrdinary(value: unknown, depth: number): boolean {
    if (depth > DEPTH_MAX) return false;
    if (typeof value === 'string' || typeof value === 'boolean' || value === null) return true;
    if (typeof value === 'number') return Math.abs(value) <= Number.MAX_SAFE_INTEGER;
    if (typeof value !== 'object') return false;
    const { toJSON } = value as { toJSON?: unknown };
    if (typeof toJSON === 'function') {
        return value instanceof Date && toJSON === Date.prototype.toJSON && !Number.isNaN(value.getTime());
    }
    if (Array.isArray(value)) {
        for (let index = 0; index < value.length; index++) {
            if (!isOrdinary(value[index], depth + 1)) return false;
        }
        return Object.keys(value).length === value.length;
    }
    if (!isObject(value)) return false;
    for (const name in value) {
        const member = value[name];
        if (member !== undefined && !isOrdinary(member, depth + 1)) return false;
    }
    return true;
}

/** `names` leads from the JSON Pointer `root` to the value. */
function print(value: unknown, root: string, names: string[]): string {
    if (names.length > DEPTH_MAX) throw new TypeError('the value contains itself, or is nested too deeply');
    if (value === null || typeof value === 'boolean' || typeof value === 'string') return JSON.stringify(value);
    if (typeof value === 'bigint') return String(value);
    if (typeof value === 'number' && Number.isFinite(value)) {
        // Without an exponent, a large double would be read back as a `bigint`.
        return Math.abs(value) > Number.MAX_SAFE_INTEGER ? value.toExponential() : String(value);
    }
    const invalid = (cause: string) => new TypeError(`${JSON.stringify(names.reduce(pointer, root))} is ${cause}`);
    const printChild = (name: string, child: unknown) => print(child, root, [...names, name]);
    if (value instanceof Date) {
        if (Number.isNaN(value.getTime())) throw invalid('an invalid date');
        return JSON.stringify(value.toISOString());
    }
    if (Array.isArray(value)) {
        if (Object.keys(value).length > value.length) {
            throw invalid('an array with named members, which JSON cannot store');
        }
        return `[${Array.from(value, (item, index) => printChild(String(index), item)).join(',')}]`;
    }
    if (!isObject(value)) {
        const found = typeof value === 'object' ? 'an object with a prototype of its own' : String(value);
        throw invalid(`${found}, which JSON cannot store`);
    }
    const members = Object.entries(value).filter(([, member]) => member !== undefined);
    return `{${members.map(([name, member]) => `${JSON.stringify(name)}:${printChild(name, member)}`).join(',')}}`;
}

/** Whether a value is a plain object, of this or another realm, that inherits no data. */
export function isObject(value: unknown): value is JsonObject {
    if (typeof value !== 'object' || value === null) return false;
    const prototype = Object.getPrototypeOf(value);
    if (prototype === null || prototype === Object.prototype) return true;
    return Object.getPrototypeOf(prototype) === null && Object.keys(prototype).length === 0;
}

/** The JSON Pointer of a member. */
export function pointer(parent: string, name: string): string {
    return `${parent}/${name.replaceAll('~', '~0').replaceAll('/', '~1')}`;
}

/** The name that a part of a JSON Pointer stands for. */
export function unescaped(part: string): string {
    return part.replaceAll('~1', '/').replaceAll('~0', '~');
}
