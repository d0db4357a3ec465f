// Buttons, forms, dialogs and the messages that report their outcome.

/** @import { Attributes, Children } from '../lib/dom.js' */
import { h, show } from '../lib/dom.js';
import { errorText } from '../lib/format.js';
import { hasUnsavedText } from '../lib/unsaved.js';
import { failure, notice } from './layout.js';

const TOAST_MS = 5000;

/** The live region that shows the outcome of the last action. */
export const toasts = h('div', { class: 'toasts', role: 'status' });

/** The controls whose action is running. They are not disabled, because a disabled control loses the focus. */
const busy = new WeakSet();

/** @param {string} text */
export function toast(text) {
    const message = notice('good', text);
    show(toasts, message);
    setTimeout(() => message.remove(), TOAST_MS);
}

/**
 * A button whose errors stay on the screen until they are dismissed.
 * @param {string} label
 * @param {() => unknown} action
 * @param {Attributes} attributes
 * @returns {HTMLButtonElement}
 */
export function button(label, action, attributes = {}) {
    /** @param {unknown} error */
    const report = (error) => show(toasts, notice('bad', errorText(error), button('Dismiss', () => show(toasts))));
    return h('button', { type: 'button', onclick: (event) => run(event, action).catch(report), ...attributes }, label);
}

/** @param {string} label */
export function submit(label) {
    return h('button', { class: 'primary' }, label);
}

/**
 * A form that keeps its input and shows the error if `action` fails. Its `reset()` removes only the error.
 * @param {() => unknown} action
 * @param {Children} content
 */
export function form(action, ...content) {
    const errors = h('div');
    /** @param {Event} event */
    function onsubmit(event) {
        event.preventDefault();
        show(errors);
        run(event, action).catch((error) => {
            show(toasts);
            show(errors, failure(error));
            errors.scrollIntoView({ block: 'nearest' });
        });
    }
    /** @param {Event} event */
    function onreset(event) {
        event.preventDefault();
        show(errors);
    }
    return h('form', { class: 'stack', onsubmit, onreset }, ...content, errors);
}

/** @type {(label: string, control: HTMLElement) => HTMLElement} */
export function labelled(label, control) {
    // Without this, the accessible name would include the control's content.
    control.setAttribute('aria-label', label);
    return h('label', { class: 'labelled' }, h('span', {}, label), control);
}

/** @param {Attributes} attributes */
export function input(attributes = {}) {
    return h('input', { autocomplete: 'off', autocapitalize: 'off', spellcheck: 'false', ...attributes });
}

/**
 * @param {string[][]} options Pairs of a value and its label.
 * @param {string} selected
 * @param {Attributes} attributes
 */
export function select(options, selected, attributes = {}) {
    return h('select', attributes,
        options.map(([value, label]) => h('option', { value, selected: value === selected }, label)));
}

/**
 * Opens a modal form, which closes when `action` succeeds.
 * @param {string} title
 * @param {string} verb The label of the submit button.
 * @param {() => unknown} action It can return a function that runs after the dialog has closed.
 * @param {Children} content
 */
export function dialog(title, verb, action, ...content) {
    async function confirm() {
        const next = await action();
        modal.close();
        if (typeof next === 'function') next();
    }
    const modal = open(title, form(confirm, h('h2', {}, title), ...content,
        h('div', { class: 'row end' }, button('Cancel', () => modal.close()), submit(verb))));
}

/**
 * Runs an action that removes the editors in `scope`. If one has unsaved text, the user has to confirm that first.
 * @param {() => unknown} action
 * @param {ParentNode} scope
 */
export function leaveEditors(action, scope = document) {
    if (!hasUnsavedText(scope)) return action();
    dialog('Discard your edit?', 'Discard', action, h('p', {}, 'The text that you have typed is not saved.'));
}

/** @type {(title: string, ...content: Children) => void} */
export function messageDialog(title, ...content) {
    const modal = open(title, h('div', { class: 'stack' }, h('h2', {}, title), ...content,
        h('div', { class: 'row end' }, button('Close', () => modal.close()))));
}

/** @type {(title: string, content: HTMLElement) => HTMLDialogElement} */
function open(title, content) {
    const modal = h('dialog', { 'aria-label': title }, content);
    modal.onclose = () => modal.remove();
    modal.onkeydown = (event) => {
        if (event.key !== 'Escape') return;
        event.preventDefault();
        leaveEditors(() => modal.close(), modal);
    };
    document.body.append(modal);
    modal.showModal();
    return modal;
}

/** @type {(event: Event, action: () => unknown) => Promise<void>} */
async function run({ currentTarget: control }, action) {
    if (!(control instanceof Element) || busy.has(control)) return;
    busy.add(control);
    control.setAttribute('aria-busy', 'true');
    try {
        await action();
    } finally {
        busy.delete(control);
        control.removeAttribute('aria-busy');
    }
}
