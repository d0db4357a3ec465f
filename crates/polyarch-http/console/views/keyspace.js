// The structure of the documents in a keyspace: required fields, and declarations such as whole objects.

/** @import { Assignments } from '../types.js' */
/** @import { OpenView } from '../lib/session.js' */
/** @typedef {{ fields: string, rule?: string }} Pattern A required field has no rule. */
/**
 * @typedef {object} Target
 * @property {string} path The route of the keyspace.
 * @property {boolean} isAdmin
 * @property {(outcome: string) => Promise<void>} changed Reports a write.
 */
import { ApiError, get, poll, send, withQuery } from '../lib/api.js';
import { h, show, update } from '../lib/dom.js';
import { counted, errorText, isDeclaration, visible } from '../lib/format.js';
import { button, dialog, input, labelled, select, toast } from '../widgets/controls.js';
import { badge, card, hint, message, notice, pageHeader, reportIn } from '../widgets/layout.js';

const POLL_MS = 5000;
const LIST = '@list:';
/** @type {Record<string, string>} */
const FORMS = {
    '@whole': 'An object is one value, so concurrent edits conflict instead of mixing.',
    '@sum': 'Concurrent changes of a number add up.',
    '@set': 'Elements are added and removed independently. Reads return them sorted and without duplicates.',
    [LIST]: 'The elements are objects with distinct ids. They are added, edited, moved and removed independently.',
};
/** @type {Record<string, string>} */
const TYPES = {
    number: 'A number or a decimal string, which queries compare and add by its exact value.',
    integer: 'A number without a fraction.',
    time: 'A date, or a time with an offset, which queries compare as an instant.',
    text: 'A string, which queries compare without case and accents.',
    string: 'A string, which queries compare as it is.',
    boolean: 'True or false.',
};

/** @type {OpenView} */
export async function keyspaceView(session, params, signal) {
    const keyspace = params.get('keyspace') ?? '';
    /** @type {Target} */
    const target = { path: `/keyspaces/${encodeURIComponent(keyspace)}`, isAdmin: session.isAdmin, changed };
    const errors = h('div');
    const cards = h('div', { class: 'columns' });
    const progress = h('div', { 'aria-live': 'polite' });

    async function load() {
        const members = await requiredMembers(target);
        const declarations = (await assignments(target)).filter(({ rule }) => isDeclaration(rule));
        const startConversion = () => convert(target, progress, signal);
        const types = declarations.filter(({ rule }) => Object.hasOwn(TYPES, rule.slice(1)));
        const forms = declarations.filter((one) => !types.includes(one));
        update(cards, requiredCard(target, members), declarationsCard(target, forms, startConversion),
            typesCard(target, types, progress));
    }
    /** @param {string} outcome */
    async function changed(outcome) {
        await refresh();
        toast(outcome);
    }
    await load();
    const refresh = poll(signal, POLL_MS, load, reportIn(errors));
    const header = pageHeader(`Structure of ${visible(keyspace)}`,
        h('a', { href: withQuery('#/data', { keyspace }) }, '← Keys'),
        session.isAdmin && h('a', { class: 'button', href: withQuery('#/rules', { keyspace }) }, 'Merge rules'));
    return { element: h('div', { class: 'stack' }, header, errors, progress, cards) };
}

/** @type {(target: Target, members: string[]) => HTMLElement} */
function requiredCard(target, members) {
    function add() {
        const pattern = input({ required: true, placeholder: '/name' });
        dialog('Require a field', 'Require', () => addRequired(target, pattern.value, false),
            labelled('Field', pattern),
            hint('A JSON Pointer, in which * matches one name or element. ',
                'Choose a field that never changes, such as an id.'));
    }
    /** @param {Pattern} pattern */
    function remove({ fields: member }) {
        const without = () => changeRequired(target, (all) => all.filter((other) => other !== member), false);
        dialog('Stop requiring this field?', 'Remove', without,
            h('p', {}, 'Reads will return objects without ', h('code', {}, visible(member)), ' again.'));
    }
    return card('Required fields', target.isAdmin && button('Require a field', add),
        hint('Reads omit an object that is missing one of these. A delete then wins over a concurrent edit, ',
            'which is kept for review as a remnant.'),
        patternList(target, members.map((fields) => ({ fields })), remove));
}

/**
 * Adds a required field. If the node rejects that, returns the dialog that can force it.
 * @type {(target: Target, member: string, force: boolean) => Promise<(() => void) | undefined>}
 */
async function addRequired(target, member, force) {
    try {
        await changeRequired(target, (all) => [...new Set([...all, member])], force);
    } catch (error) {
        if (!(error instanceof ApiError && error.code === 'documents-affected')) throw error;
        const confirm = () => addRequired(target, member, true);
        return () => dialog('Hide parts of stored documents?', 'Require anyway', confirm,
            message(error.message),
            h('p', {}, 'Objects without ', h('code', {}, visible(member)), ' become remnants, which reads omit. ',
                'They return if you stop requiring the field.'));
    }
}

/**
 * The route replaces the list, so the change is applied to a new read of it.
 * @type {(target: Target, change: (members: string[]) => string[], force: boolean) => Promise<void>}
 */
async function changeRequired(target, change, force) {
    await send('PUT', `${target.path}/required`, { members: change(await requiredMembers(target)), force });
    await target.changed('The required fields are saved.');
}

