// The form that resolves the open conflicts of a key.

/** @import { Conflict, Sibling, Value } from '../types.js' */
/** @import { Session } from '../lib/session.js' */
/** @typedef {Map<string, ReturnType<typeof valueEditor>>} Editors By field, so that typed text outlives a form. */
/** @typedef {{ session: Session, isDocument: boolean, editors: Editors }} Options */
/** @typedef {Value & { path: string, gtid?: string }} Choice Without a value, it deletes. */
import { clashPath } from '../lib/changes.js';
import { h } from '../lib/dom.js';
import { counted, fieldText, isKnown } from '../lib/format.js';
import { button, form, submit } from './controls.js';
import { badge, card, hint } from './layout.js';
import { compared, valueEditor, writer } from './values.js';

/**
 * @param {Options} options
 * @param {Conflict[]} open
 * @param {(edit: object, decided: string[]) => Promise<void>} resolve `decided` has the fields whose editors are done.
 */
export function decisionForm(options, open, resolve) {
    const groups = byOutermostField(open);
    const questions = [...groups].map(([path, conflicts]) => ({ path, ...question(options, path, conflicts) }));
    function decide() {
        const choices = questions.flatMap((question) => question.read() ?? []);
        if (choices.length === 0) throw new Error('Select the value to keep.');
        const decided = questions.filter((question) => question.read()).map(({ path }) => path);
        return resolve(editOf(choices, options.isDocument), decided);
    }
    /** @param {Choice[]} choices */
    const take = (choices) => resolve(editOf(choices, true), []);
    const mayTake = options.isDocument && options.session.mayWrite && groups.size > 1;
    const actions = h('div', { class: 'row' }, submit('Resolve'),
        hint('Only the values shown here are replaced. You can restore them from the history.'));
    return form(decide, mayTake && siteChoices(options.session, open, take),
        questions.map((question) => question.element),
        options.session.mayWrite ? actions : hint('Log in with write access to resolve this conflict.'));
}

/** @type {(choices: Choice[], isDocument: boolean) => object} */
function editOf(choices, isDocument) {
    if (isDocument) return { fields: choices.map(({ path, value }) => ({ path, value })) };
    const [{ gtid, value, value_base64 }] = choices;
    if (gtid) return { sibling: gtid };
    return isKnown(choices[0]) ? { value, value_base64 } : { delete: true };
}

/**
 * A button for each site, which resolves all fields that the site has written with its values.
 * @type {(session: Session, open: Conflict[], take: (choices: Choice[]) => Promise<void>) => HTMLElement}
 */
function siteChoices(session, open, take) {
    const values = open.flatMap(({ field, values }) => values.map((value) => ({ ...value, path: field })));
    const sites = [...new Set(values.map((value) => value.server_id))].sort((a, b) => a - b);
    const buttons = sites.map((site) => {
        const own = latestValues(values.filter((value) => value.server_id === site));
        // A choice without a value would delete its field.
        return button(`Take all from ${session.nameOf(site)}`, () => take(own), { disabled: !own.every(isKnown) });
    });
    return h('div', { class: 'row sites' }, buttons, hint('A field stays open if that site has no value in it.'));
}

/**
 * One site can have written several of the concurrent values or shapes of a field. Its latest write counts.
 * @param {(Sibling & Choice)[]} values
 */
function latestValues(values) {
    values.sort((a, b) => (b.hlc ?? '').localeCompare(a.hlc ?? '', 'en', { numeric: true }));
    /** @type {Choice[]} */
    const latest = [];
    for (const value of values) {
        if (!latest.some(({ path }) => clashPath(path, value.path) !== null)) latest.push(value);
    }
    return latest;
}

/**
 * The editors with typed text whose field has no open conflict any more, each in a card.
 * @type {(editors: Editors, shown: HTMLElement) => HTMLElement[]}
 */
export function abandonedEdits(editors, shown) {
    const abandoned = [...editors].filter(([, editor]) => editor.isEdited() && !shown.contains(editor.element));
    return abandoned.map(([path, editor]) => {
        function discard() {
            editors.delete(path);
            element.remove();
        }
        editor.element.hidden = false;
        const title = path ? `Your text for ${fieldText(path)}` : 'Your text';
        const element = card(title, button('Discard my text', discard),
            hint('The conflict was resolved without this text, which is not saved.'), editor.element);
        return element;
    });
}

/**
 * Groups the conflicts between shapes, such as `/phone` and `/phone/home`, or an object and a list, because one
 * decision resolves them all.
 * @param {Conflict[]} conflicts
 */
function byOutermostField(conflicts) {
    /** @type {Map<string, Conflict[]>} */
    const groups = new Map();
    for (const conflict of [...conflicts].sort((a, b) => (a.field < b.field ? -1 : 1))) {
        const clashes = conflicts.flatMap((other) => clashPath(conflict.field, other.field) ?? []);
        const path = clashes.reduce((outer, inner) => (inner.length < outer.length ? inner : outer));
        groups.set(path, [...(groups.get(path) ?? []), conflict]);
    }
    return groups;
}

/** @type {(options: Options, path: string, conflicts: Conflict[]) => { element: Node, read: () => Choice | null }} */
function question({ session, isDocument, editors }, path, conflicts) {
    const all = conflicts.flatMap(({ field, values }) => values.map((value) => ({ ...value, path: field })));
    // An array's anchor is a choice only if the array has no elements.
    const values = all.filter((one) => !isAnchor(one) || !all.some((other) => isElementOf(other, one)));
    /** @type {Value[]} */
    const shown = values.map((value) => (isAnchor(value) ? { value: '[]' } : value));
    const editor = editors.get(path) ?? valueEditor(shown.find(({ deleted }) => !deleted) ?? {}, isDocument);
    editors.set(path, editor);
    editor.element.hidden = !editor.isEdited();
    /** @type {() => Choice | null} */
    let chosen = () => null;
    const typed = () => ({ path, ...editor.read() });
    /** @type {(choice: () => Choice, isAvailable?: boolean) => HTMLElement} */
    function radio(choice, isAvailable = true) {
        function onchange() {
            chosen = choice;
            editor.element.hidden = choice !== typed;
        }
        const disabled = !session.mayWrite || !isAvailable;
        return h('input', { type: 'radio', name: `field${path}`, disabled, onchange });
    }
    const bodies = compared(shown);
    const candidates = values.map((value, index) => h('label', { class: 'candidate' },
        h('span', { class: 'row' }, radio(() => value, isKnown(value)), writer(session, value)),
        conflicts.length > 1 && hint(fieldText(value.path)),
        bodies[index]));
    const title = path ? `Field ${fieldText(path)}` : 'Value to keep';
    const element = card(title, badge(counted(values.length, 'value'), 'warn'),
        h('div', { class: 'candidates' }, candidates),
        h('div', { class: 'row alternatives' },
            h('label', { class: 'row' }, radio(typed), 'Write another value'),
            h('label', { class: 'row' }, radio(() => ({ path })), path ? 'Delete the field' : 'Delete the key')),
        editor.element);
    return { element, read: () => chosen() };
}

/**
 * Whether a field, such as `/items/~[id]`, only marks an array that is stored by its elements.
 * @param {Choice} choice
 */
function isAnchor({ path }) {
    return /\/~\[[^/\]]*\]$/.test(path);
}

/** @type {(choice: Choice, anchor: Choice) => boolean} */
function isElementOf({ path }, anchor) {
    return path !== anchor.path && path.startsWith(anchor.path);
}
