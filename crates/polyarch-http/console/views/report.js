// A report of a keyspace, as a chart and a table. Its settings are in the URL.

/** @import { OpenView } from '../lib/session.js' */
/** @typedef {{ by: string[], sum: string[], avg: string[], min: string[], max: string[] }} Paths */
/** @typedef {{ group: string[], values: (string | null)[] }} Row The JSON texts, and the count and the measures. */
import { sendText, withQuery } from '../lib/api.js';
import { h, show, update } from '../lib/dom.js';
import { counted, shortened, visible } from '../lib/format.js';
import { parts } from '../lib/json.js';
import { barChart, groupName } from '../widgets/bars.js';
import { form, input, labelled, submit } from '../widgets/controls.js';
import { card, empty, failure, hint, loading, notice, pageHeader, table } from '../widgets/layout.js';
import { queryBody } from './data/query.js';

const LISTED_MAX = 1000;
const MEASURES = /** @type {const} */ (['sum', 'avg', 'min', 'max']);
const FIELDS = [
    ['where', 'Conditions', '/stage=paid'],
    ['by', 'Group by', '/paid:day, /shop'],
    ['zone', 'Time zone', 'UTC'],
    ['top', 'Largest groups', 'All'],
    ['sum', 'Sum of', '/total, /items/*/qty'],
    ['avg', 'Average of', ''],
    ['min', 'Minimum of', ''],
    ['max', 'Maximum of', ''],
];

/** @type {OpenView} */
export async function reportView(_session, params, signal) {
    const keyspace = params.get('keyspace') ?? '';
    if (!params.has('zone')) params.set('zone', Intl.DateTimeFormat().resolvedOptions().timeZone);
    const inputs = FIELDS.map(([name, , placeholder]) => input({
        name, placeholder, value: params.get(name) ?? '', ...(name === 'top' && { type: 'number', min: 1 }),
    }));
    const result = h('div', { class: 'stack' });
    let running = new AbortController();

    function run() {
        running.abort();
        running = new AbortController();
        const own = AbortSignal.any([signal, running.signal]);
        const settings = Object.fromEntries(inputs.map(({ name, value }) => [name, value.trim()]));
        history.replaceState(null, '', withQuery('#/data/report', { keyspace, ...settings }));
        showReport(result, keyspace, settings, own).catch((error) => own.aborted || show(result, failure(error, run)));
    }
    if (params.has('by') && !signal.aborted) run();
    const fields = h('div', { class: 'report-fields' }, inputs.map((one, at) => labelled(FIELDS[at][1], one)));
    const advice = hint('Separate paths with commas. For periods, append :hour, :day, :week, :month or :year.');
    const back = h('a', { class: 'button', href: withQuery('#/data', { keyspace }) }, 'Documents');
    const element = h('div', { class: 'stack' },
        pageHeader(`Report of ${visible(keyspace)}`, 'Counts, sums and averages for groups of documents', back),
        card('Settings', null, form(run, fields, h('div', { class: 'row' }, submit('Run'), advice))), result);
    return { element };
}

/**
 * @param {HTMLElement} parent
 * @param {string} keyspace
 * @param {Record<string, string>} settings
 * @param {AbortSignal} signal
 */
async function showReport(parent, keyspace, settings, signal) {
    const lists = ['by', ...MEASURES].map((name) => [name, settings[name].split(/\s*,\s*(?=\/)/).filter(Boolean)]);
    /** @type {Paths} */
    const paths = Object.fromEntries(lists);
    const request = { ...paths, zone: settings.zone || null, top: Number(settings.top) || null, strings: true };
    const route = `/keyspaces/${encodeURIComponent(keyspace)}/report`;
    /** @type {Map<string, HTMLElement>} */
    const warnings = new Map();
    let examined = 0;
    /** @type {string | undefined} */
    let after;
    show(parent, loading());
    for (;;) {
        const text = await sendText('POST', route, queryBody(settings.where, '', { ...request, after }), { signal });
        const page = JSON.parse(text);
        for (const { code, path, message } of page.warnings ?? []) warnings.set(code + path, notice('warn', message));
        if (page.rows) return show(parent, [...warnings.values()], cards(paths, rowsIn(text), !request.top, signal));
        after = page.next;
        examined += page.examined;
        update(parent, hint(`${counted(examined, 'document')} read…`));
    }
}

/**
 * The groups stay texts, because `JSON.parse` would round long ids.
 * @type {(page: string) => Row[]}
 */
function rowsIn(page) {
    /** @type {(object: string, name: string) => string[]} */
    const elements = (object, name) => [...parts(parts(object).get(name) ?? '[]').values()];
    return elements(page, 'rows').map((text) => {
        const row = JSON.parse(text);
        return { group: elements(text, 'group'), values: [`${row.count}`, ...MEASURES.flatMap((name) => row[name])] };
    });
}

/** @type {(paths: Paths, rows: Row[], isInOrder: boolean, signal: AbortSignal) => HTMLElement[]} */
function cards(paths, rows, isInOrder, signal) {
    if (rows.length === 0) return [card('Groups', null, empty('No matching documents', 'Try fewer conditions.'))];
    const names = ['count', ...MEASURES.flatMap((name) => paths[name].map((path) => `${name}(${visible(path)})`))];
    const listed = rows.slice(0, LISTED_MAX).map(({ group, values }, at) => ({
        key: `${at}`,
        cells: [...group.map((text) => shortened(groupName(text), 200)), ...values.map((value) => value ?? '–')],
    }));
    const extent = (listed.length < rows.length ? `The first ${LISTED_MAX} of ` : '') + counted(rows.length, 'group');
    const list = card('Groups', hint(extent), table([...paths.by.map(visible), ...names], listed));
    if (paths.by.length === 0) return [list];
    const period = isInOrder ? paths.by[0].match(/:(hour|day|week|month|year)$/)?.[1] : undefined;
    return [barChart(names, rows, period, signal), list];
}
