// One key: its value, the writers of its fields and an editor for its keyspace kind.

/** @import { Entry, Field, Key, Keyspace, Sibling } from '../types.js' */
/** @import { Session } from '../lib/session.js' */
/** @typedef {(edit: object) => Promise<void>} Save */
import { keyLink, send, withQuery } from '../lib/api.js';
import { h, show } from '../lib/dom.js';
import { counted, keyText, timeText, valueText, visible } from '../lib/format.js';
import { indented } from '../lib/json.js';
import { button, dialog, form, input, labelled, submit, toast } from '../widgets/controls.js';
import { badge, card, failure, hint, loading, notice, table } from '../widgets/layout.js';
import { valueBlock, valueEditor, writer } from '../widgets/values.js';

const ROWS_MAX = 500;

/** @type {Record<string, ((entry: Entry, save: Save) => HTMLElement) | undefined>} */
const EDITORS = {
    lww: (entry, save) => registerEditor(entry, save, false),
    mv: (entry, save) => registerEditor(entry, save, false),
    doc: (entry, save) => registerEditor(entry, save, true),
    set: setEditor,
    counter: counterEditor,
    redis: redisEditor,
};

/**
 * The view does not poll, because a write must carry the context of the values that the user saw.
 * @param {Session} session
 * @param {Keyspace} keyspace
 * @param {Key} key
 * @param {() => unknown} listChanged Called when the key was created or deleted.
 */
export function entryView(session, keyspace, key, listChanged) {
    const content = h('div', { class: 'stack' }, loading());
    const target = { keyspace: keyspace.name, ...key };
    const explain = ['lww', 'mv', 'doc', 'redis'].includes(keyspace.kind);
    /** @type {boolean | undefined} */
    let existed;

    async function load() {
        try {
            /** @type {{ items: Entry[] }} */
            const { items: [entry] } = await send('POST', '/read', { keys: [target], explain });
            const exists = entry.siblings.length > 0;
            if (existed === !exists) listChanged();
            existed = exists;
            show(content, valueCard(entry, exists), exists && explain && writersCard(session, entry.fields ?? []));
        } catch (error) {
            show(content, failure(error, load));
        }
    }
    /** @type {Save} */
    async function save(edit) {
        await send('POST', '/batch', { edits: [{ ...target, ...edit }] });
        await load();
        toast('delete' in edit ? 'Deleted.' : 'Saved.');
    }
    /** @type {(entry: Entry, exists: boolean) => HTMLElement} */
    function valueCard(entry, exists) {
        const editor = session.mayWrite ? EDITORS[keyspace.kind] : undefined;
        const remove = () => dialog('Delete this key?', 'Delete', () => save({ delete: true, context: entry.context }),
            h('p', {}, h('code', {}, keyText(key)), ' will be deleted on all members.'));
        const actions = [button('Reload', load), exists && editor && button('Delete', remove, { class: 'danger' })];
        const query = { state: 'open,claimed,merged,settled', keyspace: keyspace.name, key: key.key };
        const review = h('a', { href: withQuery('#/conflicts', query) }, 'Review');
        return card(keyText(key), actions,
            !exists && notice('info', `This key does not exist.${editor ? ' A write creates it.' : ''}`),
            entry.fields?.some(isUndecided) && notice('warn', 'This key has conflicting values.', review),
            typeof entry.expires_ms === 'number' && hint(`Expires at ${timeText(entry.expires_ms)}`),
            editor?.(entry, save) ?? [...entry.siblings.slice(0, ROWS_MAX).map(valueBlock), omitted(entry.siblings)]);
    }
    load();
    const back = h('a', { class: 'back', href: keyLink(keyspace.name, {}) }, `← Keys of ${visible(keyspace.name)}`);
    return h('div', { class: 'stack' }, back, content);
}

