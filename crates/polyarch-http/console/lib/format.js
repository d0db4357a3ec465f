// Text for names, values, numbers and times.

/** @import { Description, Key, Named, Value } from '../types.js' */
import { unescapedName } from './json.js';

const COMPACT = new Intl.NumberFormat('en', { notation: 'compact', maximumSignificantDigits: 3 });
/** Characters that are invisible, or reorder the surrounding text. */
const CONTROLS = /[\p{Cc}\p{Bidi_Control}\u200b\u2028\u2029\ufeff]/gu;
const BYTE_UNITS = ['B', 'KiB', 'MiB', 'GiB', 'TiB'];
/** @type {Record<string, string | undefined>} */
const ELEMENT_NOUNS = { hash: 'field', set: 'member', zset: 'member', list: 'element', stream: 'entry' };

/**
 * Escapes control characters.
 * @param {string} text
 */
export function visible(text) {
    return text.replace(CONTROLS, (c) => `\\u{${c.charCodeAt(0).toString(16)}}`);
}

/**
 * The path of a document's field. An element is shown as `/items[id="a"]` in a list, and as `/tags["sale"]` in a set.
 * @param {string} path
 */
export function fieldText(path) {
    const text = path.replace(/\/~\[([^/\]]*)\]([^/]*)/g, (_, name, id) => {
        const selector = name && id ? `${name.replaceAll('~2', ']')}=${id}` : id;
        return `[${unescapedName(selector)}]`;
    });
    return visible(text);
}

/**
 * Like `visible`, but keeps line ends and tabs.
 * @param {string} text
 */
export function visibleLines(text) {
    return text.replace(/[^\n\t]+/g, visible);
}

/**
 * Equal JSON text, in whose strings all control characters are escaped.
 * @param {string} text
 */
export function jsonText(text) {
    return text.replace(CONTROLS, (c) => (c < ' ' ? c : `\\u${c.charCodeAt(0).toString(16).padStart(4, '0')}`));
}

/** @param {Named} named */
export function nameText({ name, name_base64 }) {
    return name === '' ? '(empty)' : keyText({ key: name, key_base64: name_base64 });
}

/** @param {Key} key */
export function keyText({ key, key_base64 }) {
    return typeof key_base64 === 'string' ? binaryText(key_base64) : visible(key ?? '') || '(empty key)';
}

/** @param {Value} value */
export function isKnown({ value, value_base64, deleted }) {
    return deleted === true || typeof (value ?? value_base64) === 'string';
}

/**
 * Whether the name in an assignment is a declaration, such as `@whole`, and not a merge rule.
 * @param {string} name
 */
export function isDeclaration(name) {
    return name.startsWith('@');
}

/** @param {Value} value */
export function valueText({ value, value_base64, deleted }) {
    if (deleted) return '(deleted)';
    if (typeof value_base64 === 'string') return binaryText(value_base64);
    return typeof value === 'string' ? visibleLines(value) || '(empty)' : '(not on this node)';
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
    return `${count.toLocaleString('en')} ${count === 1 ? noun : `${noun.replace(/ry$/, 'rie')}s`}`;
}

/** @param {number} bytes */
export function byteCount(bytes) {
    const power = Math.min(Math.floor(Math.log2(Math.max(bytes, 1)) / 10), BYTE_UNITS.length - 1);
    const amount = bytes / 1024 ** power;
    return `${Number(amount.toFixed(amount < 100 ? 1 : 0))} ${BYTE_UNITS[power]}`;
}

/**
 * The size of a value or the number of elements, or '' if it is unknown.
 * @param {Description} description
 */
export function lengthText({ type, length, has_more }) {
    if (length === null || type === null || type === 'counter') return '';
    const noun = ELEMENT_NOUNS[type];
    return noun ? `${has_more ? 'over ' : ''}${counted(length, noun)}` : byteCount(length);
}

/** @param {number} ms */
export function latency(ms) {
    return ms < 1000 ? `${Number(ms.toPrecision(2))} ms` : `${compact(ms / 1000)} s`;
}

/** @param {number} ms */
export function duration(ms) {
    if (ms < 1000) return `${Math.round(ms)} ms`;
    if (ms < 120_000) return `${Math.round(ms / 1000)} s`;
    return ms < 7_200_000 ? `${Math.round(ms / 60_000)} min` : `${Math.round(ms / 3_600_000)} h`;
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
