// The editors of a value, a document and a counter.

/** @import { Entry, Remnant } from '../../types.js' */
/** @import { Part, Target } from './entry.js' */
import { hasStatus, send, writeIfUnchanged } from '../../lib/api.js';
import { asMember } from '../../lib/bytes.js';
import { changedFields, fieldEdits, overlap } from '../../lib/changes.js';
import { h, update } from '../../lib/dom.js';
import { fieldText } from '../../lib/format.js';
import { indented, textsAlong } from '../../lib/json.js';
import { button, dialog, form, input, labelled, submit, toast } from '../../widgets/controls.js';
import { hint, notice } from '../../widgets/layout.js';
import { discardedValues } from '../../widgets/remnants.js';
import { preview, valueBlock, valueEditor } from '../../widgets/values.js';

/** How often a save is tried while other clients change other fields, or the deadline. */
const ATTEMPTS_MAX = 5;
const CHANGES_LISTED_MAX = 20;

/**
 * Shows the current value until the user edits it. After that, it lists the changes of other clients beside the edit.
 * @type {(target: Target) => Part}
 */
export function valuePart(target) {
    const isDocument = target.keyspace.kind === 'doc';
    if (!target.mayWrite) return readOnlyPart(isDocument);
    const editor = valueEditor({}, isDocument);
    const news = h('div', { class: 'stack', 'aria-live': 'polite' });
    const saveButton = submit('Save');
    const element = form(save, editor.element, news, h('div', { class: 'row end' }, saveButton));
    /** @type {Entry} */
    let current = { siblings: [], context: null };
    /** The version that the edit may replace: the one in the editor, or a later one that the user has accepted. */
    let accepted = current;
    let isSaving = false;

    const isEdited = () => isSaving || editor.isEdited();
    /** The changed fields of a document, or null if the edit replaces the value. */
    const edits = () => (isDocument && current.siblings.length > 0 ? fieldEdits(...editor.texts()) : null);
    function clashes() {
        const own = edits()?.map(({ path }) => path) ?? [''];
        return changedFields(accepted, current, isDocument).filter((path) => own.some((mine) => overlap(mine, path)));
    }
    function discard() {
        accepted = current;
        editor.show(current.siblings.at(-1) ?? { value: isDocument ? '{}' : '' });
        render();
    }
    function giveUp() {
        discard();
        element.reset();
        saveButton.focus();
    }
    function keep() {
        accepted = current;
        render();
        element.reset();
        saveButton.focus();
    }
    function render() {
        saveButton.textContent = current.siblings.length > 1 ? `Replace ${current.siblings.length} values` : 'Save';
        const changes = changedFields(accepted, current, isDocument);
        if (changes.length === 0) return update(news);
        const warning = current.siblings.length > 0
            ? 'The value was changed during your edit.'
            : 'The key was deleted or has expired during your edit. Saving would create it without a deadline.';
        const choices = h('div', { class: 'row' }, button('Keep my edit', keep), button('Discard my edit', giveUp));
        update(news,
            clashes().length > 0
                ? notice('warn', warning, choices)
                : notice('info', 'Other fields were changed during your edit. Saving keeps them.'),
            changeList(current, changes));
    }
    /** Creating an object discards its remnant, and so does replacing or removing its parent. */
    function discardedRemnants() {
        const own = edits()?.map(({ path }) => path) ?? [''];
        const touched = (current.remnants ?? []).filter(({ path }) => own.some((mine) => overlap(mine, path)));
        return touched.filter(({ path }) => !isKeptInArray(path));
    }
    /**
     * An array is sent as one field, of which the node writes only the changed parts.
     * @param {string} remnant
     */
    function isKeptInArray(remnant) {
        if (!remnant.includes('/~[') || !edits()) return false;
        const [before, after] = editor.texts().map((text) => textsAlong(text, remnant).length);
        return before === after;
    }
    function save() {
        if (edits()?.length === 0) return toast('Nothing has changed.');
        const remnants = discardedRemnants();
        if (remnants.length === 0) return store([]);
        dialog('Save and discard the remnant?', 'Save', () => store(remnants), discardedValues(remnants));
    }
    /** @param {Remnant[]} confirmed The remnants that the write may discard. */
    async function store(confirmed) {
        isSaving = true;
        editor.lock(true);
        try {
            await writeUnlessClashing(confirmed);
            editor.settle();
        } finally {
            isSaving = false;
            editor.lock(false);
        }
        await target.changed('Saved.');
    }
    /** @param {Remnant[]} confirmed */
    async function writeUnlessClashing(confirmed) {
        for (let attempt = 1; clashes().length === 0; attempt++) {
            if (JSON.stringify(discardedRemnants()) !== JSON.stringify(confirmed)) {
                throw new Error('Nothing was saved, because the remnants of this key have changed. Check them first.');
            }
            try {
                return await write();
            } catch (error) {
                if (!hasStatus(error, 412) || attempt === ATTEMPTS_MAX) throw error;
                await target.refresh();
            }
        }
        throw new Error('Nothing was saved. Select “Keep my edit” to replace the new value, or discard your edit.');
    }
    function write() {
        const { keyspace, place } = target;
        const [shown] = current.siblings;
        if (keyspace.kind === 'redis') {
            const action = shown ? { action: 'set', ...asMember('expected', shown) } : { action: 'create' };
            return send('POST', '/redis/edit', { ...place, type: 'string', ...action, ...editor.read() });
        }
        const fields = edits();
        // The context selects the value to edit if a whole object has several.
        if (fields) return writeIfUnchanged(place, current, { fields, context: current.context });
        const context = shown && !isDocument ? current.context : undefined;
        return writeIfUnchanged(place, current, { ...editor.read(), context, keep_ttl: Boolean(current.expires_ms) });
    }
    /** @type {Part['load']} */
    function load({ entry }) {
        // The key has become a collection, which a save cannot replace.
        if (!entry) return;
        current = entry;
        if (isEdited()) render();
        else discard();
    }
    editor.element.addEventListener('input', () => news.hasChildNodes() && render());
    return { element, load, isEdited };
}

