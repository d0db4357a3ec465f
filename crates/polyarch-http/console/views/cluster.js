// Members, links, rates and alarms, as the node that served the page sees them.

/** @import { Alarm, LogEvent, Peer, Status } from '../types.js' */
/** @import { OpenView, Session } from '../lib/session.js' */
/** @import { Tone } from '../widgets/layout.js' */
import { itemsIfPermitted, placement, poll, send } from '../lib/api.js';
import { h, update } from '../lib/dom.js';
import { counted, duration, timeText, visible } from '../lib/format.js';
import { loadSamples } from '../lib/load.js';
import { CHARTS, chartCard } from '../widgets/chart.js';
import { button, dialog, input, labelled, select, toast } from '../widgets/controls.js';
import { badge, card, empty, hint, message, notice, pageHeader, reportIn, table } from '../widgets/layout.js';
import {
    LISTED_MEMBERS_MAX, peerGroups, replicationState, topologyDiagram, topologySummary,
} from '../widgets/topology.js';

const POLL_MS = 2000;
const CHART_HEIGHT = 124;
/** In a large cluster, the members that are listed for each state. */
const GROUP_ROWS_MAX = 5;
const TOPOLOGIES = [
    ['mesh', 'Mesh: every member links to all others'],
    ['ring', 'Ring: two links per member'],
    ['star', 'Star: a hub relays all writes'],
    ['custom', 'Custom: the links that you list'],
];

/** @type {OpenView} */
export async function clusterView(session, _params, signal) {
    const [errors, summary, topology, details] = Array.from({ length: 4 }, () => h('div', { class: 'stack' }));
    let logs = await loadLogs();
    let samples = await loadSamples(null);
    const shown = samples ? [CHARTS.writes, CHARTS.conflicts] : [];
    const charts = shown.map((chart) => chartCard(chart, CHART_HEIGHT, signal));
    let showsAll = false;
    function toggleAll() {
        showsAll = !showsAll;
        render();
    }
    function render() {
        const { server_id, version, writes_refused } = session.status;
        update(summary,
            pageHeader('Cluster', `As seen by ${session.nameOf(server_id)} · Polyarch ${version}`,
                !placement() && h('a', { class: 'button', href: '#/cluster/sites' }, 'Sites')),
            h('div', {}, writes_refused && notice('bad', `This node rejects writes: ${visible(writes_refused)}`)),
            h('div', { class: 'tiles' }, membersTile(session), lagTile(session), raftTile(session),
                alarmsTile(logs.alarms)));
        update(topology, topologyCard(session));
        update(details,
            membersCard(session, showsAll, toggleAll),
            h('div', { class: 'columns' }, logs.alarms && alarmsCard(logs.alarms),
                logs.events && eventsCard(logs.events)));
    }
    function draw() {
        for (const chart of charts) chart.draw(samples ?? []);
    }
    async function load() {
        logs = await loadLogs();
        samples &&= await loadSamples(samples);
        draw();
    }
    session.addEventListener('change', render, { signal });
    poll(signal, POLL_MS, load, reportIn(errors));
    render();
    draw();
    const rates = h('div', { class: 'stack' }, charts.map((chart) => chart.element));
    const middle = samples ? h('div', { class: 'columns' }, topology, rates) : topology;
    return { element: h('div', { class: 'stack' }, errors, summary, middle, details) };
}

/** @returns {Promise<{ alarms: Alarm[] | null, events: LogEvent[] | null }>} */
async function loadLogs() {
    return { alarms: await itemsIfPermitted('/alarms'), events: await itemsIfPermitted('/events?limit=8') };
}

/** @type {(title: string, tone: Tone, value: string, detail: string) => HTMLElement} */
function tile(title, tone, value, detail) {
    return h('div', { class: `card tile ${tone}`, role: 'group', 'aria-label': title },
        h('span', {}, title), h('strong', {}, value), hint(detail));
}

/** @param {Session} session */
function membersTile({ peers, status }) {
    const reachable = peers.filter((peer) => peer.reachable).length;
    const up = status.links.filter((link) => link.up).length;
    const linkTone = up < status.links.length ? 'warn' : 'good';
    return tile('Reachable members', reachable < peers.length ? 'bad' : linkTone,
        `${reachable + 1} of ${peers.length + 1}`, `${up} of ${counted(status.links.length, 'link')} up`);
}

/** @param {Session} session */
function lagTile({ peers, status }) {
    const title = 'Replication';
    const missing = status.feeds.reduce((sum, feed) => sum + feed.behind, 0);
    const lagMs = Math.max(0, ...status.feeds.map((feed) => feed.behind_ms));
    if (peers.some((peer) => peer.equal === false)) return tile(title, 'bad', 'Diverged', 'Digests differ; see alarms');
    if (missing > 0) return tile(title, 'warn', `${duration(lagMs)} lag`, `${counted(missing, 'write')} to apply`);
    if (peers.some((peer) => !peer.reachable)) return tile(title, 'warn', 'Partial', 'Resumes when members return');
    return tile(title, 'good', 'Caught up', 'All known writes are applied');
}

/** @param {Session} session */
function raftTile(session) {
    const title = 'Raft leader';
    if (!session.status.raft) return tile(title, 'plain', 'Hidden', 'Requires the role operate');
    const { leader, has_leader, term, voters } = session.status.raft;
    if (voters.length === 0) return tile(title, 'plain', 'Not used', 'The cluster has no voters');
    if (!has_leader || leader === null) return tile(title, 'bad', 'None', 'Certified writes are unavailable');
    return tile(title, 'good', session.nameOf(leader), `Term ${term} · ${counted(voters.length, 'voter')}`);
}

