// JSON that keeps 64-bit integers. The common libraries for this assign to members, and so lose one named `__proto__`.

import { v4 as uuid } from 'uuid';

/** A JSON value. An integer beyond 2^53 is a `bigint`. */
export type Json = null | boolean | number | bigint | string | Json[] | JsonObject;

/** A JSON object. A member that is `undefined` is not stored. */
export interface JsonObject {
    [name: string]: Json | undefined;
}

const STRING_OR_NUMBER = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g;
const DEPTH_MAX = 256;

/** Parses JSON. Objects have no prototype if `isBare`, so that any name can be assigned. */
export function parse(text: string, isBare = false): unknown {
    if (!isBare && !/\d{16}/.test(text)) return JSON.parse(text);
    // A reviver receives numbers after rounding, so large ones become strings with a prefix that no data has.
    const prefix = uuid();
    const isLarge = (token: string) => /^-?\d+$/.test(token) && !Number.isSafeInteger(Number(token));
    const quoted = text.replace(STRING_OR_NUMBER, (token) => (isLarge(token) ? `"${prefix}${token}"` : token));
    return JSON.parse(quoted, (_, value: unknown) => {
        if (typeof value === 'string' && value.startsWith(prefix)) return BigInt(value.slice(prefix.length));
        return isBare && isObject(value) ? Object.setPrototypeOf(value, null) : value;
    });
}

/** Prints JSON. Throws a `TypeError` for what `JSON.stringify` would change silently, such as `NaN` or a `Set`. */
export function stringify(value: unknown, path = '', depth = 0): string {
    if (depth > DEPTH_MAX) throw new TypeError('the value contains itself, or is nested too deeply');
    if (value === null || typeof value === 'boolean' || typeof value === 'string') return JSON.stringify(value);
    if (typeof value === 'bigint') return String(value);
    if (typeof value === 'number' && Number.isFinite(value)) {
        // Without an exponent, a large double would be read back as a `bigint`.
        return Math.abs(value) > Number.MAX_SAFE_INTEGER ? value.toExponential() : String(value);
    }
    if (value instanceof Date) {
        if (Number.isNaN(value.getTime())) throw new TypeError(`${JSON.stringify(path)} is an invalid date`);
        return JSON.stringify(value.toISOString());
    }
    if (Array.isArray(value)) {
        if (Object.keys(value).length > value.length) {
            throw new TypeError(`${JSON.stringify(path)} is an array with named members, which JSON cannot store`);
        }
        return `[${Array.from(value, (item, index) => stringify(item, `${path}/${index}`, depth + 1)).join(',')}]`;
    }
    if (!isObject(value)) {
        const found = typeof value === 'object' ? 'an object with a prototype of its own' : String(value);
        throw new TypeError(`${JSON.stringify(path)} is ${found}, which JSON cannot store`);
    }
    const members = Object.entries(value).filter(([, member]) => member !== undefined);
    const texts = members.map(([name, member]) => {
        return `${JSON.stringify(name)}:${stringify(member, pointer(path, name), depth + 1)}`;
    });
    return `{${texts.join(',')}}`;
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
