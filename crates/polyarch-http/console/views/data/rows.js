// The links and rows of the list of keys. Folders are byte strings.

/** @import { Description, Key, Keyspace } from '../../types.js' */
/** @import { Preview } from './previews.js' */
/** @import { Query } from './query.js' */
/**
 * What the list shows.
 * @typedef {{ keyspace: Keyspace, folder: string, query: Query }} Listing
 */
/**
 * @typedef {object} Row
 * @property {string} href
 * @property {string} name
 * @property {boolean} isSelected
 * @property {Description} [description]
 * @property {Preview} [preview]
 */
import { keyLink, withQuery } from '../../lib/api.js';
import { keyOf } from '../../lib/bytes.js';
import { h } from '../../lib/dom.js';
import { keyText, lengthText, shortened, timeText } from '../../lib/format.js';
import { badge } from '../../widgets/layout.js';
import { isActive, queryParams } from './query.js';

const NAME_LENGTH_MAX = 200;

/**
 * The link to a list, or to a key in it. Without a query, a key implies its folder.
 * @type {(listing: Listing, key?: Key) => string}
 */
export function listLink({ keyspace, folder, query }, key) {
    if (key && !isActive(query)) return keyLink(keyspace.name, key);
    const { key: text, key_base64: base64 } = keyOf(folder);
    const list = { keyspace: keyspace.name, folder: text || null, folder_base64: base64, ...queryParams(query) };
    return withQuery('#/data', { ...list, key: key?.key, key_base64: key?.key_base64 });
}

/** @type {(bytes: string, folder: string) => string} */
export function nameIn(bytes, folder) {
    return shortened(keyText(keyOf(bytes.slice(folder.length) || bytes)), NAME_LENGTH_MAX);
}

/** @type {(listing: Listing, separator: string) => HTMLElement[]} */
export function ancestors(listing, separator) {
    const { folder } = listing;
    const links = [h('a', { href: listLink({ ...listing, folder: '' }) }, 'All keys')];
    for (let start = 0; start < folder.length;) {
        const end = (separator && folder.indexOf(separator, start) + 1) || folder.length;
        const href = listLink({ ...listing, folder: folder.slice(0, end) });
        links.push(h('a', { href }, h('code', {}, nameIn(folder.slice(start, end), ''))));
        start = end;
    }
    return links;
}

/** @type {(listing: Listing, prefix: string) => HTMLElement} */
export function folderRow(listing, prefix) {
    const href = listLink({ ...listing, folder: prefix });
    return h('a', { href, class: 'folder', 'data-key': href }, h('code', {}, nameIn(prefix, listing.folder)));
}

/** @param {Row} row */
export function keyRow({ href, name, isSelected, description, preview }) {
    const type = description ? description.type ?? 'absent' : '…';
    const summary = [type, description && lengthText(description), deadlineText(description)].filter(Boolean);
    const facts = summary.join(' · ');
    const hasConflict = preview !== undefined && preview.conflicts.length > 0;
    const details = [preview?.text, facts, hasConflict && 'conflict'].filter(Boolean).join(', ');
    const aria = { 'aria-label': name, 'aria-description': details, 'aria-current': isSelected && 'true' };
    return h('a', { href, 'data-key': href, ...aria },
        h('code', {}, name),
        h('span', { class: 'value' }, hasConflict && badge('conflict', 'warn'), preview?.text),
        h('span', { class: 'hint' }, facts));
}

/** @param {Description | undefined} description */
export function deadlineText(description) {
    return description?.expires_ms ? `until ${timeText(description.expires_ms)}` : '';
}