/** @param {Alarm[] | null} alarms */
function alarmsTile(alarms) {
    if (!alarms) return tile('Alarms', 'plain', 'Hidden', 'Requires the role operate');
    if (alarms.length === 0) return tile('Alarms', 'good', 'None', 'On this node');
    return tile('Alarms', 'bad', String(alarms.length), [...new Set(alarms.map((alarm) => alarm.name))].join(', '));
}

/** @param {Session} session */
function topologyCard(session) {
    const change = session.mayOperate && button('Change topology', () => changeTopology(session));
    const content = isLarge(session) ? topologySummary(session) : topologyDiagram(session);
    return card('Topology', [badge(session.status.topology.split(':')[0]), change], content);
}

/** @param {Session} session */
function changeTopology(session) {
    const [current, argument] = session.status.topology.split(':');
    const kind = select(TOPOLOGIES, current, { onchange: reveal });
    const hubs = input({ placeholder: '1,2', value: current === 'star' && argument });
    const edges = input({ placeholder: '1-2,2-3', value: current === 'custom' && argument });
    const hubsField = labelled('Server ids of the hubs, in order of preference (optional)', hubs);
    const edgesField = labelled('Links, as pairs of server ids', edges);
    function reveal() {
        hubsField.hidden = kind.value !== 'star';
        edgesField.hidden = kind.value !== 'custom';
        edges.required = !edgesField.hidden;
    }
    async function apply() {
        const list = { star: hubs, custom: edges }[kind.value]?.value.trim().replace(/\s*([,-])\s*/g, '$1');
        await send('PUT', '/topology', { topology: list ? `${kind.value}:${list}` : kind.value });
        toast(`The topology is now ${kind.value}. Unneeded links close shortly.`);
    }
    reveal();
    dialog('Change topology', 'Apply', apply, labelled('Topology', kind), hubsField, edgesField,
        hint('The change applies to the whole cluster. No write is rejected or lost.'));
}

/** @param {Session} session */
function isLarge({ peers }) {
    return peers.length + 1 > LISTED_MEMBERS_MAX;
}

/** @type {(session: Session, showsAll: boolean, toggleAll: () => void) => HTMLElement} */
function membersCard(session, showsAll, toggleAll) {
    const all = [session.status, ...session.peers].sort((a, b) => a.server_id - b.server_id);
    const members = isLarge(session) && !showsAll
        ? [session.status, ...peerGroups(session).flatMap((group) => group.peers.slice(0, GROUP_ROWS_MAX))]
        : all;
    const toggle = isLarge(session) && button(showsAll ? 'Show fewer' : `Show all ${all.length}`, toggleAll);
    const rows = members.map((member) => ({ key: String(member.server_id), cells: memberCells(session, member) }));
    const advice = !session.mayOperate && hint('Log in with the role operate or admin to change links and topology.');
    return card('Members', [advice, toggle],
        table(['Member', 'Address', 'Status', 'Data', 'Link from this node'], rows));
}

/**
 * @param {Session} session
 * @param {Status | Peer} member
 */
function memberCells(session, member) {
    const id = member.server_id;
    const name = [h('span', { class: 'muted' }, `${id} · `), h('strong', {}, session.nameOf(id))];
    const status = [member.status ?? 'starting', session.status.raft?.voters.includes(id) && ', voter'];
    if (!('linked' in member)) return [name, null, status, badge('this node', 'info'), null];
    const address = h('code', {}, visible(member.addresses.join(', ')));
    return [name, address, status, badge(...replicationState(member)), linkControl(session, member)];
}

/** @type {(session: Session, peer: Peer) => HTMLElement} */
function linkControl(session, { server_id, cut, linked }) {
    const name = session.nameOf(server_id);
    async function toggle() {
        await send('POST', `/links/${server_id}/${cut ? 'heal' : 'cut'}`);
        toast(`The link to ${name} is ${cut ? 'healed at this end' : 'cut'}.`);
    }
    const confirm = () => dialog(`Cut the link to ${name}?`, 'Cut link', toggle, h('p', {},
        'The link stays down until you heal it or this node restarts. Writes take another path if there is one.'));
    const verb = cut ? 'Heal' : 'Cut';
    const state = linked ? badge('up', 'good') : badge('not linked');
    return h('div', { class: 'row spread' },
        cut ? badge('cut', 'bad') : state,
        session.mayOperate && button(verb, cut ? toggle : confirm, { 'aria-label': `${verb} the link to ${name}` }));
}

/** @param {Alarm[]} alarms */
function alarmsCard(alarms) {
    const items = alarms.map(({ name, since_ms, holds, text }) => h('li', { class: 'stack' },
        h('div', { class: 'row' }, badge(name, holds ? 'bad' : 'warn'), since_ms !== null && hint(timeText(since_ms))),
        message(text),
        hint('Details: ', h('code', {}, `polyarch alarms --explain ${name}`))));
    const none = empty('No alarms', 'Problems that need an operator appear here.');
    return card('Alarms', null, items.length > 0 ? h('ul', { class: 'list' }, items) : none);
}

/** @param {LogEvent[]} events */
function eventsCard(events) {
    const items = events.map(({ time_ms, text }) => h('li', { class: 'event' },
        hint(timeText(time_ms)), message(text)));
    const none = empty('No events', 'Changes of links and members appear here.');
    return card('Recent events', null, items.length > 0 ? h('ul', { class: 'list' }, items.reverse()) : none);
}
