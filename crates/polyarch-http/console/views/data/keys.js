// The list of a keyspace: its keys as folders, or the results of a query. Folders and prefixes are byte strings.

/** @import { Description, Key, Keyspace } from '../../types.js' */
/** @import { Page } from './pages.js' */
/** @import { Previews } from './previews.js' */
/** @import { Query } from './query.js' */
/** @import { Listing } from './rows.js' */
import { describe, withQuery } from '../../lib/api.js';
import { bytesOf, encoded, keyOf } from '../../lib/bytes.js';
import { h, update } from '../../lib/dom.js';
import { counted, visible } from '../../lib/format.js';
import { button, dialog, input, labelled, select } from '../../widgets/controls.js';
import { card, empty, failure, loading, notice } from '../../widgets/layout.js';
import { Pager } from '../../widgets/pager.js';
import { documentCount } from './count.js';
import { findPage, likelySeparator, loadPage } from './pages.js';
import { collectionPreviews, valuePreviews } from './previews.js';
import { filterForm, isActive, queryIn } from './query.js';
import { ancestors, folderRow, keyRow, listLink, nameIn } from './rows.js';
import { documentTable } from './table.js';

const TYPING_PAUSE_MS = 200;
const SEPARATORS = [[':', 'Folders by :'], ['/', 'Folders by /'], ['', 'No folders']];
const REDIS_TYPES = ['string', 'hash', 'list', 'set', 'zset', 'stream'];
/** @type {Query} */
const NO_QUERY = { where: '', sort: '', reverse: false };

/**
 * @param {Keyspace} keyspace
 * @param {boolean} mayWrite
 * @param {AbortSignal} signal
 */
