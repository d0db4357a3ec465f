// The pages of the list: keys and folders in order, or the documents that a query finds. Prefixes are byte strings.

/** @import { Key, Keyspace } from '../../types.js' */
/** @import { Query } from './query.js' */
/** @import { Previews } from './previews.js' */
/**
 * @typedef {object} Page
 * @property {Key[]} items
 * @property {Key[]} prefixes
 * @property {string | null} next
 * @property {Previews} [previews] Only a query returns the values with the keys.
 * @property {string[] | null} [index] The index that the query has used.
 * @property {{ message: string }[]} [warnings] What the query could not compare.
 */
import { get, sendText, withQuery } from '../../lib/api.js';
import { bytesOf, keyOf, percentEncoded } from '../../lib/bytes.js';
import { PAGE_BYTES, documentPreviews } from './previews.js';
import { queryBody } from './query.js';

const PAGE_ENTRIES = 50;

/**
 * The separator that more of the first keys have.
 * @param {Keyspace} keyspace
 */
export async function likelySeparator(keyspace) {
    const { items } = await loadPage(keyspace, '', '', undefined, () => false).catch(() => ({ items: [] }));
    const [colons, slashes] = [':', '/'].map((text) => items.filter((key) => bytesOf(key).includes(text)).length);
    return colons > slashes || (colons === slashes && keyspace.kind === 'redis') ? ':' : '/';
}

/**
 * The node ends a response early among large folders or expired keys, so a page can take several.
 * @type {(keyspace: Keyspace, prefix: string, separator: string, after: string | undefined,
 *     continues: () => boolean) => Promise<Page>}
 */
export async function loadPage({ name }, prefix, separator, after, continues) {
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

/**
 * The node limits its work on one request, so a page can take many. Large documents make the page shorter.
 * @param {Keyspace} keyspace
 * @param {string} prefix
 * @param {Query} query
 * @param {string | undefined} after
 * @param {{ signal: AbortSignal, report: (page: Page, examined: number) => void }} options
 *     `report` receives the incomplete page, and the number of documents that the node has read for it.
 * @returns {Promise<Page>}
 */
export async function findPage({ name }, prefix, { where, sort, reverse }, after, { signal, report }) {
    const path = `/keyspaces/${encodeURIComponent(name)}/find`;
    /** @type {Previews} */
    const previews = new Map();
    /** @type {Page} */
    const page = { items: [], prefixes: [], next: after ?? null, previews };
    let examined = 0;
    let bytes = 0;
    for (;;) {
        const limit = PAGE_ENTRIES - page.items.length;
        const members = { sort: sort || undefined, reverse, limit, after: page.next ?? undefined, context: false };
        const text = await sendText('POST', path, queryBody(where, prefix, members), { signal });
        /** @type {Page & { examined: number }} */
        const part = JSON.parse(text);
        for (const [key, preview] of documentPreviews(text)) {
            // A document whose sort value changes during the query can be returned twice.
            if (!previews.has(key)) bytes += preview.text.length;
            previews.set(key, preview);
        }
        page.items = [...previews.keys()].map(keyOf);
        page.next = part.next;
        page.index = part.index;
        page.warnings ??= part.warnings;
        examined += part.examined;
        if (page.next === null || page.items.length >= PAGE_ENTRIES || bytes >= PAGE_BYTES) return page;
        report(page, examined);
    }
}
