// Stored values: their display, comparison and editing.

/** @import { Conflict, Value, Write } from '../types.js' */
/** @import { Session } from '../lib/session.js' */
import { overlap } from '../lib/changes.js';
import { h } from '../lib/dom.js';
import { fieldText, jsonText, shortened, timeText, valueText, visible, visibleLines } from '../lib/format.js';
import { children, formOf, indented, leaves } from '../lib/json.js';
import { markSaved, savedText } from '../lib/unsaved.js';
import { button, labelled, messageDialog } from './controls.js';
import { badge } from './layout.js';

/** Values with more cells than this are compared as text. */
const COMPARED_CELLS_MAX = 1000;
const PREVIEW_LENGTH_MAX = 160;

/** @param {Value} value */
export function valueBlock(value) {
    return h('pre', {}, valueText(value));
}

/**
 * The start of a value, and a button for the rest.
 * @param {Value} value
 * @returns {HTMLElement}
 */
export function preview(value) {
    // Base64 is cut at a multiple of four characters.
    const [text, base64] = [value.value, value.value_base64].map((all) => all?.slice(0, 4 * PREVIEW_LENGTH_MAX));
    const start = valueText({ ...value, value: text, value_base64: base64 });
    const showAll = () => messageDialog('Value', valueBlock(value));
    return h('div', { class: 'preview' }, h('pre', {}, shortened(start, PREVIEW_LENGTH_MAX)),
        start.length > PREVIEW_LENGTH_MAX && button('Show all', showAll));
}

/**
 * The author, member, time and GTID of a write.
 * @param {Session} session
 * @param {Write} write
 */
export function writer(session, { server_id, hlc, gtid, by }) {
    return h('span', { class: 'writer' },
        h('strong', {}, by && `${visible(by)} on `, session.nameOf(server_id)),
        h('span', { class: 'hint' }, [hlc && timeText(parseInt(hlc, 10)), gtid].filter(Boolean).join(' · ')));
}

/**
 * Whether a conflict is a field of a remnant.
 * @param {Conflict} conflict
 */
export function isOfRemnant({ rule }) {
    return rule === '@required';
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
 * All fields of a document, with a mark on those in or around the given paths.
 * @type {(document: Value, marked: string[]) => HTMLElement}
 */
export function documentFields(document, marked) {
    const fields = leaves(document.value ?? '');
    if (!fields) return valueBlock(document);
    return h('dl', { class: 'fields' }, withElements('', fields, marked).map(([path, value]) => {
        const name = marked.some((other) => overlap(other, path)) ? h('mark', {}, fieldText(path)) : fieldText(path);
        return h('div', {}, h('dt', {}, name), h('dd', {}, visible(value)));
    }));
}

/**
 * Splits each array that contains a marked path into its elements, and each element that does into its fields.
 * @type {(parent: string, fields: Map<string, string>, marked: string[]) => [string, string][]}
 */
function withElements(parent, fields, marked) {
    return [...fields].flatMap(([name, text]) => {
        const path = parent + name;
        const inner = marked.find((other) => other.startsWith(`${path}/`));
        if (!inner) return [[path, text]];
        const elements = [...children(text, formOf(inner.slice(path.length + 1)))];
        if (elements.length === 0) return [[path, text]];
        return withElements(path, new Map(elements.map(([part, element]) => [`/${part}`, element])), marked);
    });
}

/**
 * A text area for a value. Binary data is edited as Base64, and text with control characters with escapes.
 * @param {Value} initial
 * @param {boolean} isJson
 */
export function valueEditor(initial, isJson, noun = 'Value') {
    const area = h('textarea', { spellcheck: 'false', autocapitalize: 'off' });
    const element = labelled(noun, area);
    let notation = '';

    /** @param {Value} value */
    function show({ value = '', value_base64 }) {
        if (value_base64 !== undefined) fill('Base64', value_base64);
        else if (isJson) fill('JSON', jsonText(indented(value)));
        else if (visibleLines(value) === value) fill('', value);
        else fill('with escapes', visibleLines(value.replaceAll('\\', '\\\\')));
    }
    /** @type {(name: string, text: string) => void} */
    function fill(name, text) {
        const label = name ? `${noun} (${name})` : noun;
        notation = name;
        area.setAttribute('aria-label', label);
        element.firstElementChild?.replaceChildren(label);
        // An assignment would move the cursor.
        if (area.value !== text) area.value = text;
        area.rows = Math.max(4, text.split('\n', 20).length);
        markSaved(area);
    }
    /** @returns {Value} */
    function read() {
        if (notation === 'Base64') return { value_base64: area.value.trim() };
        return { value: notation === 'with escapes' ? unescaped(area.value) : area.value };
    }
    show(initial);
    return {
        element,
        show,
        read,
        isEdited: () => area.value !== savedText(area),
        /** @returns {[string, string]} The text before and after the edit. */
        texts: () => [savedText(area), area.value],
        /** Declares the edit saved. */
        settle: (text = area.value) => markSaved(area, text),
        /** @param {boolean} isLocked */
        lock: (isLocked) => (area.readOnly = isLocked),
    };
}

/** @param {string} text */
function unescaped(text) {
    return text.replace(/\\(\\|u\{([\da-f]{1,4})\})?/gi, (_, escape, code) => {
        if (!escape) throw new Error('Write a backslash as `\\\\`, and a control character as `\\u{202e}`.');
        return code ? String.fromCharCode(parseInt(code, 16)) : '\\';
    });
}
