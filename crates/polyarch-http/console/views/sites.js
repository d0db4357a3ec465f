// One row for each site, with the problems first.

/** @import { OpenView } from '../lib/session.js' */
/**
 * @typedef {object} Site
 * @property {number} server_id
 * @property {string} name
 * @property {string} state
 * @property {boolean} reachable
 * @property {number | null} last_contact_ms
 * @property {number | null} unsent
 * @property {number | null} free_bytes
 * @property {number | null} clock_offset_ms
 * @property {number | null} certificate_expiry_ms
 * @property {string | null} version
 * @property {string[]} alarms
 */
import { itemsIfPermitted, poll } from '../lib/api.js';
import { h, update } from '../lib/dom.js';
import { byteCount, compact, counted, duration, timeText, visible } from '../lib/format.js';
import { badge, card, empty, pageHeader, reportIn, restricted, table } from '../widgets/layout.js';

const POLL_MS = 10_000;
const DAY_MS = 86_400_000;
/** A smaller offset can be the delay of the report. */
const CLOCK_MS_MIN = 5000;
const REPORTED = ['Unsent', 'Free disk', 'Clock', 'Certificate', 'Version', 'Alarms'];
const COLUMNS = ['Site', 'Id', 'State', 'Last contact', ...REPORTED];
const UNKNOWN = '–';

/** @type {OpenView} */
export async function sitesView(_session, _params, signal) {
    /** @type {Site[] | null} */
    let sites = await itemsIfPermitted('/sites');
    const subtitle = 'Each member reports over its links. A site that is away has its last report.';
    if (!sites) return restricted(pageHeader('Sites', subtitle), 'operate');
    const errors = h('div');
    const content = h('div');
    const label = 'Filter by name, alarm or version';
    const filter = h('input', { type: 'search', 'aria-label': label, placeholder: 'Filter', oninput: render });
    function render() {
        const all = sites ?? [];
        const wanted = filter.value.trim().toLowerCase();
        const shown = all.filter((one) => [one.name, one.version, one.alarms].join().toLowerCase().includes(wanted));
        shown.sort((one, other) => severity(other) - severity(one));
        const away = all.filter((site) => !site.reachable && site.state !== 'removed').length;
        const alarmed = all.filter((site) => site.alarms.length > 0).length;
        const counts = [
            badge(`${away} away`, away ? 'bad' : 'good'),
            badge(`${alarmed} with alarms`, alarmed ? 'warn' : 'good'),
        ];
        const rows = shown.length > 0 ? table(COLUMNS, shown.map(row)) : empty('No site matches');
        update(content, card(counted(all.length, 'site'), counts, rows));
    }
    async function load() {
        sites = await itemsIfPermitted('/sites');
        render();
    }
    poll(signal, POLL_MS, load, reportIn(errors));
    render();
    return { element: h('div', { class: 'stack' }, errors, pageHeader('Sites', subtitle, filter), content) };
}

/** @param {Site} site */
function severity(site) {
    if (site.state === 'removed') return site.alarms.length > 0 ? 1 : -1;
    return site.reachable ? Number(site.alarms.length > 0 || site.unsent === null || site.state !== 'active') : 2;
}

/** @param {Site} site */
function row(site) {
    const cells = [
        h('strong', {}, visible(site.name)),
        String(site.server_id),
        site.state === 'active' ? site.state : badge(site.state, 'warn'),
        site.state === 'removed' ? UNKNOWN : contact(site),
        site.unsent === null ? UNKNOWN : compact(site.unsent),
        site.free_bytes === null ? UNKNOWN : byteCount(site.free_bytes),
        site.clock_offset_ms === null ? UNKNOWN : clock(site.clock_offset_ms),
        site.certificate_expiry_ms === null ? UNKNOWN : certificate(site.certificate_expiry_ms),
        visible(site.version ?? UNKNOWN),
        h('div', { class: 'row' }, site.alarms.map((name) => badge(visible(name), 'warn'))),
    ];
    return { key: String(site.server_id), cells };
}

/** @param {Site} site */
function contact({ reachable, unsent, last_contact_ms }) {
    if (reachable) return unsent === null ? badge('no report', 'warn') : 'now';
    return badge(last_contact_ms === null ? 'away' : `away since ${timeText(last_contact_ms)}`, 'bad');
}

/** @param {number} offsetMs */
function clock(offsetMs) {
    if (Math.abs(offsetMs) < CLOCK_MS_MIN) return 'ok';
    return badge(`${duration(Math.abs(offsetMs))} ${offsetMs > 0 ? 'ahead' : 'behind'}`, 'warn');
}

/** @param {number} expiryMs */
function certificate(expiryMs) {
    const days = Math.ceil((expiryMs - Date.now()) / DAY_MS);
    return days > 0 ? `${counted(days, 'day')} left` : badge('expired', 'bad');
}
