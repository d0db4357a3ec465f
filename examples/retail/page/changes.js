// Who changed which order. The node writes these entries, so an employee can neither omit nor forge one.

import { html } from 'htm/preact';
import { useMemo } from 'preact/hooks';
import { money, orderNumber } from './format.js';
import { useLive } from './hooks.js';

/** @typedef {{path: string, old?: unknown[], new?: unknown}} Change */
/** @typedef {{key: string, by: string, time: string, kind: string, changes: Change[]}} Entry */

const ENTRIES_MAX = 6;
const TIME = new Intl.DateTimeFormat('en', { timeStyle: 'short', hourCycle: 'h23' });

/** @param {{shop: string, db: import('polyarch').Client}} props */
export function Changes({ shop, db }) {
    /** @type {import('polyarch').Documents<Entry>} */
    const history = useMemo(() => db.documents('order-history'), [db]);
    const latest = useLive(history, { prefix: `${shop}/`, sort: '-time', limit: ENTRIES_MAX });
    const items = latest.entries.map(([key, entry]) => html`
        <li key=${key}>
            <small>${TIME.format(new Date(entry.time))} ${orderNumber(entry.key)}</small>
            <span><b>${entry.by.replace(/^jwt:/, '')}</b> ${summarize(entry)}</span>
        </li>`);
    return html`
        <div class="changes">
            <h3>Latest changes</h3>
            ${items.length > 0 ? html`<ul>${items}</ul>` : html`<p class="empty">None yet.</p>`} ${latest.message}
        </div>`;
}

/** @param {Entry} entry */
function summarize({ kind, changes }) {
    if (kind === 'delete') return 'deleted it';
    if (kind === 'deadline') return 'changed its deadline';
    if (changes.some(({ path, old }) => path === '/created' && !old)) return 'sold it';
    return changes.map(describe).join(', ') || 'saved it';
}

/** @param {Change} change */
function describe({ path, old = [], new: value }) {
    const item = /^\/items\/~\[id\]"(.*)"\/packed$/.exec(path);
    if (item) return `${value ? 'packed' : 'unpacked'} ${item[1]}`;
    if (path === '/paid') return value ? 'took the payment' : 'marked it unpaid';
    if (path === '/total' && typeof old[0] === 'number' && typeof value === 'number') {
        return `changed ${money(old[0])} to ${money(value)}`;
    }
    return `changed ${path}`;
}
