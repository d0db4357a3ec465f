// The elements of a collection as a paged table, and the dialogs that change them.

/** @import { Entry, Item } from '../../types.js' */
/** @import { Part, State, Target } from './entry.js' */
/** @typedef {{ items: Item[], next: string | null }} Page */
/**
 * A collection as the value of its key.
 * @typedef {object} Summary
 * @property {string} [type]
 * @property {boolean} [truncated]
 * @property {string[]} [elements]
 * @property {Record<string, string>} [members]
 * @property {{ id: string, fields: (string | { hex: string })[] }[]} [entries]
 */
import { hasStatus, send } from '../../lib/api.js';
import { asMember, nameAsValue } from '../../lib/bytes.js';
import { h, update } from '../../lib/dom.js';
import { nameText, shortened, timeText } from '../../lib/format.js';
import { button, dialog, form, input, labelled, select } from '../../widgets/controls.js';
import { empty, hint, notice, table } from '../../widgets/layout.js';
import { Pager } from '../../widgets/pager.js';
import { preview, valueEditor } from '../../widgets/values.js';
import { groupsPart } from './groups.js';

const PAGE_ELEMENTS = 25;
const FIELDS_LISTED_MAX = 50;

/**
 * For each type: the headings of the name and the value, and what a page can start at.
 * @type {Record<string, { columns: string[], start: string }>}
 */
export const COLLECTIONS = {
    hash: { columns: ['Field', 'Value'], start: 'Go to field' },
    set: { columns: ['Member'], start: 'Go to member' },
    list: { columns: ['Index', 'Value'], start: 'Go to index' },
    zset: { columns: ['Member', 'Score'], start: 'Go to rank' },
    stream: { columns: ['Id', 'Fields'], start: 'Go to id' },
};

/** @type {(target: Target, type: string) => Part} */
export function collectionPart(target, type) {
    const { session, place, refresh } = target;
    const { columns, start: startLabel } = COLLECTIONS[type];
    const isRanked = type === 'list' || type === 'zset';
    const startAt = input({
        'aria-label': startLabel, placeholder: startLabel,
        ...(isRanked && { type: 'number', min: 0, max: 2 ** 32 - 1 }),
        ...(type === 'stream' && { pattern: '\\d{1,19}(-\\d{1,19})?' }),
    });
    const rows = h('div', { class: `elements of-${type}` });
    const footer = h('div');
    const pager = new Pager('Pages of elements', refresh);
    const groups = type === 'stream' ? groupsPart(target) : undefined;
    let start = '';
    let exists = false;
    let limit = PAGE_ELEMENTS;
    /** @type {Item[] | undefined} */
    let shown;

    function jump() {
        start = startAt.value;
        pager.reset();
        return refresh();
    }
    /** @returns {Promise<Page>} */
    async function loadPage() {
        try {
            return await send('POST', '/elements', { ...place, start, after: pager.after, limit });
        } catch (error) {
            if (!hasStatus(error, 413) || limit === 1) throw error;
            // The values are too large for one response.
            limit = Math.ceil(limit / 5);
            return loadPage();
        }
    }
    /** @param {State} state */
    async function load(state) {
        exists = state.description.type !== null;
        const { items, next } = await loadPage();
        shown = items;
        const headings = session.mayWrite ? [...columns, ''] : columns;
        const none = empty('No elements', start || pager.after ? 'The collection ends before this position.' : '');
        update(rows, items.length > 0 ? table(headings, items.map((item) => row(target, type, item))) : none);
        update(footer, pager.controls(next));
        await groups?.load(state);
    }
    function remember() {
        const seen = shown && JSON.stringify(shown);
        return async () => seen !== undefined && JSON.stringify((await loadPage()).items) !== seen;
    }
    const toolbar = h('div', { class: 'row spread toolbar' },
        form(jump, h('div', { class: 'row bottom' }, startAt, h('button', {}, 'Go'))),
        session.mayWrite && button('Add element', () => addElement(target, type, exists)));
    const element = h('div', { class: 'stack' }, groups?.element, toolbar, rows, footer);
    const needsIndex = isRanked || type === 'stream';
    return { element, load, remember, placeholder: needsIndex ? () => firstElements(target, type) : undefined };
}

/**
 * The start of a large collection, from a read of its key, which needs no index. It has escapes in place of binary
 * data, so it cannot be edited.
 * @type {(target: Target, type: string) => Promise<HTMLElement | undefined>}
 */
async function firstElements({ place }, type) {
    const [entry] = /** @type {{ items: Entry[] }} */ (await send('POST', '/read', { keys: [place] })).items;
    /** @type {Summary} */
    const summary = JSON.parse(entry.siblings.at(-1)?.value ?? '{}');
    if (summary.type !== type || !summary.truncated) return undefined;
    const rows = summaryItems(summary).slice(0, PAGE_ELEMENTS).map((item, index) =>
        ({ key: `${index}`, cells: contentCells(type, item) }));
    const order = type === 'zset' ? ' These members are not sorted by score yet.' : '';
    return h('div', { class: 'stack' },
        notice('info', `The node is indexing this collection. Paging and editing follow in a moment.${order}`),
        h('div', { class: `elements of-${type}` }, table(COLLECTIONS[type].columns, rows)));
}

/** @type {(summary: Summary) => Item[]} */
function summaryItems({ elements, members, entries = [] }) {
    if (elements) return elements.map((value, index) => ({ name: `${index}`, value }));
    if (members) return Object.entries(members).map(([name, value]) => ({ name, value }));
    return entries.map(({ id, fields }) => {
        const words = fields.map((word) => (typeof word === 'string' ? word : word.hex.replace(/../g, '\\x$&')));
        return { name: id, fields: words.flatMap((name, at) => (at % 2 ? [] : [{ name, value: words[at + 1] }])) };
    });
}

