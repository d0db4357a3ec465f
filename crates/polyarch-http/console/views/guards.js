// The history setting and the guards of a keyspace. Only a schema file or a command changes them.

/** @import { Controls, Guard } from '../types.js' */
/** @import { OpenView } from '../lib/session.js' */
import { get, poll, withQuery } from '../lib/api.js';
import { h, update } from '../lib/dom.js';
import { counted, duration, visible } from '../lib/format.js';
import { card, hint, pageHeader, reportIn, table } from '../widgets/layout.js';

const POLL_MS = 5000;
const DAY_MS = 86_400_000;

/** @type {OpenView} */
export async function guardsView(_session, params, signal) {
    const keyspace = params.get('keyspace') ?? '';
    const errors = h('div');
    const cards = h('div', { class: 'stack' });
    async function load() {
        /** @type {Controls} */
        const controls = await get(`/keyspaces/${encodeURIComponent(keyspace)}/controls`);
        update(cards, card('History', null, h('p', {}, historyText(controls))), guardsCard(controls.guards));
    }
    await load();
    poll(signal, POLL_MS, load, reportIn(errors));
    const header = pageHeader(`History and guards of ${visible(keyspace)}`,
        h('a', { href: withQuery('#/data', { keyspace }) }, '← Keys'));
    const advice = hint('To change these, edit the schema file and run ', h('code', {}, 'polyarch schema apply'), '.');
    return { element: h('div', { class: 'stack' }, header, errors, cards, advice) };
}

/** @param {Controls} controls */
function historyText({ history, history_of }) {
    /** @param {string} keyspace */
    const link = (keyspace) => h('a', { href: withQuery('#/data', { keyspace }) }, visible(keyspace));
    if (history_of) return ['This keyspace is the history of ', link(history_of), '.'];
    if (!history) return 'Changes are not recorded.';
    return ['Changes are recorded in ', link(history.into), `, and kept ${retentionText(history.keep_ms)}.`];
}

/** @param {number | null} ms */
function retentionText(ms) {
    if (!ms) return 'until an administrator deletes them';
    return `for ${ms % DAY_MS === 0 ? counted(ms / DAY_MS, 'day') : duration(ms)}`;
}

/** @param {Guard[]} guards */
function guardsCard(guards) {
    const rows = guards.map(({ name, when, protect, becomes, except, allow, on, each }) => ({
        key: name,
        cells: [
            [h('strong', {}, visible(name)), ...labelled('each', each ? [each] : []), ...labelled('on', on)],
            lines(when, 'Always'),
            [lines(protect, each ? 'The element' : 'The document'), ...labelled('allow', allow)].flat(),
            lines(becomes, 'Anything'),
            lines(except, 'No group'),
        ],
    }));
    return card('Guards', null,
        hint('A guard rejects a change of a protected path if “When” holds before it and “Becomes” after it. ',
            'The paths in “When” are protected too. Administrators are exempt.'),
        rows.length > 0 ? table(['Name', 'When', 'Protect', 'Becomes', 'Except'], rows) : hint('None'));
}

/** @type {(texts: string[], none: string) => HTMLElement | HTMLElement[]} */
function lines(texts, none) {
    return texts.length > 0 ? texts.map((text) => h('p', {}, h('code', {}, visible(text)))) : hint(none);
}

/** @type {(label: string, texts: string[]) => HTMLElement[]} */
function labelled(label, texts) {
    return texts.map((text) => h('p', {}, `${label} `, h('code', {}, visible(text))));
}
