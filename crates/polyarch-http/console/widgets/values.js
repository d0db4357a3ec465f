// Stored values: their display, comparison and editing.

/** @import { Conflict, Value, Write } from '../types.js' */
/** @import { Session } from '../lib/session.js' */
import { h } from '../lib/dom.js';
import { timeText, toBase64, valueText, visible } from '../lib/format.js';
import { indented, leaves } from '../lib/json.js';
import { labelled } from './controls.js';
import { badge } from './layout.js';

/** Values with more cells than this are compared as text. */
const COMPARED_CELLS_MAX = 1000;

/** @param {Value} value */
export function valueBlock(value) {
    return h('pre', {}, valueText(value));
}

/**
 * The member, time and GTID of a write.
 * @param {Session} session
 * @param {Write} write
 */
export function writer(session, { server_id, hlc, gtid }) {
    return h('span', { class: 'writer' },
        h('strong', {}, session.nameOf(server_id)),
        h('span', { class: 'hint' }, hlc && `${timeText(parseInt(hlc, 10))} · `, gtid));
}

/** @param {Conflict} conflict */
export function stateBadge({ state }) {
    const tones = /** @type {const} */ ({ open: 'warn', claimed: 'info', merged: 'plain', settled: 'good' });
    return badge(state, state === 'benign' ? 'plain' : tones[state]);
}

/**
 * One element per value. If all values are JSON objects, each lists the same fields and marks those that differ.
 * @param {Value[]} values
 * @returns {HTMLElement[]}
 */
export function compared(values) {
    const objects = values.map(({ value }) => leaves(value ?? '')).filter((object) => object !== null);
    const paths = [...new Set(objects.flatMap((object) => [...object.keys()]))].sort();
    if (objects.length < values.length || paths.length * values.length > COMPARED_CELLS_MAX) {
        return values.map(valueBlock);
    }
    return objects.map((object) => h('dl', { class: 'fields' }, paths.map((path) => {
        const differs = objects.some((other) => other.get(path) !== object.get(path));
        const text = visible(object.get(path) ?? '(absent)');
        return h('div', {}, h('dt', {}, visible(path)), h('dd', {}, differs ? h('mark', {}, text) : text));
    })));
}

/**
 * A text area for a value. It uses Base64 for binary data, and for carriage returns, which a text area would remove.
 * @param {Value} initial
 * @param {boolean} isJson
 * @returns {{ element: HTMLElement, read: () => Value }}
 */
export function valueEditor({ value, value_base64 }, isJson) {
    const base64 = value?.includes('\r') ? toBase64(value) : value_base64;
    const text = base64 ?? (isJson ? indented(value ?? '') : value ?? '');
    const rows = Math.max(4, text.split('\n', 16).length);
    const area = h('textarea', { rows, spellcheck: 'false', autocapitalize: 'off' }, text);
    if (base64) return { element: labelled('Value (Base64)', area), read: () => ({ value_base64: area.value.trim() }) };
    return { element: labelled(isJson ? 'Value (JSON)' : 'Value', area), read: () => ({ value: area.value }) };
}