/** @type {(target: Target, types: Pattern[], outcome: HTMLElement) => HTMLElement} */
function typesCard(target, types, outcome) {
    /** @type {(path: string, type: string | null) => Promise<void>} */
    async function declare(path, type) {
        /** @type {{ count: number, keys: string[], complete: boolean }} */
        const { count, keys, complete } = await send('POST', `${target.path}/types`, { path, type });
        const documents = `${complete ? '' : 'at least '}${counted(count, 'document')}`;
        const text = `${path} does not fit its type in ${documents}, such as ${keys.join(', ')}.`;
        const rest = `Not all documents were checked. The filter '${path} mistyped' finds those that do not fit.`;
        show(outcome, (count > 0 || !complete) && notice('warn', count > 0 ? text : rest));
        await target.changed(type ? 'The type is saved.' : 'The type is removed.');
    }
    function add() {
        const path = input({ required: true, placeholder: '/total' });
        const details = h('div', {}, hint(TYPES.number));
        const options = Object.keys(TYPES).map((name) => [name, name]);
        const type = select(options, 'number', { onchange: () => show(details, hint(TYPES[type.value])) });
        dialog('Add a type', 'Declare', () => declare(path.value, type.value), labelled('Path', path),
            hint('A JSON Pointer, in which * matches one name or element.'), labelled('Type', type), details);
    }
    /** @param {Pattern} declaration */
    function remove({ fields }) {
        dialog('Remove this type?', 'Remove', () => declare(fields, null),
            h('p', {}, 'Any value can then be written to ', h('code', {}, visible(fields)), '.'));
    }
    return card('Types', target.isAdmin && button('Add a type', add),
        hint('Queries compare by the type, and writes of other values are rejected. No stored value changes.'),
        patternList(target, types, remove));
}

/** @type {(target: Target, declarations: Pattern[], startConversion: () => unknown) => HTMLElement} */
function declarationsCard(target, declarations, startConversion) {
    function add() {
        const pattern = input({ required: true, placeholder: '/address' });
        const options = Object.keys(FORMS).map((name) => [name, name === LIST ? '@list' : name]);
        const form = select(options, '@whole', { onchange: explain });
        const id = input({ required: true, value: 'id' });
        const details = h('div', { class: 'stack' });
        function explain() {
            show(details, hint(FORMS[form.value]), form.value === LIST && labelled('Id member', id));
        }
        async function declare() {
            const rule = form.value === LIST ? LIST + id.value : form.value;
            await send('POST', `${target.path}/rules`, { fields: pattern.value, rule });
            await target.changed('The declaration is saved.');
        }
        explain();
        dialog('Add a declaration', 'Declare', declare, labelled('Fields', pattern),
            hint('A JSON Pointer, in which * matches one name or element.'), labelled('Form', form), details);
    }
    /** @param {Pattern} declaration */
    function remove({ fields: pattern, rule: form }) {
        async function undeclare() {
            // A removal by pattern would remove a merge rule of the same pattern instead.
            const others = (await assignments(target)).filter((one) => one.fields !== pattern || one.rule !== form);
            const rules = others.map(({ fields, rule, unlawful }) => ({ fields, rule, unlawful }));
            await send('PUT', `${target.path}/rules`, { rules });
            await target.changed('The declaration is removed.');
        }
        dialog('Remove this declaration?', 'Remove', undeclare,
            h('p', {}, 'Reads of ', h('code', {}, visible(pattern)),
                ' do not change. Stored values keep their form.'));
    }
    const confirm = () => dialog('Convert the stored documents?', 'Convert', () => startConversion,
        h('p', {}, 'This rewrites each value that is not stored in its declared form.'),
        hint('Every member must be reachable. A quiesce rules out concurrent writes at other sites. ',
            'Leaving this page stops the conversion.'));
    return card('Declarations', target.isAdmin && [button('Convert', confirm), button('Add a declaration', add)],
        hint('A declaration makes a field a whole object, a sum, a set or a list. ',
            'Arrays that already have elements merge as one value until you convert them.'),
        patternList(target, declarations, remove));
}

/** @type {(target: Target, progress: HTMLElement, signal: AbortSignal) => Promise<void>} */
async function convert(target, progress, signal) {
    let converted = 0;
    let skipped = 0;
    /** @type {string | null} */
    let after = null;
    const total = () => counted(converted, 'document');
    try {
        do {
            show(progress, notice('info', `Converting… ${total()} so far.`));
            /** @type {{ converted: number, skipped: number, next: string | null }} */
            const page = await send('POST', `${target.path}/convert`, { after });
            converted += page.converted;
            skipped += page.skipped;
            after = page.next;
        } while (after !== null && !signal.aborted);
    } catch (error) {
        return show(progress, notice('bad', `The conversion stopped after ${total()}. ${errorText(error)}`));
    }
    if (skipped === 0) return show(progress, notice('good', `Converted ${total()}.`));
    const rest = `Skipped ${counted(skipped, 'document')} with an open conflict or a claim`;
    show(progress, notice('warn', `Converted ${total()}. ${rest}; convert again after the review.`));
}

/** @type {(target: Target, patterns: Pattern[], remove: (pattern: Pattern) => void) => HTMLElement} */
function patternList({ isAdmin }, patterns, remove) {
    const items = patterns.map((pattern) => {
        const name = visible(pattern.fields) || '(the document)';
        return h('li', { class: 'row', 'data-key': pattern.fields },
            h('code', { class: 'wide' }, name),
            pattern.rule && badge(visible(pattern.rule), 'info'),
            isAdmin && button('Remove', () => remove(pattern), { 'aria-label': `Remove ${name}` }));
    });
    return h('ul', { class: 'list' }, items.length > 0 ? items : h('li', { class: 'muted' }, 'None'));
}

/** @param {Target} target */
async function requiredMembers({ path }) {
    return /** @type {{ members: string[] }} */ (await get(`${path}/required`)).members;
}

/** @param {Target} target */
async function assignments({ path }) {
    return /** @type {Assignments} */ (await get(`${path}/rules`)).rules;
}
