// Documents as a table, with a column for each of their most frequent members.

/** @import { Query } from './query.js' */
/** @import { Row } from './rows.js' */
/** @import { Preview } from './previews.js' */
import { overlap } from '../../lib/changes.js';
import { h } from '../../lib/dom.js';
import { counted, lengthText, shortened, visible } from '../../lib/format.js';
import { children, isJson, parts, unescapedName } from '../../lib/json.js';
import { badge, hint } from '../../widgets/layout.js';
import { deadlineText } from './rows.js';

const COLUMNS_MAX = 24;
const CELL_LENGTH_MAX = 32;
const TITLE_LENGTH_MAX = 500;

/**
 * @param {Row[]} rows
 * @param {Query} query
 * @param {(query: Query) => string} linkTo
 */
export function documentTable(rows, query, linkTo) {
    const documents = rows.map(({ preview }) => cellTexts(preview, query.sort));
    const { paths, omitted } = columns(documents, query.sort);
    const headings = paths.map((path) => {
        if (path === '') return h('th', { scope: 'col' }, '(value)');
        const label = shortened(visible(unescapedName(path.slice(1))), CELL_LENGTH_MAX) || '(empty)';
        // In a query, `*` means any member.
        if (path === '/*') return h('th', { scope: 'col' }, label);
        return sortHeading(label, path, query, linkTo, documents.some((texts) => isNumber(texts.get(path))));
    });
    const head = h('tr', {}, sortHeading('Key', '', query, linkTo, false), headings, h('td', { class: 'rest' }));
    const body = rows.map((row, index) => documentRow(row, paths, documents[index]));
    const table = h('table', { 'aria-label': 'Documents' }, h('thead', {}, head), h('tbody', {}, body));
    return [table, omitted > 0 && hint(`Open a document to see the other ${counted(omitted, 'member')}.`)];
}

/**
 * The JSON texts of a document's members and of its sort value, by path. Any other value than an object is one cell.
 * @type {(preview: Preview | undefined, sort: string) => Map<string, string>}
 */
function cellTexts(preview, sort) {
    if (!preview) return new Map();
    if (!preview.text.startsWith('{')) return new Map([['', preview.text]]);
    const texts = new Map([...children(preview.text, '')].map(([name, text]) => [`/${name}`, text]));
    const sorted = sort === '' ? undefined : textAt(preview.text, sort);
    if (sorted !== undefined) texts.set(sort, sorted);
    return texts;
}

/** @type {(document: string, path: string) => string | undefined} */
function textAt(document, path) {
    /** @type {string | undefined} */
    let text = document;
    for (const part of path.split('/').slice(1)) {
        if (text === undefined || !isNested(text)) return undefined;
        text = parts(text).get(unescapedName(part));
    }
    return text;
}

/**
 * The sort path and the most frequent paths, by name. Objects and arrays come last, because they are wide.
 * @type {(documents: Map<string, string>[], sort: string) => { paths: string[], omitted: number }}
 */
function columns(documents, sort) {
    /** @type {Map<string, number>} */
    const counts = new Map(sort === '' ? [] : [[sort, Number.MAX_SAFE_INTEGER]]);
    for (const texts of documents) {
        for (const path of texts.keys()) counts.set(path, (counts.get(path) ?? 0) + 1);
    }
    const frequent = [...counts].sort((one, other) => other[1] - one[1]).slice(0, COLUMNS_MAX);
    const paths = frequent.map(([path]) => path).sort();
    const nested = paths.filter((path) => documents.some((texts) => isNested(texts.get(path))));
    const plain = paths.filter((path) => !nested.includes(path));
    return { paths: [...plain, ...nested], omitted: counts.size - paths.length };
}

/**
 * A link that sorts by a column, or reverses its order. The path of the keys is ''.
 * @type {(label: string, path: string, query: Query, linkTo: (query: Query) => string,
 *     hasNumbers: boolean) => HTMLElement}
 */
function sortHeading(label, path, query, linkTo, hasNumbers) {
    const isSorted = query.sort === path;
    const href = linkTo({ ...query, sort: path, reverse: isSorted && !query.reverse });
    const order = isSorted && (query.reverse ? 'descending' : 'ascending');
    const attributes = { scope: 'col', class: hasNumbers && 'number', 'data-key': path, 'aria-sort': order };
    return h('th', attributes, h('a', { href, 'aria-label': `Sort by ${label}` }, label));
}

/** @type {(row: Row, paths: string[], texts: Map<string, string>) => HTMLElement} */
function documentRow({ href, name, isSelected, description, preview }, paths, texts) {
    const conflicts = preview?.conflicts ?? [];
    const deadline = deadlineText(description);
    const heading = h('th', { scope: 'row' },
        h('div', { class: 'row' },
            h('a', { href, 'aria-current': isSelected && 'true' }, h('code', {}, name)),
            conflicts.length > 0 && badge('conflict', 'warn')),
        deadline && hint(deadline));
    if (!preview) {
        const note = h('td', { class: 'hint', colspan: paths.length + 1 }, absenceText(description));
        return h('tr', { 'data-key': href }, heading, note);
    }
    const cells = paths.map((path) => cell(texts.get(path), conflicts.some((other) => overlap(other, path))));
    return h('tr', { 'data-key': href }, heading, cells, h('td', { class: 'rest' }));
}

/** @param {Row['description']} description */
function absenceText(description) {
    if (!description) return '…';
    return description.type === null ? 'absent' : `${lengthText(description)}. Open the document to see its values.`;
}

/** @type {(json: string | undefined, hasConflict: boolean) => HTMLElement} */
function cell(json, hasConflict) {
    if (json === undefined) return h('td');
    const text = visible(shortened(plainText(json), TITLE_LENGTH_MAX));
    const short = shortened(text, CELL_LENGTH_MAX);
    const content = hasConflict ? h('mark', { title: `Has a conflict. The latest value is ${text}` }, short) : short;
    const style = isNumber(json) ? 'number' : (isNested(json) || json === 'null') && 'muted';
    return h('td', { class: style, title: short !== text && text }, content);
}

/**
 * A string has quotes only if it would look like another value without them.
 * @param {string} json
 */
function plainText(json) {
    if (!json.startsWith('"')) return json;
    /** @type {string} */
    const text = JSON.parse(json);
    return text === '' || text !== text.trim() || isJson(text) ? json : text;
}

/** @param {string | undefined} json */
function isNested(json) {
    return /^[{[]/.test(json ?? '');
}

/** @param {string | undefined} json */
function isNumber(json) {
    return /^[-\d]/.test(json ?? '');
}
