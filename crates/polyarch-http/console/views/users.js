// Users, with their grants, groups and credentials.

/** @import { Account, Grant } from '../types.js' */
/** @import { OpenView } from '../lib/session.js' */
/** @typedef {(outcome: string) => Promise<void>} Changed */
import { get, listKeyspaces, poll, send } from '../lib/api.js';
import { h, update } from '../lib/dom.js';
import { keyText, timeText, visible } from '../lib/format.js';
import { button, dialog, input, labelled, messageDialog, select, toast } from '../widgets/controls.js';
import { badge, empty, hint, loading, pageHeader, reportIn, restricted, table } from '../widgets/layout.js';

const POLL_MS = 5000;
const ROLES = [
    ['', 'None: only the grants below'],
    ['operate', 'operate: links, topology, alarms and load'],
    ['admin', 'admin: everything, including all data'],
];

/** @type {OpenView} */
export async function usersView(session, _params, signal) {
    const subtitle = 'Roles, grants, groups and credentials';
    if (!session.isAdmin) return restricted(pageHeader('Users', subtitle), 'admin');
    const errors = h('div');
    const content = h('div', { class: 'card' }, loading());
    async function load() {
        const rows = (await listUsers()).map((user) => row(user, user.name === session.user.name, changed));
        update(content, rows.length > 0
            ? table(['User', 'Grants', 'Groups', 'Tokens', ''], rows)
            : empty('No users', 'Select “New user” to create one.'));
    }
    /** @type {Changed} */
    async function changed(outcome) {
        await refresh();
        toast(outcome);
    }
    const refresh = poll(signal, POLL_MS, load, reportIn(errors));
    const header = pageHeader('Users', subtitle, button('New user', () => editUser(undefined, changed)));
    return { element: h('div', { class: 'stack' }, header, errors, content) };
}

async function listUsers() {
    return /** @type {{ items: Account[] }} */ (await get('/users')).items;
}

/** @param {string} name */
function pathOf(name) {
    return `/users/${encodeURIComponent(name)}`;
}

/** @type {(user: Account, isSelf: boolean, changed: Changed) => Parameters<typeof table>[1][number]} */
function row(user, isSelf, changed) {
    const name = visible(user.name);
    const grants = user.grants.map((grant) => h('p', {}, `${grant.access} `, h('code', {}, visible(grant.keyspace)),
        prefixText(grant) && [', keys ', h('code', {}, `${prefixText(grant)}…`)]));
    const tokens = user.tokens.map((token) => h('div', { class: 'row token', 'data-key': token.id },
        h('span', { class: 'writer' }, visible(token.label) || token.id, hint(timeText(token.created_ms))),
        button('Revoke', () => revokeToken(user, token, changed), { 'aria-label': `Revoke ${token.id} of ${name}` })));
    const title = h('div', { class: 'row' },
        h('strong', {}, name), user.role && badge(user.role, 'info'), isSelf && badge('you'));
    const remove = () => removeUser(user, isSelf, changed);
    const cells = [
        [title, hint(user.has_password ? 'Has a password' : 'No password')],
        grants.length > 0 ? grants : hint(user.role === 'admin' ? 'All data' : 'None'),
        groupList(user, changed),
        tokens.length > 0 ? h('div', { class: 'part' }, tokens) : hint('None'),
        h('div', { class: 'row actions' },
            button('Edit', () => editUser(user, changed), { 'aria-label': `Edit ${name}` }),
            button('Password', () => setPassword(user, changed), { 'aria-label': `Password of ${name}` }),
            button('New token', () => issueToken(user, changed), { 'aria-label': `New token for ${name}` }),
            button('Remove', remove, { 'aria-label': `Remove ${name}`, class: 'danger' })),
    ];
    return { key: user.name, cells };
}

/** @type {(user: Account, changed: Changed) => HTMLElement} */
function groupList(user, changed) {
    const name = visible(user.name);
    /** @type {(method: string, group: string) => Promise<void>} */
    async function change(method, group) {
        // The browser would resolve these in the URL, which then names the user instead of the group.
        if (group === '.' || group === '..') throw new Error(`The console cannot change a group named \`${group}\`.`);
        await send(method, `${pathOf(user.name)}/groups/${encodeURIComponent(group)}`);
        await changed('The groups are saved.');
    }
    function add() {
        const group = input({ required: true, placeholder: 'managers' });
        dialog(`Add ${name} to a group`, 'Add', () => change('PUT', group.value.trim()), labelled('Group', group),
            hint('A guard can exempt a group. A group grants no access.'));
    }
    const groups = user.groups.map((group) => {
        const label = `Remove ${name} from ${visible(group)}`;
        const remove = () => dialog(`${label}?`, 'Remove', () => change('DELETE', group));
        return h('div', { class: 'row', 'data-key': group },
            h('code', {}, visible(group)), button('✕', remove, { 'aria-label': label }));
    });
    return h('div', { class: 'row' }, groups, button('Add', add, { 'aria-label': `Add ${name} to a group` }));
}