/** @type {(type: string, item: Item) => HTMLElement[]} */
function contentCells(type, item) {
    if (type === 'stream') return [entryId(item), entryFields(item)];
    return type === 'set' ? [preview(nameAsValue(item))] : [preview(nameAsValue(item)), preview(item)];
}

/** @type {(target: Target, type: string, item: Item) => Parameters<typeof table>[1][number]} */
function row(target, type, item) {
    const label = shortened(nameText(item), 60);
    const cells = contentCells(type, item);
    if (target.session.mayWrite) {
        const isEditable = type !== 'set' && type !== 'stream';
        cells.push(h('div', { class: 'row actions' },
            isEditable && button('Edit', () => editElement(target, type, item), { 'aria-label': `Edit ${label}` }),
            button('Remove', () => removeElement(target, type, item), { 'aria-label': `Remove ${label}` })));
    }
    return { key: item.name ?? `base64 ${item.name_base64}`, cells };
}

/** @param {Item} item */
function entryId({ name = '' }) {
    const ms = parseInt(name, 10);
    // An application can choose ids that are no times.
    const isTime = ms > Date.UTC(2001, 0) && ms < Date.UTC(2200, 0);
    return h('div', {}, h('code', {}, name), isTime && hint(timeText(ms)));
}

/** @param {Item} item */
function entryFields({ fields = [] }) {
    return h('dl', { class: 'fields' },
        fields.slice(0, FIELDS_LISTED_MAX).map((field) =>
            h('div', {}, h('dt', {}, shortened(nameText(field), 60)), h('dd', {}, preview(field)))),
        fields.length > FIELDS_LISTED_MAX && hint(`and ${fields.length - FIELDS_LISTED_MAX} more`));
}

/** @type {(target: Target, type: string, exists: boolean) => void} */
function addElement(target, type, exists) {
    const name = input();
    const value = type === 'zset' ? scoreEditor('0') : valueEditor({}, false);
    const end = select([['tail', 'At the tail'], ['head', 'At the head']], 'tail');
    const fields = fieldsEditor();
    const [nameLabel] = COLLECTIONS[type].columns;
    /** @type {Record<string, [() => object, ...HTMLElement[]]>} */
    const forms = {
        set: [() => ({ name: name.value }), labelled(nameLabel, name)],
        list: [() => ({ ...value.read(), head: end.value === 'head' }), value.element, labelled('Position', end)],
        stream: [() => ({ fields: fields.read() }), fields.element],
    };
    const [read, ...content] =
        forms[type] ?? [() => ({ name: name.value, ...value.read() }), labelled(nameLabel, name), value.element];
    async function add() {
        await write(target, { type, action: exists ? 'add' : 'create', ...read() }, { add: [name.value] });
        await target.changed('Added.');
    }
    dialog('Add an element', 'Add', add, content);
}

/** @type {(target: Target, type: string, item: Item) => void} */
function editElement(target, type, item) {
    const editor = type === 'zset' ? scoreEditor(item.value ?? '') : valueEditor(item, false);
    async function save() {
        await write(target, { type, action: 'set', ...identity(item), ...editor.read() }, {});
        await target.changed('Saved.');
    }
    dialog('Edit an element', 'Save', save, summary(type, item), editor.element);
}

/** @type {(target: Target, type: string, item: Item) => void} */
function removeElement(target, type, item) {
    const native = item.name_base64 ? { remove_base64: [item.name_base64] } : { remove: [item.name] };
    async function remove() {
        await write(target, { type, action: 'remove', ...identity(item) }, native);
        await target.changed('Removed.');
    }
    dialog('Remove this element?', 'Remove', remove, summary(type, item), type === 'list' && preview(item));
}

/**
 * The element as it was shown. The node writes nothing if it has changed.
 * @param {Item} item
 */
function identity(item) {
    return { name: item.name, name_base64: item.name_base64, ...asMember('expected', item) };
}

/** @type {(type: string, item: Item) => HTMLElement} */
function summary(type, item) {
    return h('p', {}, `${COLLECTIONS[type].columns[0]} `, h('code', {}, shortened(nameText(item), 200)));
}

/** @type {(target: Target, redis: object, native: object) => Promise<unknown>} */
function write({ keyspace, place }, redis, native) {
    if (keyspace.kind === 'redis') return send('POST', '/redis/edit', { ...place, ...redis });
    return send('POST', '/batch', { edits: [{ ...place, ...native }] });
}

/** @param {string} initial */
function scoreEditor(initial) {
    const score = input({ value: initial, required: true });
    return { element: labelled('Score', score), read: () => ({ value: score.value.trim() }) };
}

function fieldsEditor() {
    /** @type {HTMLInputElement[][]} */
    const pairs = [];
    const list = h('div', { class: 'stack' });
    function append() {
        const pair = [input({ required: pairs.length === 0 }), input()];
        pairs.push(pair);
        list.append(h('div', { class: 'row bottom' },
            labelled(`Field ${pairs.length}`, pair[0]), labelled(`Value ${pairs.length}`, pair[1])));
        pair[0].focus();
    }
    append();
    const all = () => pairs.map(([name, value]) => ({ name: name.value, value: value.value }));
    return {
        element: h('div', { class: 'stack' }, list, h('div', {}, button('Another field', append))),
        read: () => all().filter(({ name, value }) => name || value),
    };
}
