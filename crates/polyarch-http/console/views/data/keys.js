// The keys of a keyspace, as folders. Folders and prefixes are byte strings.

/** @import { Description, Key, Keyspace } from '../../types.js' */
/** @import { Session } from '../../lib/session.js' */
/** @typedef {{ items: Key[], prefixes: Key[], next: string | null }} Page */
import { describe, get, keyLink, withQuery } from '../../lib/api.js';
import { bytesOf, encoded, keyOf, percentEncoded } from '../../lib/bytes.js';
import { h, update } from '../../lib/dom.js';
import { keyText, lengthText, shortened, timeText } from '../../lib/format.js';
import { button, dialog, input, labelled, select } from '../../widgets/controls.js';
import { card, empty, failure, loading } from '../../widgets/layout.js';
import { Pager } from '../../widgets/pager.js';

const PAGE_ENTRIES = 50;
const TYPING_PAUSE_MS = 200;
const NAME_LENGTH_MAX = 200;
const SEPARATORS = [[':', 'Folders by :'], ['/', 'Folders by /'], ['', 'No folders']];
const REDIS_TYPES = ['string', 'hash', 'list', 'set', 'zset', 'stream'];

/**
 * @param {Session} session
 * @param {Keyspace} keyspace
 * @param {AbortSignal} signal
 */
export async function keyList(session, keyspace, signal) {
    const setting = `separator ${keyspace.id}`;
    const initial = sessionStorage.getItem(setting) ?? await likelySeparator(keyspace);
    const separator = select(SEPARATORS, initial, { 'aria-label': 'Separator', onchange: changeSeparator });
    const filter = input({ type: 'search', placeholder: 'Filter by prefix', 'aria-label': 'Key prefix' });
    const trail = h('nav', { class: 'trail', 'aria-label': 'Folders' });
    const list = h('div', { class: 'menu keys' }, loading());
    const footer = h('div');
    const pager = new Pager('Pages of keys', () => reload().then(() => list.scrollTo(0, 0)));
    /** @type {string | undefined} */
    let folder;
    /** @type {(Page & { folder: string }) | undefined} */
    let page;
    /** @type {Map<string, Description>} */
    let descriptions = new Map();
    let selected = '';
    let generation = 0;
    let timer = 0;
    filter.oninput = () => {
        clearTimeout(timer);
        timer = setTimeout(restart, TYPING_PAUSE_MS);
    };

    function changeSeparator() {
        sessionStorage.setItem(setting, separator.value);
        restart();
    }
    function restart() {
        pager.reset();
        list.scrollTo(0, 0);
        reload();
    }
    async function reload() {
        const own = ++generation;
        const isCurrent = () => own === generation && !signal.aborted;
        try {
            const prefix = (folder ?? '') + encoded(filter.value);
            const loaded = await loadPage(keyspace, prefix, separator.value, pager.after, isCurrent);
            if (!isCurrent()) return;
            page = { ...loaded, folder: folder ?? '' };
            render();
            // Counting a large collection can take seconds, so the names and types are shown first.
            annotate(loaded.items, isCurrent).catch((error) => isCurrent() && render(failure(error, reload)));
        } catch (error) {
            if (isCurrent()) update(list, failure(error, reload));
        }
    }
    /** @type {(keys: Key[], isCurrent: () => boolean) => Promise<void>} */
    async function annotate(keys, isCurrent) {
        for (const count of [false, true]) {
            const described = await describe(keyspace.name, keys, count);
            if (!isCurrent()) return;
            descriptions = new Map(described.map((description) => [bytesOf(description), description]));
            render();
            if (described.every(({ type, length }) => type === null || length !== null)) return;
        }
    }
    /** @param {HTMLElement} [error] */
    function render(error) {
        if (!page) return;
        const { items, prefixes, next, folder } = page;
        const folders = prefixes.map((prefix) => folderRow(keyspace, bytesOf(prefix), folder));
        const keys = items.map((key) => keyRow(keyspace, key, folder, descriptions.get(bytesOf(key)), selected));
        const none = filter.value || folder
            ? empty('No matching keys', 'Try a shorter prefix.')
            : empty('No keys yet', 'Add a key, or load a file with ', h('code', {}, 'polyarch import'), '.');
        update(trail, folder !== '' && ancestors(keyspace, folder, separator.value));
        update(list, folders.length + keys.length > 0 ? [...folders, ...keys] : none);
        update(footer, error, pager.controls(next));
    }
    /**
     * Shows a folder, or marks a key. A key that the page does not list opens its folder.
     * @type {(target: Key, isKey: boolean) => void}
     */
    function open(target, isKey) {
        const bytes = bytesOf(target);
        const isListed = isKey && page?.items.some((key) => bytesOf(key) === bytes);
        const parent = separator.value ? bytes.slice(0, bytes.lastIndexOf(separator.value) + 1) : '';
        const wanted = isKey ? parent : bytes;
        selected = isKey ? bytes : '';
        if (isListed || wanted === folder) return render();
        folder = wanted;
        filter.value = '';
        restart();
    }
    const create = session.mayWrite && button('New key', () => newKey(keyspace, keyOf(folder ?? '').key ?? ''));
    const element = card('Keys', create, h('div', { class: 'row bottom' }, filter, separator), trail, list, footer);
    return { element, reload, open, link: () => folderLink(keyspace, folder ?? '') };
}

