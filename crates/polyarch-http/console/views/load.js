// The node's load of the last hour.

/** @import { OpenView } from '../lib/session.js' */
import { poll } from '../lib/api.js';
import { h, update } from '../lib/dom.js';
import { SAMPLE_MS, loadSamples } from '../lib/load.js';
import { CHARTS, chartCard } from '../widgets/chart.js';
import { notice, pageHeader, reportIn, restricted } from '../widgets/layout.js';

const CHART_HEIGHT = 170;

/** @type {OpenView} */
export async function loadView(session, _params, signal) {
    const header = pageHeader('Load', `The last hour on ${session.nameOf(session.status.server_id)}`);
    let samples = await loadSamples(null);
    if (!samples) return restricted(header, 'operate');
    const { reads, writes, latency, lag, memory, disk } = CHARTS;
    const charts = [reads, writes, latency, lag, memory, disk].map((chart) => chartCard(chart, CHART_HEIGHT, signal));
    const errors = h('div');
    const waiting = h('div');
    function draw() {
        update(waiting, samples?.length === 0 && notice('info', 'The node has just started, and has no samples yet.'));
        for (const chart of charts) chart.draw(samples ?? []);
    }
    async function load() {
        samples = await loadSamples(samples);
        draw();
    }
    draw();
    poll(signal, SAMPLE_MS, load, reportIn(errors));
    const grid = h('div', { class: 'columns' }, charts.map((chart) => chart.element));
    return { element: h('div', { class: 'stack' }, header, errors, waiting, grid) };
}
