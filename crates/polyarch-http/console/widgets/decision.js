// The form that resolves the open conflicts of a key.

/** @import { Conflict, Value } from '../types.js' */
/** @import { Session } from '../lib/session.js' */
/** @typedef {Map<string, ReturnType<typeof valueEditor>>} Editors By field, so that typed text outlives a form. */
/** @typedef {{ session: Session, isDocument: boolean, editors: Editors }} Options */
/** @typedef {Value & { path: string, gtid?: string }} Choice Without a value, it deletes. */
import { h } from '../lib/dom.js';
import { counted, isKnown, visible } from '../lib/format.js';
import { form, submit } from './controls.js';
import { badge, card, hint } from './layout.js';
import { compared, valueEditor, writer } from './values.js';

/**
 * @param {Options} options
 * @param {Conflict[]} open
 * @param {(edit: object) => Promise<void>} resolve
 */
export function decisionForm(options, open, resolve) {
    const questions = [...byOutermostField(open)].map(([path, conflicts]) => question(options, path, conflicts));
    function decide() {
        const choices = questions.flatMap((question) => question.read() ?? []);
        if (choices.length === 0) throw new Error('Select the value to keep.');
        if (options.isDocument) return resolve({ fields: choices.map(({ path, value }) => ({ path, value })) });
        const [{ gtid, value, value_base64 }] = choices;
        if (gtid) return resolve({ sibling: gtid });
        return resolve(isKnown(choices[0]) ? { value, value_base64 } : { delete: true });
    }
    const actions = h('div', { class: 'row' }, submit('Resolve'),
        hint('Only the values shown here are replaced. You can restore them from the history.'));
    return form(decide, questions.map((question) => question.element),
        options.session.mayWrite ? actions : hint('Log in with write access to resolve this conflict.'));
}

/**
 * Groups the conflicts between shapes, such as `/phone` and `/phone/home`, because one decision resolves them all.
 * @param {Conflict[]} conflicts
 */
function byOutermostField(conflicts) {
    /** @type {Map<string, Conflict[]>} */
    const groups = new Map();
    for (const conflict of [...conflicts].sort((a, b) => (a.field < b.field ? -1 : 1))) {
        const path = [...groups.keys()].find((outer) => conflict.field.startsWith(`${outer}/`)) ?? conflict.field;
        groups.set(path, [...(groups.get(path) ?? []), conflict]);
    }
    return groups;
}

/** @type {(options: Options, path: string, conflicts: Conflict[]) => { element: Node, read: () => Choice | null }} */
function question({ session, isDocument, editors }, path, conflicts) {
    const values = conflicts.flatMap(({ field, values }) => values.map((value) => ({ ...value, path: field })));
    const editor = editors.get(path) ?? valueEditor(values[0], isDocument);
    editors.set(path, editor);
    editor.element.hidden = true;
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
    const bodies = compared(values);
    const candidates = values.map((value, index) => h('label', { class: 'candidate' },
        h('span', { class: 'row' }, radio(() => value, isKnown(value)), writer(session, value)),
        conflicts.length > 1 && hint(visible(value.path)),
        bodies[index]));
    const title = path ? `Field ${visible(path)}` : 'Value to keep';
    const element = card(title, badge(counted(values.length, 'value'), 'warn'),
        h('div', { class: 'candidates' }, candidates),
        h('div', { class: 'row alternatives' },
            h('label', { class: 'row' }, radio(typed), 'Write another value'),
            h('label', { class: 'row' }, radio(() => ({ path })), path ? 'Delete the field' : 'Delete the key')),
        editor.element);
    return { element, read: () => chosen() };
}