export async function keyList(keyspace, mayWrite, signal) {
    const hasDocuments = keyspace.kind === 'doc';
    const setting = `separator ${keyspace.id}`;
    const initial = sessionStorage.getItem(setting) ?? await likelySeparator(keyspace);
    const separator = select(SEPARATORS, initial, { 'aria-label': 'Separator', onchange: changeSeparator });
    const filter = input({ type: 'search', placeholder: 'Filter by prefix', 'aria-label': 'Key prefix' });
    const conditions = hasDocuments ? filterForm(applyFilter) : undefined;
    const count = hasDocuments ? documentCount(keyspace, signal) : undefined;
    const trail = h('nav', { class: 'trail', 'aria-label': 'Folders' });
    const status = h('div', { class: 'row hint' });
    const list = h('div', { class: 'menu keys' }, loading());
    const footer = h('div');
    const pager = new Pager('Pages of keys', () => reload().then(() => list.scrollTo(0, 0)));
    /** @type {Listing} */
    let listing = { keyspace, folder: '', query: NO_QUERY };
    /** @type {(Page & { listing: Listing, isPartial: boolean }) | undefined} */
    let page;
    /** @type {Map<string, Description>} */
    let descriptions = new Map();
    /** @type {Previews} */
    let previews = new Map();
    /** @type {AbortController | undefined} */
    let loads;
    let selected = '';
    let timer = 0;
    filter.oninput = () => {
        clearTimeout(timer);
        timer = setTimeout(restart, TYPING_PAUSE_MS);
    };

    function changeSeparator() {
        sessionStorage.setItem(setting, separator.value);
        restart();
    }
    /** @param {string} where */
    function applyFilter(where) {
        if (where !== listing.query.where) return location.assign(linkTo({ ...listing.query, where }));
        count?.restart();
        restart();
    }
    /** @param {Query} query */
    function linkTo(query) {
        return listLink({ ...listing, query });
    }
    function changed() {
        count?.restart();
        reload();
    }
    function restart() {
        pager.reset();
        list.scrollTop = 0;
        reload();
    }
    async function reload() {
        loads?.abort();
        loads = new AbortController();
        const own = AbortSignal.any([signal, loads.signal]);
        if (own.aborted) return;
        const prefix = listing.folder + encoded(filter.value);
        update(trail, listing.folder !== '' && ancestors(listing, separator.value));
        count?.show(listing.query.where, prefix);
        try {
            const loaded = await load(prefix, own);
            if (own.aborted) return;
            annotate(loaded, own).catch((error) => own.aborted || accept(loaded, false, failure(error, reload)));
        } catch (error) {
            if (!own.aborted) fail(error);
        }
    }
    /** @type {(prefix: string, signal: AbortSignal) => Promise<Page>} */
    async function load(prefix, signal) {
        if (!isActive(listing.query)) {
            showStatus();
            return loadPage(keyspace, prefix, separator.value, pager.after, () => !signal.aborted);
        }
        /** @type {(partial: Page, examined: number) => void} */
        function report(partial, examined) {
            accept(partial, true);
            showStatus(`Searching… ${counted(examined, 'document')} read`);
        }
        showStatus('Searching…');
        update(footer);
        const found = await findPage(keyspace, prefix, listing.query, pager.after, { signal, report });
        showStatus(found.index ? `Uses the index ${visible(found.index.join(' '))}` : undefined, found.warnings);
        return found;
    }
    /** @type {(loaded: Page, isPartial: boolean, error?: HTMLElement) => void} */
    function accept(loaded, isPartial, error) {
        page = { ...loaded, listing, isPartial };
        previews = loaded.previews ?? previews;
        render(error);
    }
    /**
     * Shows a page, and adds the types, lengths and values of its keys as they arrive.
     * @type {(loaded: Page, signal: AbortSignal) => Promise<void>}
     */
    async function annotate(loaded, signal) {
        // The columns of a table depend on the values.
        const awaitsValues = hasDocuments && !loaded.previews;
        if (!awaitsValues) accept(loaded, false);
        let described = await describe(keyspace.name, loaded.items, false);
        const values = loaded.previews ?? await valuePreviews(keyspace, described, signal);
        signal.throwIfAborted();
        descriptions = byKey(described);
        accept({ ...loaded, previews: values }, false);
        if (described.every(({ type, length }) => type === null || length !== null)) return;
        // Counting a large collection can take seconds, so the names and types are shown first.
        described = await describe(keyspace.name, loaded.items, true);
        signal.throwIfAborted();
        descriptions = byKey(described);
        render();
        for await (const [key, preview] of collectionPreviews(keyspace, described, signal)) {
            previews.set(key, preview);
            render();
        }
    }
    /** @param {unknown} error */
    function fail(error) {
        page = undefined;
        count?.clear();
        showStatus();
        update(list, failure(error, reload));
        update(footer, pager.controls(null));
    }
    /** @type {(text?: string, warnings?: Page['warnings']) => void} */
    function showStatus(text, warnings = []) {
        const { where, sort, reverse } = listing.query;
        const unsort = h('a', { href: linkTo({ ...NO_QUERY, where }) }, 'Remove the sort');
        update(status, text && h('span', {}, text), (sort !== '' || reverse) && unsort,
            ...warnings.map((warning) => notice('warn', warning.message)));
    }
    /** @param {HTMLElement} [error] */
    function render(error) {
        if (!page) return;
        const { items, prefixes, next, listing, isPartial } = page;
        const folders = prefixes.map((prefix) => folderRow(listing, bytesOf(prefix)));
        const rows = items.map((key) => {
            const bytes = bytesOf(key);
            const link = { href: listLink(listing, key), name: nameIn(bytes, listing.folder) };
            const content = { description: descriptions.get(bytes), preview: previews.get(bytes) };
            return { ...link, ...content, isSelected: bytes === selected };
        });
        const isTable = hasDocuments && rows.length > 0;
        const keys = isTable ? documentTable(rows, listing.query, linkTo) : rows.map(keyRow);
        update(list, folders.length + rows.length > 0 ? [...folders, ...keys] : !isPartial && nothing());
        update(footer, error, !isPartial && pager.controls(next));
    }
    function nothing() {
        if (pager.after !== undefined) return empty('No more keys', 'The previous page was the last one.');
        if (listing.query.where) {
            return empty('No matching documents', 'Types must match too: ', h('code', {}, '7'), ' is a number, and ',
                h('code', {}, '"7"'), ' is a string.');
        }
        if (filter.value || listing.folder) return empty('No matching keys', 'Try a shorter prefix.');
        return empty('No keys yet', 'Add a key, or load a file with ', h('code', {}, 'polyarch import'), '.');
    }
    /**
     * Shows the folder and the query of a link, and marks its key. A key that the page does not list opens its folder.
     * @type {(params: URLSearchParams, key: Key | undefined) => boolean} Returns whether the query has changed.
     */
    function open(params, key) {
        const query = hasDocuments ? queryIn(params) : NO_QUERY;
        const isNewQuery = JSON.stringify(query) !== JSON.stringify(listing.query);
        selected = key ? bytesOf(key) : '';
        const named = { key: params.get('folder') ?? undefined, key_base64: params.get('folder_base64') ?? undefined };
        const folder = key && !isActive(query) ? folderOfSelected() : bytesOf(named);
        if (loads && !isNewQuery && folder === listing.folder) {
            render();
            return false;
        }
        if (folder !== listing.folder) filter.value = '';
        listing = { keyspace, folder, query };
        conditions?.show(query.where);
        // The previous page stays until the next one arrives, and its headings must link to the new listing.
        render();
        restart();
        return isNewQuery;
    }
    function folderOfSelected() {
        const isListed = page?.items.some((key) => bytesOf(key) === selected);
        if (page && isListed && !isActive(page.listing.query)) return page.listing.folder;
        return separator.value ? selected.slice(0, selected.lastIndexOf(separator.value) + 1) : '';
    }
    const create = mayWrite && button('New key', () => newKey(keyspace, keyOf(listing.folder).key ?? ''));
    const element = card('Keys', create,
        h('div', { class: 'filters' }, conditions?.element, h('div', { class: 'row bottom' }, filter, separator)),
        trail, count && h('div', { class: 'row spread results' }, count.element, status), list, footer);
    return { element, changed, open, link: () => listLink(listing) };
}

/** @param {Description[]} descriptions */
function byKey(descriptions) {
    return new Map(descriptions.map((description) => [bytesOf(description), description]));
}

/** @type {(keyspace: Keyspace, folder: string) => void} */
function newKey({ name, kind }, folder) {
    const key = input({ required: true, value: folder });
    const type = kind === 'redis' ? select(REDIS_TYPES.map((type) => [type, type]), 'string') : undefined;
    const open = () => location.assign(withQuery('#/data', { keyspace: name, key: key.value, type: type?.value }));
    dialog('New key', 'Continue', open, labelled('Key', key), type && labelled('Type', type));
    key.setSelectionRange(folder.length, folder.length);
}