/**
 * The separator that more of the first keys have.
 * @param {Keyspace} keyspace
 */
async function likelySeparator(keyspace) {
    const { items } = await loadPage(keyspace, '', '', undefined, () => false).catch(() => ({ items: [] }));
    const [colons, slashes] = [':', '/'].map((text) => items.filter((key) => bytesOf(key).includes(text)).length);
    return colons > slashes || (colons === slashes && keyspace.kind === 'redis') ? ':' : '/';
}

/**
 * The node ends a response early among large folders or expired keys, so a page can take several.
 * @type {(keyspace: Keyspace, prefix: string, separator: string, after: string | undefined,
 *     continues: () => boolean) => Promise<Page>}
 */
async function loadPage({ name }, prefix, separator, after, continues) {
    /** @type {Page} */
    const page = { items: [], prefixes: [], next: after ?? null };
    const remaining = () => PAGE_ENTRIES - page.items.length - page.prefixes.length;
    do {
        const query = { separator, after: page.next, limit: String(remaining()) };
        const path = withQuery(`/keyspaces/${encodeURIComponent(name)}/keys`, query);
        /** @type {Page} */
        const part = await get(`${path}&prefix=${percentEncoded(prefix)}`);
        page.items.push(...part.items);
        const listed = page.prefixes.map(bytesOf);
        page.prefixes.push(...part.prefixes.filter((one) => !listed.includes(bytesOf(one))));
        page.next = part.next;
    } while (page.next !== null && remaining() > 0 && continues());
    return page;
}

/** @type {(keyspace: Keyspace, folder: string) => string} */
function folderLink({ name }, folder) {
    const { key, key_base64 } = keyOf(folder);
    return withQuery('#/data', { keyspace: name, folder: key || null, folder_base64: key_base64 });
}

/** @type {(bytes: string, folder: string) => string} */
function nameIn(bytes, folder) {
    return shortened(keyText(keyOf(bytes.slice(folder.length) || bytes)), NAME_LENGTH_MAX);
}

/** @type {(keyspace: Keyspace, folder: string, separator: string) => HTMLElement[]} */
function ancestors(keyspace, folder, separator) {
    const links = [h('a', { href: folderLink(keyspace, '') }, 'All keys')];
    for (let start = 0; start < folder.length;) {
        const end = (separator && folder.indexOf(separator, start) + 1) || folder.length;
        const href = folderLink(keyspace, folder.slice(0, end));
        links.push(h('a', { href }, h('code', {}, nameIn(folder.slice(start, end), ''))));
        start = end;
    }
    return links;
}

/** @type {(keyspace: Keyspace, prefix: string, folder: string) => HTMLElement} */
function folderRow(keyspace, prefix, folder) {
    const href = folderLink(keyspace, prefix);
    return h('a', { href, class: 'folder', 'data-key': href }, h('code', {}, nameIn(prefix, folder)));
}

/**
 * @type {(keyspace: Keyspace, key: Key, folder: string, description: Description | undefined,
 *     selected: string) => HTMLElement}
 */
function keyRow(keyspace, key, folder, description, selected) {
    const href = keyLink(keyspace.name, key);
    const name = nameIn(bytesOf(key), folder);
    const { type = '…', expires_ms } = description ?? {};
    const deadline = expires_ms && `until ${timeText(expires_ms)}`;
    const summary = [type ?? 'absent', description && lengthText(description), deadline].filter(Boolean).join(' · ');
    const isSelected = bytesOf(key) === selected;
    const aria = { 'aria-label': name, 'aria-description': summary, 'aria-current': isSelected && 'true' };
    return h('a', { href, 'data-key': href, ...aria }, h('code', {}, name), h('span', { class: 'hint' }, summary));
}

/** @type {(keyspace: Keyspace, folder: string) => void} */
function newKey({ name, kind }, folder) {
    const key = input({ required: true, value: folder });
    const type = kind === 'redis' ? select(REDIS_TYPES.map((type) => [type, type]), 'string') : undefined;
    const open = () => location.assign(withQuery('#/data', { keyspace: name, key: key.value, type: type?.value }));
    dialog('New key', 'Continue', open, labelled('Key', key), type && labelled('Type', type));
    key.setSelectionRange(folder.length, folder.length);
}
