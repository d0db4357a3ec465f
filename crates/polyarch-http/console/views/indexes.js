// The indexes of a keyspace of documents, and their state on this node.

/** @import { Index } from '../types.js' */
/** @import { OpenView } from '../lib/session.js' */
/** @import { Tone } from '../widgets/layout.js' */
import { get, poll, send, withQuery } from '../lib/api.js';
import { h, update } from '../lib/dom.js';
import { byteCount, visible } from '../lib/format.js';
import { button, dialog, input, labelled, toast } from '../widgets/controls.js';
import { badge, card, empty, hint, notice, pageHeader, reportIn, table } from '../widgets/layout.js';

const POLL_MS = 2000;
const PATHS_MAX = 4;
/** @type {Record<string, Tone | undefined>} */
const TONES = { building: 'info', ready: 'good', dropped: 'bad' };

/** @type {OpenView} */
export async function indexesView(session, params, signal) {
    const keyspace = params.get('keyspace') ?? '';
    const route = `/keyspaces/${encodeURIComponent(keyspace)}/indexes`;
    const errors = h('div');
    const content = h('div', { class: 'stack' });

    async function load() {
        const { items } = /** @type {{ items: Index[] }} */ (await get(route));
        const dropped = 'A dropped index does not fit into the memory limit of this node, so its queries scan.';
        update(content,
            items.some(({ state }) => state === 'dropped') && notice('warn', dropped),
            items.length > 0
                ? table(['Paths', 'State', 'Entries', 'Memory', ''], items.map(row))
                : empty('No indexes', 'A filter or a sort reads all documents of its folder.'));
    }
    /** @param {Index} index */
    function row({ paths, state, entries, bytes }) {
        const name = visible(paths.join(' '));
        const removal = session.isAdmin && button('Remove', () => remove(paths), { 'aria-label': `Remove ${name}` });
        const sizes = [entries?.toLocaleString('en'), bytes !== null && byteCount(bytes)];
        const actions = removal && h('div', { class: 'row actions' }, removal);
        const cells = [h('code', {}, name), badge(state, TONES[state]), ...sizes, actions];
        return { key: JSON.stringify(paths), cells };
    }
    function add() {
        const first = input({ required: true, placeholder: '/customer' });
        const fields = [first, ...Array.from({ length: PATHS_MAX - 1 }, () => input({ placeholder: 'Optional' }))];
        const paths = () => fields.map((field) => field.value.trim()).filter((path) => path !== '');
        dialog('Add an index', 'Add', () => change(route, paths(), 'The index is added.'),
            fields.map((field, index) => labelled(`Path ${index + 1}`, field)),
            hint('JSON Pointers, of which one can contain *. ',
                'Begin with the paths that a filter compares with =, and end with that of its range or sort.'));
    }
    /** @param {string[]} paths */
    function remove(paths) {
        dialog('Remove this index?', 'Remove', () => change(`${route}/remove`, paths, 'The index is removed.'),
            h('p', {}, 'All nodes remove ', h('code', {}, visible(paths.join(' '))),
                '. Queries that use it become slower, and a sort of many documents can fail.'));
    }
    /** @type {(route: string, paths: string[], outcome: string) => Promise<void>} */
    async function change(route, paths, outcome) {
        await send('POST', route, { paths });
        await refresh();
        toast(outcome);
    }
    await load();
    const refresh = poll(signal, POLL_MS, load, reportIn(errors));
    const header = pageHeader(`Indexes of ${visible(keyspace)}`,
        h('a', { href: withQuery('#/data', { keyspace }) }, '← Keys'));
    const indexes = card('Indexes', session.isAdmin && button('Add an index', add),
        hint('An index makes filters and sorts faster, and never changes their results. ',
            'Each node builds its own in memory; the states and sizes are those of this node.'),
        content);
    return { element: h('div', { class: 'stack' }, header, errors, indexes) };
}
