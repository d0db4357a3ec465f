// Merge rules: their assignments to fields, and the rules in Lua.

/** @import { Assignments, StoredRule } from '../types.js' */
/** @import { OpenView } from '../lib/session.js' */
import { get, listKeyspaces, poll, send, withQuery } from '../lib/api.js';
import { focus, h, show, update } from '../lib/dom.js';
import { isDeclaration, visible } from '../lib/format.js';
import { button, dialog, input, labelled, select, toast } from '../widgets/controls.js';
import { badge, card, hint, pageHeader, reportIn, restricted } from '../widgets/layout.js';
import { ruleEditor } from './rules/editor.js';

const POLL_MS = 5000;
const PREFER = 'prefer:';

/** @type {OpenView} */
export async function rulesView(session, params, signal) {
    const header = pageHeader('Merge rules', 'What reads return for a field that two sites have changed');
    if (!session.isAdmin) return restricted(header, 'admin');
    const names = (await listKeyspaces()).filter((one) => one.kind === 'doc' && !one.certified).map(({ name }) => name);
    const options = names.map((name) => [name, visible(name)]);
    const keyspace = select(options, params.get('keyspace') ?? '', { 'aria-label': 'Keyspace' });
    keyspace.onchange = changeKeyspace;
    const [errors, assigned, editing] = [h('div'), h('div', { class: 'stack' }), h('div')];
    const menu = h('div', { class: 'menu' });
    const path = () => `/keyspaces/${encodeURIComponent(keyspace.value)}/rules`;
    /** @type {StoredRule[]} */
    let stored = [];
    let opened = params.get('rule');
    /** @type {ReturnType<typeof ruleEditor> | undefined} */
    let editor;

    async function load() {
        stored = /** @type {{ items: StoredRule[] }} */ (await get('/merge-rules')).items;
        /** @type {Assignments | null} */
        const assignments = keyspace.value ? await get(path()) : null;
        const none = hint('Rules apply to keyspaces of kind doc that are not certified. There is none yet.');
        update(assigned, assignments ? assignmentList(assignments, path(), changed) : none);
        renderMenu();
    }
    function renderMenu() {
        /** @type {(rule: string | null, ...content: (Node | string)[]) => HTMLElement} */
        const link = (rule, ...content) =>
            h('a', { href: withQuery('#/rules', { rule }), 'aria-current': rule === opened && 'true' }, content);
        update(menu,
            stored.map(({ name, keyspaces }) => link(name, h('code', {}, visible(name)),
                h('span', { class: 'hint' }, visible(keyspaces.join(', ')) || 'not assigned'))),
            link(null, 'New rule'));
    }
    /** @param {string} outcome */
    async function changed(outcome) {
        await refresh();
        toast(outcome);
    }
    function changeKeyspace() {
        editor?.loadConflicts();
        refresh();
    }
    /** @param {URLSearchParams} params */
    function navigate(params) {
        const rule = stored.find(({ name }) => name === params.get('rule'));
        opened = rule?.name ?? null;
        editor = ruleEditor(session, rule, { keyspace, conflict: params.get('conflict'), changed });
        show(editing, editor.element);
        focus(editing);
        renderMenu();
        return true;
    }
    await load();
    navigate(params);
    const refresh = poll(signal, POLL_MS, load, reportIn(errors));
    const side = h('div', { class: 'stack' },
        card('Assignments', names.length > 0 && keyspace, assigned), card('Rules in Lua', null, menu));
    const columns = h('div', { class: 'rules' }, side, editing);
    return { element: h('div', { class: 'stack' }, header, errors, columns), navigate };
}

/** @type {(assignments: Assignments, path: string, changed: (outcome: string) => Promise<void>) => HTMLElement[]} */
function assignmentList({ rules, known, not_applied }, path, changed) {
    /** @param {string} fields */
    function unassign(fields) {
        async function remove() {
            await send('DELETE', withQuery(path, { fields }));
            await changed('The assignment is removed.');
        }
        dialog('Remove this assignment?', 'Remove', remove,
            h('p', {}, 'Conflicts in ', h('code', {}, visible(fields)), ' that the rule has merged can reopen.'));
    }
    function assign() {
        const fields = input({ required: true, placeholder: '/address/city' });
        const options = known.map((name) => [name, visible(name)]);
        const rule = select([...options, [PREFER, 'prefer servers']], 'lww');
        const servers = input({ required: true, placeholder: '3,1' });
        const parameters = h('div');
        rule.onchange = () => show(parameters, rule.value === PREFER && labelled('Server ids, best first', servers));
        async function add() {
            const name = rule.value === PREFER ? PREFER + servers.value.replaceAll(' ', '') : rule.value;
            await send('POST', path, { fields: fields.value, rule: name });
            await changed('The rule is assigned.');
        }
        dialog('Assign a rule', 'Assign', add, labelled('Fields', fields),
            hint('A JSON Pointer. * matches one name, and a final ** matches everything below.'),
            labelled('Rule', rule), parameters,
            hint('It also applies to existing conflicts, and replaces an equal pattern.'));
    }
    const assigned = rules.filter(({ rule }) => !isDeclaration(rule));
    const items = assigned.map(({ fields, rule, unlawful }) => h('li', { class: 'row', 'data-key': fields },
        h('code', { class: 'wide' }, visible(fields) || '(the document)'),
        badge(visible(rule), 'info'),
        unlawful && badge('fails the check', 'warn'),
        not_applied.some((missing) => missing.rule === rule) && badge('not applied', 'warn'),
        button('Remove', () => unassign(fields), { 'aria-label': `Remove the assignment of ${visible(fields)}` })));
    return [
        h('ul', { class: 'list' }, items),
        hint('The first matching rule applies. Without one, a conflict stays open.'),
        h('div', {}, button('Assign a rule', assign)),
    ];
}
