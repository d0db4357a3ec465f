// The changes of a document, from the history of its keyspace.

/** @import { Change, Digest, Key } from '../../types.js' */
/** @import { Listed } from '../../lib/history.js' */
/** @import { Session } from '../../lib/session.js' */
/** @import { Tone } from '../../widgets/layout.js' */
import { keyLink, poll } from '../../lib/api.js';
import { bytesOf } from '../../lib/bytes.js';
import { h, update } from '../../lib/dom.js';
import { byteCount, counted, fieldText, timeText, visible } from '../../lib/format.js';
import { readEntries } from '../../lib/history.js';
import { button, messageDialog } from '../../widgets/controls.js';
import { badge, card, hint, reportIn } from '../../widgets/layout.js';
import { Pager } from '../../widgets/pager.js';

const POLL_MS = 2000;
const PAGE_ENTRIES = 10;
const CHANGES_LISTED_MAX = 12;
/** @type {Record<string, Tone | undefined>} */
const TONES = { delete: 'bad', deadline: 'warn', resolution: 'good', undo: 'info' };

/**
 * The element stays empty while the login can read no entry of the document.
 * @param {Session} session
 * @param {string} history The keyspace of the entries.
 * @param {Key} key
 * @param {AbortSignal} signal
 */
export function timeline(session, history, key, signal) {
    const errors = h('div');
    const content = h('div');
    const pager = new Pager('Pages of changes', () => refresh());
    async function load() {
        const { after } = pager;
        const { items, next } = await readEntries(history, key, { limit: PAGE_ENTRIES, after, signal });
        if (after !== pager.after) return;
        if (items.length === 0 && after === undefined) return update(content);
        const list = h('ul', { class: 'timeline' }, items.map((item) => entryItem(session, history, item)));
        update(content, card('Changes', hint('newest first'),
            items.length > 0 ? list : hint('There are no older changes.'), pager.controls(next)));
    }
    const refresh = poll(signal, POLL_MS, load, reportIn(errors));
    return { elements: [errors, content], refresh };
}

/** @type {(session: Session, history: string, item: Listed) => HTMLElement} */
function entryItem(session, history, { key, entry }) {
    const { by, node, gtid, time, kind, expires, omitted = 0 } = entry;
    // Release 0.8 has recorded a delete without its document.
    const changes = entry.changes.filter((one) => kind !== 'delete' || one.old.length > 0 || one.old_large);
    const tone = TONES[kind] ?? 'plain';
    const showAll = () => messageDialog('Changes', changeList(changes));
    return h('li', { class: tone, 'data-key': bytesOf(key) },
        h('div', { class: 'row' },
            h('strong', {}, visible(by)),
            badge(visible(kind), tone),
            hint(`${timeText(Date.parse(time))} · ${session.nameOf(node)} · `,
                h('a', { href: keyLink(history, key) }, gtid))),
        changes.length > 0 && changeList(changes.slice(0, CHANGES_LISTED_MAX)),
        changes.length > CHANGES_LISTED_MAX && button(`Show all ${counted(changes.length, 'change')}`, showAll),
        omitted > 0 && hint(`The entry reached its size limit, and omits ${counted(omitted, 'change')}.`),
        expires !== undefined && hint(expires ? `Expires at ${timeText(Date.parse(expires))}` : 'No longer expires'),
        expires === undefined && entry.changes.length + omitted === 0 && hint('No value changed.'));
}

/** @param {Change[]} changes */
function changeList(changes) {
    return h('dl', { class: 'fields changes' }, changes.map((change) => {
        const replaced = [...change.old.map(visible), ...(change.old_large ?? []).map(digest)];
        return h('div', {},
            h('dt', {}, fieldText(change.path) || '(the document)'),
            h('dd', {},
                replaced.flatMap((value) => [h(change.conflict ? 'span' : 'del', {}, value), ' ']),
                replaced.length > 0 && '→ ',
                outcome(change),
                change.conflict && [' ', badge('conflict', 'warn')]));
    }));
}

/** @param {Change} change */
function outcome({ new: value, new_large, added, moved }) {
    const effects = [
        value && visible(value),
        new_large && digest(new_large),
        added && (added.startsWith('-') ? `subtracted ${added.slice(1)}` : `added ${added}`),
        moved && 'moved',
    ];
    return effects.filter(Boolean).join(', ') || 'removed';
}

/** @param {Digest} value */
function digest({ bytes, blake3 }) {
    return `(${byteCount(bytes)}, hash ${blake3.slice(0, 8)})`;
}
