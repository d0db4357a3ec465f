// Keys and values, which are text or bytes, in JSON and in URLs.

import { utf8Length } from '#runtime';
import type { KeyText, ValueText } from './wire.js';

/** How many arguments a call can have without a risk to the stack. */
const ARGUMENTS_MAX = 8_192;

/** A key or a value. A string is stored as UTF-8, and a read returns a key as a string if it is UTF-8. */
export type Data = string | Uint8Array;

/** Bytes that a read returns. This is `Uint8Array<ArrayBuffer>`, in a form that TypeScript before 5.7 can read. */
export type Bytes = ReturnType<typeof Uint8Array.of>;

export function toBytes(data: Data): Uint8Array {
    if (data instanceof Uint8Array) return data;
    if (typeof data !== 'string') throw new TypeError(`expected a string or a Uint8Array, found ${typeof data}`);
    if (/\p{Surrogate}/u.test(data)) throw new TypeError('the string has a lone surrogate, which UTF-8 cannot store');
    return new TextEncoder().encode(data);
}

/** The size of a text in UTF-8. That of a short text is an estimate. */
export function byteLength(text: string): number {
    return text.length < 1_000 ? text.length : utf8Length(text);
}

/** A text that is equal for equal keys, whether they are strings or bytes. */
export function identity({ key, key_base64: base64 = '' }: KeyText): string {
    if (key !== undefined) return `text ${key}`;
    try {
        return `text ${new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(fromBase64(base64))}`;
    } catch {
        return `bytes ${base64}`;
    }
}

export function toBase64(data: Data): string {
    const bytes = toBytes(data);
    let binary = '';
    for (let at = 0; at < bytes.length; at += ARGUMENTS_MAX) {
        binary += Reflect.apply(String.fromCharCode, undefined, bytes.subarray(at, at + ARGUMENTS_MAX));
    }
    return btoa(binary);
}

export function fromBase64(text: string): Uint8Array {
    const binary = atob(text);
    const bytes = new Uint8Array(binary.length);
    for (let at = 0; at < binary.length; at++) bytes[at] = binary.charCodeAt(at);
    return bytes;
}

export function keyText(key: Data): KeyText {
    return typeof key === 'string' ? { key } : { key_base64: toBase64(key) };
}

export function valueText(value: Data): ValueText {
    return typeof value === 'string' ? { value } : { value_base64: toBase64(value) };
}

export function keyOf(object: KeyText): Data {
    return object.key ?? fromBase64(object.key_base64 ?? '');
}

export function valueOf(object: ValueText): Data {
    return object.value ?? fromBase64(object.value_base64 ?? '');
}

/** A query string without the parameters that are `undefined`. `URLSearchParams` cannot encode bytes. */
export function query(parameters: Record<string, Data | undefined>): string {
    const escape = (byte: number) => `%${byte.toString(16).padStart(2, '0')}`;
    const pairs = Object.entries(parameters).flatMap(([name, value]) => {
        return value === undefined ? [] : [`${name}=${Array.from(toBytes(value), escape).join('')}`];
    });
    return `?${pairs.join('&')}`;
}

/** A name as one segment of a path. */
export function segment(name: string): string {
    if (/^\.{0,2}$/.test(name)) throw new TypeError(`"${name}" cannot be the name of a keyspace or a rule`);
    return encodeURIComponent(name);
}
