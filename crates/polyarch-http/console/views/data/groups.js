// The consumer groups of a stream, and the pending entries of one group.

/** @import { Group, Named, PendingEntry } from '../../types.js' */
/** @import { Part, Target } from './entry.js' */
import { send } from '../../lib/api.js';
import { asMember, nameAsValue } from '../../lib/bytes.js';
import { h, update } from '../../lib/dom.js';
import { duration, nameText, shortened } from '../../lib/format.js';
import { button } from '../../widgets/controls.js';
import { hint, table } from '../../widgets/layout.js';
import { Pager } from '../../widgets/pager.js';

const PAGE_ENTRIES = 10;

/** @type {(target: Target) => Part} */
export function groupsPart({ place, refresh }) {
    const element = h('div', { class: 'stack' });
    const pager = new Pager('Pages of pending entries', refresh);
    /** @type {Named | undefined} */
    let opened;

    /** @param {Group} group */
    const isOpened = (group) => opened?.name === group.name && opened?.name_base64 === group.name_base64;
    /** @param {Group} group */
    function toggle(group) {
        opened = isOpened(group) ? undefined : group;
        pager.reset();
        return refresh();
    }
    /** @param {Group} group */
    function groupRow(group) {
        const aria = { 'aria-label': `Pending entries of ${label(group)}`, 'aria-expanded': `${isOpened(group)}` };
        const cells = [
            h('code', {}, label(group)),
            group.consumers.toLocaleString('en'),
            group.lag?.toLocaleString('en') ?? 'unknown',
            h('code', {}, group.last_delivered_id),
            button(group.pending.toLocaleString('en'), () => toggle(group), aria),
        ];
        return { key: group.name ?? `base64 ${group.name_base64}`, cells };
    }
    /** @param {Group} group */
    async function pending(group) {
        const request = { ...place, ...asMember('group', nameAsValue(group)), after: pager.after, limit: PAGE_ENTRIES };
        /** @type {{ items: PendingEntry[], next: string | null }} */
        const { items, next } = await send('POST', '/redis/pending', request);
        const rows = items.map(({ id, consumer, idle_ms, deliveries }) => ({
            key: id,
            cells: [h('code', {}, id), h('code', {}, label(consumer)), duration(idle_ms), `${deliveries}`],
        }));
        return section(`Pending entries of ${label(group)}`,
            rows.length > 0 ? table(['Id', 'Consumer', 'Idle', 'Deliveries'], rows) : hint('No entry is pending.'),
            pager.controls(next));
    }
    /** @type {Part['load']} */
    async function load({ description }) {
        if (description.type !== 'stream') return update(element);
        /** @type {{ items: Group[] }} */
        const { items } = await send('POST', '/redis/groups', place);
        const group = items.find(isOpened);
        const details = group && await pending(group);
        const headings = ['Group', 'Consumers', 'Lag', 'Last delivered', 'Pending'];
        const groups = items.length > 0 ? table(headings, items.map(groupRow)) : hint('There are none.');
        update(element, section('Consumer groups', groups), details, h('h3', {}, 'Entries'));
    }
    return { element, load };
}

/** @param {Named} named */
function label(named) {
    return shortened(nameText(named), 60);
}

/** @type {(title: string, ...content: (HTMLElement | false)[]) => HTMLElement} */
function section(title, ...content) {
    return h('section', { class: 'part', 'aria-label': title }, h('h3', {}, title), content);
}