/** @param {Grant} grant */
function prefixText({ prefix, prefix_base64 }) {
    return prefix || prefix_base64 ? keyText({ key: prefix, key_base64: prefix_base64 }) : '';
}

/** @type {(user: Account | undefined, changed: Changed) => Promise<void>} */
async function editUser(user, changed) {
    const name = input({ required: true });
    const role = select(ROLES, user?.role ?? '');
    const names = ['*', 'redis-*', ...(await listKeyspaces()).map(({ name }) => name)];
    const grants = grantsEditor(user?.grants ?? []);
    async function save() {
        const userName = user?.name ?? name.value;
        // The request creates or replaces, so it must not meet a user that the dialog did not show.
        const stored = (await listUsers()).find(({ name }) => name === userName);
        if (stored && !user) throw new Error('A user with this name exists already.');
        if (JSON.stringify([stored?.role, stored?.grants]) !== JSON.stringify([user?.role, user?.grants])) {
            throw new Error('The user has changed since this dialog opened, so nothing was saved. Open it again.');
        }
        await send('PUT', pathOf(userName), { role: role.value || null, grants: grants.read() });
        await changed('Saved.');
    }
    dialog(user ? `Edit ${visible(user.name)}` : 'New user', user ? 'Save' : 'Create', save,
        !user && labelled('Name', name), labelled('Role', role), grants.element,
        h('datalist', { id: 'keyspaces' }, names.map((value) => h('option', { value }))));
}

/** @param {Grant[]} initial */
function grantsEditor(initial) {
    /** @type {Map<HTMLElement, () => Grant>} */
    const rows = new Map();
    const list = h('div', { class: 'stack' });
    const add = button('Add grant', () => append({ access: 'read', keyspace: '' }).focus());
    /** @param {Grant} grant */
    function append(grant) {
        const access = select([['read', 'read'], ['write', 'write']], grant.access);
        const keyspace = input({ value: grant.keyspace, list: 'keyspaces', required: true });
        // A prefix that is shown with escapes can only be kept or removed.
        const readonly = prefixText(grant) !== (grant.prefix ?? '');
        const prefix = input({ value: prefixText(grant), placeholder: 'All keys', readonly });
        const element = h('div', { class: 'grant', role: 'group', 'aria-label': 'Grant' },
            labelled('Access', access), labelled('Keyspace', keyspace), labelled('Key prefix', prefix),
            button('✕', remove, { 'aria-label': 'Remove the grant' }));
        function remove() {
            rows.delete(element);
            element.remove();
            add.focus();
        }
        rows.set(element, () =>
            ({ ...(readonly ? grant : { prefix: prefix.value }), access: access.value, keyspace: keyspace.value }));
        list.append(element);
        return access;
    }
    initial.forEach(append);
    const element = h('div', { class: 'stack' }, list, h('div', {}, add));
    return { element, read: () => [...rows.values()].map((read) => read()) };
}

/** @type {(user: Account, changed: Changed) => void} */
function setPassword({ name }, changed) {
    const password = input({ type: 'password', autocomplete: 'new-password', required: true });
    async function save() {
        await send('PUT', `${pathOf(name)}/password`, { password: password.value });
        await changed('The password is set.');
    }
    dialog(`Password of ${visible(name)}`, 'Set password', save, labelled('New password', password),
        hint('It needs at least 8 characters. The user’s logins end.'));
}

/** @type {(user: Account, changed: Changed) => void} */
function issueToken({ name }, changed) {
    const label = input({ placeholder: 'What the token is for' });
    async function issue() {
        /** @type {{ secret: string }} */
        const { secret } = await send('POST', `${pathOf(name)}/tokens`, { label: label.value });
        const field = input({ value: secret, readonly: true, class: 'secret' });
        changed('The token is issued.');
        return () => {
            messageDialog(`Token of ${visible(name)}`, labelled('Token', field),
                hint('Copy it now. It is shown only once.'));
            field.select();
        };
    }
    dialog(`New token for ${visible(name)}`, 'Issue token', issue, labelled('Label', label));
}

/** @type {(user: Account, token: Account['tokens'][number], changed: Changed) => void} */
function revokeToken({ name }, { id, label }, changed) {
    async function revoke() {
        await send('DELETE', `${pathOf(name)}/tokens/${encodeURIComponent(id)}`);
        await changed('The token is revoked.');
    }
    dialog('Revoke this token?', 'Revoke', revoke,
        h('p', {}, 'Clients that use ', h('code', {}, visible(label) || id), ' lose their access.'));
}

/** @type {(user: Account, isSelf: boolean, changed: Changed) => void} */
function removeUser({ name }, isSelf, changed) {
    async function remove() {
        await send('DELETE', pathOf(name));
        await changed('The user is removed.');
    }
    dialog(`Remove ${visible(name)}?`, 'Remove', remove,
        h('p', {}, 'The user’s password and tokens stop working on all members.',
            isSelf && ' This ends your own login.'));
}
