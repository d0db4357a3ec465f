// The keyspaces and their keys.

/** @import { Keyspace } from '../types.js' */
/** @import { OpenView } from '../lib/session.js' */
import { listKeyspaces, send, withQuery } from '../lib/api.js';
import { focus, h, show } from '../lib/dom.js';
import { visible } from '../lib/format.js';
import { NO_CONTROLS, readControls } from '../lib/history.js';
import { button, dialog, input, labelled, select } from '../widgets/controls.js';
import { badge, card, empty, hint, pageHeader } from '../widgets/layout.js';
import { entryView } from './data/entry.js';
import { keyList } from './data/keys.js';

const KINDS = [
    ['lww', 'lww: the last writer wins'],
    ['mv', 'mv: concurrent values are all kept'],
    ['doc', 'doc: JSON, merged field by field'],
    ['set', 'set: added elements are all kept'],
    ['counter', 'counter: increments are summed'],
    ['redis', 'redis: a database named redis-0 to redis-15'],
];
const CERTIFIABLE_KINDS = ['lww', 'doc', 'redis'];

/** @type {OpenView} */
export async function dataView(session, params, signal) {
    const keyspaces = await listKeyspaces();
    const name = params.get('keyspace') ?? keyspaces.at(0)?.name;
    const keyspace = keyspaces.find((keyspace) => keyspace.name === name);
    const { isAdmin } = session;
    const hasDocuments = keyspace?.kind === 'doc';
    const structure = withQuery('#/data/structure', { keyspace: name });
    const controls = hasDocuments ? await readControls(keyspace.name) : NO_CONTROLS;
    const hasStructure = hasDocuments && !keyspace.certified && !controls.history_of;
    const hasControls = Boolean(controls.history ?? controls.history_of) || controls.guards.length > 0;
    const guards = withQuery('#/data/guards', { keyspace: name });
    const header = pageHeader('Data', 'Keyspaces, keys and values',
        hasDocuments && h('a', { class: 'button', href: withQuery('#/data/report', { keyspace: name }) }, 'Report'),
        hasDocuments && h('a', { class: 'button', href: withQuery('#/data/indexes', { keyspace: name }) }, 'Indexes'),
        hasControls && h('a', { class: 'button', href: guards }, 'History and guards'),
        hasStructure && h('a', { class: 'button', href: structure }, `Structure of ${visible(keyspace.name)}`),
        isAdmin && button('New keyspace', newKeyspace));
    const element = h('div', { class: 'stack' }, header);
    if (keyspaces.length === 0) {
        const advice = isAdmin ? 'Select “New keyspace” to create one.' : 'Ask an administrator for access to one.';
        element.append(h('div', { class: 'card' }, empty('No keyspaces', advice)));
        return { element };
    }

    const detail = h('div', { class: 'detail' });
    const mayWrite = session.mayWrite && !controls.history_of;
    const keys = keyspace && await keyList(keyspace, mayWrite, signal);
    const missing = card('Keys', null, empty('Keyspace not found', 'Select one from the list.'));
    const browser = h('div', { class: 'browser' }, keyspaceList(keyspaces, keyspace), keys?.element ?? missing, detail);
    element.append(browser);
    let viewing = new AbortController();
    /** @param {URLSearchParams} params */
    function navigate(params) {
        if (!keyspace || !keys || (params.get('keyspace') ?? keyspaces[0].name) !== name) return false;
        const hasKey = params.has('key') || params.has('key_base64');
        const key = { key: params.get('key') ?? undefined, key_base64: params.get('key_base64') ?? undefined };
        browser.classList.toggle('has-key', hasKey);
        const isNewQuery = keys.open(params, hasKey ? key : undefined);
        viewing.abort();
        viewing = new AbortController();
        const options = { type: params.get('type'), controls, signal: viewing.signal, listChanged: keys.changed };
        const back = h('a', { class: 'back', href: keys.link() }, `← Keys of ${visible(keyspace.name)}`);
        show(detail, hasKey && h('div', { class: 'stack' }, back, entryView(session, keyspace, key, options)));
        // The filter and the headings keep the focus.
        const keepsFocus = isNewQuery && keys.element.contains(document.activeElement);
        if (hasKey) focus(detail);
        else if (!keepsFocus) focus(keys.element);
        return true;
    }
    signal.addEventListener('abort', () => viewing.abort());
    if (!signal.aborted) navigate(params);
    return { element, navigate };
}

/** @type {(keyspaces: Keyspace[], current?: Keyspace) => HTMLElement} */
function keyspaceList(keyspaces, current) {
    return card('Keyspaces', null, h('div', { class: 'menu' }, keyspaces.map(({ name, kind, certified }) =>
        h('a', { href: withQuery('#/data', { keyspace: name }), 'aria-current': name === current?.name && 'true' },
            h('span', {}, visible(name)),
            h('span', { class: 'badges' }, certified && badge('certified', 'info'), badge(kind))))));
}

function newKeyspace() {
    const name = input({ required: true });
    const kind = select(KINDS, 'lww');
    const certified = input({ type: 'checkbox' });
    kind.onchange = () => {
        certified.disabled = !CERTIFIABLE_KINDS.includes(kind.value);
        if (certified.disabled) certified.checked = false;
    };
    async function create() {
        const settings = { kind: kind.value, certified: certified.checked };
        await send('PUT', `/keyspaces/${encodeURIComponent(name.value)}`, settings);
        location.assign(withQuery('#/data', { keyspace: name.value }));
    }
    dialog('New keyspace', 'Create', create, labelled('Name', name), labelled('Kind', kind),
        hint('The kind determines how concurrent writes merge. It cannot be changed later.'),
        h('label', { class: 'row' }, certified, 'Certified'),
        hint('A certified keyspace has no conflicts, and needs a majority of the voters. For lww, doc and redis.'));
}
