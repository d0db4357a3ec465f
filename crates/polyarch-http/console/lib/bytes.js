// Keys and values as bytes. A byte string has one character for each byte.

/** @import { Key, Named, Value } from '../types.js' */

/** @param {string} text */
export function encoded(text) {
    return Array.from(new TextEncoder().encode(text), (byte) => String.fromCharCode(byte)).join('');
}

/** @param {Key} key */
export function bytesOf({ key, key_base64 }) {
    return typeof key_base64 === 'string' ? atob(key_base64) : encoded(key ?? '');
}

/** @type {(bytes: string) => Key} */
export function keyOf(bytes) {
    const array = Uint8Array.from(bytes, (byte) => byte.charCodeAt(0));
    try {
        return { key: new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(array) };
    } catch {
        return { key_base64: btoa(bytes) };
    }
}

/** @param {string} bytes */
export function percentEncoded(bytes) {
    return bytes.replace(/\W/g, (byte) => `%${byte.charCodeAt(0).toString(16).padStart(2, '0')}`);
}

/** @type {(named: Named) => Value} */
export function nameAsValue({ name, name_base64 }) {
    return { value: name, value_base64: name_base64 };
}

/**
 * The members of a request that carry these bytes under another name.
 * @type {(member: string, value: Value) => object}
 */
export function asMember(member, { value, value_base64 }) {
    return { [member]: value, [`${member}_base64`]: value_base64 };
}
