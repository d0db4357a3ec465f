// The review queue and the conflict ledger.

/** @import { Conflict } from '../types.js' */
/** @import { OpenView, Session } from '../lib/session.js' */
import { get, listKeyspaces, poll, withQuery } from '../lib/api.js';
import { h, show, update } from '../lib/dom.js';
import { fieldText, isKnown, keyText, shortened, timeText, valueText, visible } from '../lib/format.js';
import { Authors } from '../lib/history.js';
import { button, input, select } from '../widgets/controls.js';
import { badge, empty, failure, hint, loading, pageHeader, table } from '../widgets/layout.js';
import { isOfRemnant, stateBadge } from '../widgets/values.js';

/** A listing scans each keyspace that has required fields. */
const POLL_MS = 60_000;
const LISTED_MAX = 200;
const PREVIEWS_MAX = 3;
const QUEUE = 'open,claimed';
const TABS = [
    [QUEUE, 'Review queue'],
    ['merged', 'Merged'],
    ['settled', 'Settled'],
    ['open,claimed,merged,settled', 'All'],
];

/** @type {OpenView} */
export async function conflictsView(session, params, signal) {
    const names = (await listKeyspaces()).map(({ name }) => [name, visible(name)]);
    const keyspace = select([['', 'All keyspaces'], ...names], '', { 'aria-label': 'Keyspace', onchange: filter });
    const key = input({ type: 'search', placeholder: 'Exact key', 'aria-label': 'Key', onchange: filter });
    const tabs = h('nav', { class: 'tabs', 'aria-label': 'Conflict states' });
    const results = h('div');
    let state = QUEUE;
    let listing = new AbortController();
    signal.addEventListener('abort', () => listing.abort());

    const query = () => ({ state, keyspace: keyspace.value || null, key: (keyspace.value && key.value) || null });
    function list() {
        listing.abort();
        listing = new AbortController();
        show(results, conflictList(session, query(), listing.signal));
    }
    function filter() {
        location.assign(withQuery('#/conflicts', query()));
    }
    /** @param {URLSearchParams} params */
    function navigate(params) {
        state = params.get('state') ?? QUEUE;
        keyspace.value = params.get('keyspace') ?? '';
        key.value = params.get('key') ?? '';
        key.hidden = !keyspace.value;
        update(tabs, TABS.map(([value, label]) => {
            const href = withQuery('#/conflicts', { ...query(), state: value });
            return h('a', { href, 'aria-current': value === state && 'true' }, label);
        }));
        list();
        return true;
    }
    if (!signal.aborted) navigate(params);
    const element = h('div', { class: 'stack' },
        pageHeader('Conflicts', 'Concurrent writes of different values, and remnants, newest first',
            button('Refresh', list)),
        h('div', { class: 'row spread' }, tabs, h('div', { class: 'row' }, keyspace, key)),
        results);
    return { element, navigate };
}

/**
 * @param {Session} session
 * @param {{ state: string, keyspace: string | null }} query
 * @param {AbortSignal} signal
 */
function conflictList(session, query, signal) {
    const [errors, content] = [h('div'), h('div', { class: 'card' }, loading())];
    const authors = new Authors(signal);
    async function load() {
        /** @type {{ items: Conflict[], has_more: boolean }} */
        const { items, has_more } = await get('/conflicts', { ...query, limit: String(LISTED_MAX) });
        render(items, has_more);
        // Each author takes a request, so the list is shown first.
        for (const conflict of items) await authors.annotate(conflict, conflict.values.slice(0, PREVIEWS_MAX));
        render(items, has_more);
    }
    /** @type {(items: Conflict[], hasMore: boolean) => void} */
    function render(items, hasMore) {
        const rows = items.map((conflict) => row(session, conflict));
        const none = query.state === QUEUE && !query.keyspace
            ? empty('Nothing to review', 'Conflicts that need a decision appear here. Select “All” for the others.')
            : empty('No matching conflicts', 'Select another state or keyspace.');
        update(content,
            rows.length > 0 ? table(['Key', 'State', 'Values', 'Latest write'], rows) : none,
            hasMore && hint('There are more conflicts. Filter by keyspace and key, or run ',
                h('code', {}, 'polyarch conflicts list --all'), '.'));
    }
    const refresh = poll(signal, POLL_MS, load, (error) => {
        content.hidden = error !== null;
        update(errors, content.hidden && failure(error, refresh));
    });
    return [errors, content];
}

/**
 * @param {Session} session
 * @param {Conflict} conflict
 */
function row(session, conflict) {
    const { id, keyspace, field, values, claims, settled_by, rule, state } = conflict;
    const name = shortened(`${visible(keyspace)}/${keyText(conflict)}`, 120);
    const actor = state === 'merged' ? rule : settled_by?.reviewer ?? claims.map((claim) => claim.by).join(', ');
    const previews = values.slice(0, PREVIEWS_MAX).map((value) => h('p', {},
        h('code', {}, isKnown(value) ? shortened(valueText(value), 60) : value.gtid),
        h('span', { class: 'hint' }, ' · ', value.by && `${visible(value.by)} on `, session.nameOf(value.server_id))));
    const latestMs = Math.max(...[...values, settled_by].map((write) => parseInt(write?.hlc ?? '0', 10)));
    return {
        key: `${id} ${field} ${settled_by?.gtid}`,
        cells: [
            [h('a', { href: withQuery('#/conflicts/review', { id }) }, name), field && hint(fieldText(field))],
            [
                h('div', { class: 'row' }, stateBadge(conflict), isOfRemnant(conflict) && badge('remnant')),
                actor && hint(`by ${visible(actor)}`),
            ],
            [...previews, values.length > PREVIEWS_MAX && hint(`and ${values.length - PREVIEWS_MAX} more`)],
            latestMs > 0 && timeText(latestMs),
        ],
    };
}
