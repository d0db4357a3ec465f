// Text for names, values, numbers and times.

/** @import { Key, Value } from '../types.js' */

const COMPACT = new Intl.NumberFormat('en', { notation: 'compact', maximumSignificantDigits: 3 });

/**
 * Escapes control characters, which are invisible or reorder the surrounding text.
 * @param {string} text
 */
export function visible(text) {
    return text.replace(/[\p{Cc}\p{Bidi_Control}\u200b\ufeff]/gu, (c) => `\\u{${c.charCodeAt(0).toString(16)}}`);
}

/** @param {Key} key */
export function keyText({ key, key_base64 }) {
    return typeof key_base64 === 'string' ? binaryText(key_base64) : visible(key ?? '') || '(empty key)';
}

/** @param {Value} value */
export function isKnown({ value, value_base64 }) {
    return typeof (value ?? value_base64) === 'string';
}

/** @param {Value} value */
export function valueText({ value, value_base64 }) {
    if (typeof value_base64 === 'string') return binaryText(value_base64);
    return typeof value === 'string' ? value.replace(/[^\n\t]+/g, visible) || '(empty)' : '(not on this node)';
}

/** @param {string} text */
export function toBase64(text) {
    return btoa(Array.from(new TextEncoder().encode(text), (byte) => String.fromCharCode(byte)).join(''));
}

/** @type {(text: string, lengthMax: number) => string} */
export function shortened(text, lengthMax) {
    return text.length > lengthMax ? `${text.slice(0, lengthMax - 1).replace(/\p{Surrogate}$/u, '')}…` : text;
}

/** @param {number} number */
export function compact(number) {
    return COMPACT.format(number);
}

/** @type {(count: number, noun: string) => string} */
export function counted(count, noun) {
    return `${count.toLocaleString('en')} ${noun}${count === 1 ? '' : 's'}`;
}

/** @param {number} ms */
export function duration(ms) {
    if (ms < 1000) return `${Math.round(ms)} ms`;
    return ms < 120_000 ? `${Math.round(ms / 1000)} s` : `${Math.round(ms / 60_000)} min`;
}

/**
 * The local time, with the date unless it is today.
 * @param {number} unixMs
 */
export function timeText(unixMs) {
    const date = new Date(unixMs);
    const dateStyle = date.toDateString() === new Date().toDateString() ? undefined : 'medium';
    return date.toLocaleString(undefined, { dateStyle, timeStyle: 'medium', hourCycle: 'h23' });
}

/** @param {unknown} error */
export function errorText(error) {
    return visible(error instanceof Error ? error.message : String(error));
}

/** @param {string} base64 */
function binaryText(base64) {
    return atob(base64).replace(/[^ -~]|\\/g, (byte) => `\\x${byte.charCodeAt(0).toString(16).padStart(2, '0')}`);
}
