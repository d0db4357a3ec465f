// The keyspaces and their keys.

/** @import { Key, Keyspace } from '../types.js' */
/** @import { OpenView, Session } from '../lib/session.js' */
import { get, keyLink, listKeyspaces, send, withQuery } from '../lib/api.js';
import { focus, h, show, update } from '../lib/dom.js';
import { keyText, visible } from '../lib/format.js';
import { button, dialog, input, labelled, select } from '../widgets/controls.js';
import { badge, card, empty, failure, hint, loading, pageHeader } from '../widgets/layout.js';
import { entryView } from './entry.js';

const PAGE_KEYS = 100;
const TYPING_PAUSE_MS = 200;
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
    const isAdmin = session.user.role === 'admin';
    const header = pageHeader('Data', 'Keyspaces, keys and values',
        isAdmin && button('New keyspace', newKeyspace));
    const element = h('div', { class: 'stack' }, header);
    if (keyspaces.length === 0) {
        const advice = isAdmin ? 'Select “New keyspace” to create one.' : 'Ask an administrator for access to one.';
        element.append(h('div', { class: 'card' }, empty('No keyspaces', advice)));
        return { element };
    }

    const detail = h('div', { class: 'detail' });
    const keys = keyspace && keyList(session, keyspace, signal);
    const missing = card('Keys', null, empty('Keyspace not found', 'Select one from the list.'));
    const browser = h('div', { class: 'browser' }, keyspaceList(keyspaces, keyspace), keys?.element ?? missing, detail);
    element.append(browser);
    /** @param {URLSearchParams} params */
    function navigate(params) {
        if (!keyspace || !keys || (params.get('keyspace') ?? keyspaces[0].name) !== name) return false;
        const key = { key: params.get('key') ?? undefined, key_base64: params.get('key_base64') ?? undefined };
        const hasKey = params.has('key') || params.has('key_base64');
        browser.classList.toggle('has-key', hasKey);
        keys.mark(keyLink(keyspace.name, key));
        const none = h('div', { class: 'card' }, empty('No key selected', 'Select a key to see its value.'));
        show(detail, hasKey ? entryView(session, keyspace, key, keys.reload) : none);
        focus(hasKey ? detail : keys.element);
        return true;
    }
    navigate(params);
    return { element, navigate };
}

/** @type {(keyspaces: Keyspace[], current?: Keyspace) => HTMLElement} */
function keyspaceList(keyspaces, current) {
    return card('Keyspaces', null, h('div', { class: 'menu' }, keyspaces.map(({ name, kind, certified }) =>
        h('a', { href: withQuery('#/data', { keyspace: name }), 'aria-current': name === current?.name && 'true' },
            h('span', {}, visible(name)),
            h('span', { class: 'badges' }, certified && badge('certified', 'info'), badge(kind))))));
}

/**
 * @param {Session} session
 * @param {Keyspace} keyspace
 * @param {AbortSignal} signal
 */
function keyList(session, { name }, signal) {
    const list = h('div', { class: 'menu' }, loading());
    const prefix = input({ type: 'search', placeholder: 'Filter by prefix', 'aria-label': 'Key prefix' });
    /** @type {{ items: Key[], next: string | null } | undefined} */
    let loaded;
    let [selected, generation, timer] = ['', 0, 0];
    prefix.oninput = () => {
        clearTimeout(timer);
        timer = setTimeout(reload, TYPING_PAUSE_MS);
    };
    const reload = () => load([], null);

    /** @type {(earlier: Key[], after: string | null) => Promise<void>} */
    async function load(earlier, after) {
        const own = ++generation;
        try {
            const query = { prefix: prefix.value || null, after, limit: String(PAGE_KEYS) };
            /** @type {NonNullable<typeof loaded>} */
            const page = await get(`/keyspaces/${encodeURIComponent(name)}/keys`, query);
            if (own !== generation || signal.aborted) return;
            // A scan over expired or inaccessible keys returns empty pages.
            if (page.items.length === 0 && page.next) return load(earlier, page.next);
            loaded = { items: [...earlier, ...page.items], next: page.next };
            render();
        } catch (error) {
            if (own === generation) update(list, failure(error, reload));
        }
    }
    function render() {
        if (!loaded) return;
        const { items, next } = loaded;
        const links = items.map((key) => {
            const href = keyLink(name, key);
            return h('a', { href, 'aria-current': href === selected && 'true' }, h('code', {}, keyText(key)));
        });
        const none = prefix.value
            ? empty('No matching keys', 'Try a shorter prefix.')
            : empty('No keys yet', 'Add a key, or load a file with ', h('code', {}, 'polyarch import'), '.');
        update(list, links.length > 0 ? links : none, next && button('Load more', () => load(items, next)));
    }
    /** @param {string} href */
    function mark(href) {
        selected = href;
        render();
    }
    reload();
    const element = card('Keys', session.mayWrite && button('New key', () => newKey(name)), prefix, list);
    return { element, reload, mark };
}

/** @param {string} keyspace */
function newKey(keyspace) {
    const key = input({ required: true });
    dialog('New key', 'Continue', () => location.assign(keyLink(keyspace, { key: key.value })), labelled('Key', key));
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