/** @type {(entry: Entry, save: Save, isJson: boolean) => HTMLElement} */
function registerEditor({ siblings, context, expires_ms }, save, isJson) {
    const editor = valueEditor(siblings.at(-1) ?? { value: isJson ? '{}' : '' }, isJson);
    const remaining = () => (expires_ms ? Math.max(1, Math.round((expires_ms - Date.now()) / 1000)) : undefined);
    const seconds = input({ type: 'number', min: 1, placeholder: 'Never', value: remaining() });
    // A put clears the deadline, so an unchanged field sends the time that is left, if there is any.
    const keepsDeadline = () => seconds.value === seconds.defaultValue && (expires_ms ?? 0) > Date.now();
    const ttl = () => (keepsDeadline() ? remaining() : seconds.valueAsNumber || undefined);
    return form(() => save({ ...editor.read(), context, ttl: ttl() }),
        editor.element,
        h('div', { class: 'row bottom spread' },
            labelled('Expires in (seconds)', seconds),
            submit(siblings.length > 1 ? `Replace ${siblings.length} values` : 'Save')));
}

/** @type {(entry: Entry, save: Save) => HTMLElement} */
function redisEditor(entry, save) {
    const type = entry.fields?.find((field) => field.path === 'type')?.value;
    if (!type) return registerEditor(entry, save, false);
    return h('div', { class: 'stack' },
        valueBlock({ value: indented(entry.siblings.at(0)?.value ?? '') }),
        hint(`Use a Redis client to edit this ${type}.`));
}

/** @type {(entry: Entry, save: Save) => HTMLElement} */
function counterEditor({ siblings }, save) {
    const limit = Number.MAX_SAFE_INTEGER;
    const amount = input({ type: 'number', value: 1, min: -limit, max: limit, required: true });
    return form(() => save({ increment: amount.valueAsNumber }),
        h('p', { class: 'total' }, siblings.at(0)?.value ?? '0'),
        h('div', { class: 'row bottom' }, labelled('Amount (negative to subtract)', amount), submit('Add')));
}

/** @type {(entry: Entry, save: Save) => HTMLElement} */
function setEditor({ siblings }, save) {
    const added = input({ required: true });
    const items = siblings.slice(0, ROWS_MAX).map((element) => {
        const edit = element.value_base64 ? { remove_base64: [element.value_base64] } : { remove: [element.value] };
        const remove = button('Remove', () => save(edit), { 'aria-label': `Remove ${valueText(element)}` });
        return h('li', { class: 'row spread' }, valueBlock(element), remove);
    });
    return h('div', { class: 'stack' },
        form(() => save({ add: [added.value] }),
            h('div', { class: 'row bottom' }, labelled('New element', added), submit('Add'))),
        h('ul', { class: 'list' }, items),
        omitted(siblings));
}

/** @type {(session: Session, fields: Field[]) => HTMLElement} */
function writersCard(session, fields) {
    const first = fields.some((field) => field.path !== '') ? 0 : 1;
    const values = fields.flatMap((field) => field.siblings.map((sibling) => ({ field, sibling })));
    const rows = values.slice(0, ROWS_MAX).map(({ field, sibling }) => ({
        key: field.path + sibling.gtid,
        cells: [
            h('code', {}, visible(field.path)),
            h('div', { class: 'row' }, valueBlock(sibling), outcomeBadge(field, sibling)),
            writer(session, sibling),
        ].slice(first),
    }));
    return card('Stored values', null, table(['Field', 'Value', 'Written by'].slice(first), rows), omitted(values));
}

/** @type {(field: Field, sibling: Sibling) => HTMLElement | false} */
function outcomeBadge(field, sibling) {
    if (field.outcome === 'merged') {
        if (field.rule && field.rule !== 'lww') return badge(`merged by ${visible(field.rule)}`);
        const hasWon = sibling.value === field.value && sibling.value_base64 === field.value_base64;
        return hasWon ? badge('won', 'good') : badge('lost');
    }
    return isUndecided(field) && badge(field.outcome === 'hidden' ? 'hidden' : 'conflict', 'warn');
}

/** @param {Field} field */
function isUndecided({ outcome }) {
    return outcome !== 'agreed' && outcome !== 'merged';
}

/** @param {unknown[]} values */
function omitted({ length }) {
    return length > ROWS_MAX && hint(`The first ${ROWS_MAX} of ${counted(length, 'value')} are shown.`);
}