/** @type {(entry: Entry, paths: string[]) => HTMLElement} */
function changeList({ siblings, fields = [] }, paths) {
    if (paths.includes('')) return h('div', { class: 'candidates' }, siblings.map((sibling) =>
        h('div', { class: 'candidate' }, hint('Current value'), valueBlock(sibling))));
    /** @param {string} path */
    function values(path) {
        const field = fields.find((field) => field.path === path);
        if (field) return field.siblings.map(preview);
        // An array that is stored by its elements is no field of the explanation.
        const value = textsAlong(siblings.at(0)?.value ?? '{}', path).at(path.split('/').length - 1);
        return value === undefined ? '(removed)' : preview({ value });
    }
    return h('dl', { class: 'fields' }, paths.slice(0, CHANGES_LISTED_MAX).map((path) =>
        h('div', {}, h('dt', {}, fieldText(path)), h('dd', {}, values(path)))));
}

/** @type {(isDocument: boolean) => Part} */
function readOnlyPart(isDocument) {
    const element = h('div', { class: 'stack' });
    /** @type {Part['load']} */
    const load = ({ entry }) => update(element, (entry?.siblings ?? []).map((sibling) =>
        valueBlock(isDocument ? { value: indented(sibling.value ?? '') } : sibling)));
    return { element, load };
}

/** @type {(target: Target) => Part} */
export function counterPart({ session, place, changed }) {
    const limit = Number.MAX_SAFE_INTEGER;
    const amount = input({ type: 'number', value: 1, min: -limit, max: limit, required: true });
    const total = h('p', { class: 'total' });
    async function add() {
        await send('POST', '/batch', { edits: [{ ...place, increment: amount.valueAsNumber }] });
        await changed('Saved.');
    }
    const controls = h('div', { class: 'row bottom' },
        labelled('Amount (negative to subtract)', amount), submit('Add'));
    return {
        element: form(add, total, session.mayWrite && controls),
        load: ({ entry }) => update(total, entry?.siblings.at(0)?.value ?? '0'),
    };
}
