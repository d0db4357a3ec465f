// The values that the list shows beside its keys.

/** @import { Description, Entry, Item, Key, Keyspace, Value } from '../../types.js' */
/**
 * @typedef {object} Preview
 * @property {string} text The JSON text of a document, or else the start of the value as one line.
 * @property {string[]} conflicts The paths with concurrent values. That of a whole value is ''.
 */
/** @typedef {Map<string, Preview>} Previews By the bytes of the key. */
import { LEAN, sendText } from '../../lib/api.js';
import { bytesOf } from '../../lib/bytes.js';
import { nameText, shortened, valueText, visible } from '../../lib/format.js';
import { parts } from '../../lib/json.js';
import { COLLECTIONS } from './collection.js';

/** About how much of its values one page transfers. */
export const PAGE_BYTES = 1 << 20;
const VALUE_BYTES_MAX = 256 << 10;
const ELEMENTS_MAX = 3;
const LINE_LENGTH_MAX = 120;

/**
 * The previews of the keys that are no collections. The largest values are left out.
 * @type {(keyspace: Keyspace, descriptions: Description[], signal: AbortSignal) => Promise<Previews>}
 */
export async function valuePreviews(keyspace, descriptions, signal) {
    const keys = smallest(descriptions).map((key) => placeOf(keyspace, key));
    if (keys.length === 0) return new Map();
    const text = await sendText('POST', '/read', JSON.stringify({ keys }), { signal, accept: LEAN });
    if (keyspace.kind === 'doc') return documentPreviews(text);
    /** @type {Entry[]} */
    const entries = JSON.parse(text).items;
    return new Map(entries.map((entry) => {
        const values = entry.siblings.map(line);
        const conflicts = new Set(entry.siblings.map(({ value, value_base64 }) => value ?? value_base64)).size > 1;
        return [bytesOf(entry), { text: joined(values, ' | '), conflicts: conflicts ? [''] : [] }];
    }));
}

/**
 * The documents among the `items` of a response. They stay text, because `JSON.parse` rounds numbers.
 * @param {string} response
 */
export function documentPreviews(response) {
    /** @type {Previews} */
    const previews = new Map();
    for (const item of parts(parts(response).get('items') ?? '[]').values()) {
        const text = parts(item).get('document');
        /** @type {Key & { conflicts?: object }} */
        const { conflicts = {}, ...key } = JSON.parse(item);
        if (text !== undefined) previews.set(bytesOf(key), { text, conflicts: Object.keys(conflicts) });
    }
    return previews;
}

/**
 * Yields the first elements of one collection after the other, because their size is unknown until they arrive.
 * @param {Keyspace} keyspace
 * @param {Description[]} descriptions
 * @param {AbortSignal} signal
 * @returns {AsyncGenerator<[string, Preview]>}
 */
export async function* collectionPreviews(keyspace, descriptions, signal) {
    let bytes = 0;
    for (const description of descriptions.filter(isCollection)) {
        if (bytes >= PAGE_BYTES) return;
        const body = JSON.stringify({ ...placeOf(keyspace, description), limit: ELEMENTS_MAX });
        const text = await sendText('POST', '/elements', body, { signal });
        bytes += text.length;
        /** @type {{ type: string | null, items: Item[], next: string | null }} */
        const { type, items, next } = JSON.parse(text);
        const elements = items.map((item) => elementText(type, item));
        if (next !== null) elements.push('…');
        yield [bytesOf(description), { text: joined(elements, ', '), conflicts: [] }];
    }
}

/** @param {Description} description */
function isCollection({ type }) {
    return type !== null && Object.hasOwn(COLLECTIONS, type);
}

/**
 * As many of the values as fit on a page.
 * @param {Description[]} descriptions
 */
function smallest(descriptions) {
    const values = descriptions.filter((description) => description.type !== null && !isCollection(description));
    values.sort((one, other) => (one.length ?? 0) - (other.length ?? 0));
    let bytes = 0;
    return values.filter(({ length }) => {
        bytes += length ?? 0;
        return length !== null && length <= VALUE_BYTES_MAX && bytes <= PAGE_BYTES;
    });
}

/** @type {(keyspace: Keyspace, key: Key) => object} */
function placeOf({ name }, { key, key_base64 }) {
    return { keyspace: name, key, key_base64 };
}

/** @type {(type: string | null, item: Item) => string} */
function elementText(type, item) {
    if (type === 'list') return line(item);
    const name = shortened(nameText(item), LINE_LENGTH_MAX);
    if (item.fields) return `${name} (${joined(item.fields.map((field) => elementText('hash', field)), ', ')})`;
    return type === 'hash' || type === 'zset' ? `${name}: ${line(item)}` : name;
}

/** @param {Value} value */
function line({ value, value_base64 }) {
    // Base64 is cut at a multiple of four characters.
    const lengthMax = 4 * LINE_LENGTH_MAX;
    return visible(valueText({ value: value?.slice(0, lengthMax), value_base64: value_base64?.slice(0, lengthMax) }));
}

/** @type {(texts: string[], separator: string) => string} */
function joined(texts, separator) {
    return shortened(texts.join(separator), LINE_LENGTH_MAX);
}
