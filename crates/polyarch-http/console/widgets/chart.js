// Charts of the node's load, drawn by uPlot.

/** @import { Sample } from '../types.js' */
/** @import { Tone } from './layout.js' */
/** @typedef {{ label: string, tone: Tone, field: Exclude<keyof Sample, 'time_ms'> }} Line */
/**
 * @typedef {object} Chart
 * @property {string} title
 * @property {Line[]} lines
 * @property {(value: number) => string} format
 * @property {number} top The scale reaches at least this value.
 * @property {number[]} [steps] The possible distances between grid lines.
 * @property {number} [threshold] Makes the scale logarithmic, so that this value is visible at any level.
 */
import { h, update } from '../lib/dom.js';
import { byteCount, compact, latency, timeText } from '../lib/format.js';
import { SAMPLE_MS } from '../lib/load.js';
import uPlot from '../vendor/uplot/uPlot.esm.js';
import { badge, card, hint } from './layout.js';

const SPAN_SECONDS_MIN = 60;
/** The bottom of a logarithmic scale, which stands for 0. */
const FLOOR = 0.001;
const POWERS_OF_TWO = Array.from({ length: 50 }, (_, exponent) => 2 ** exponent);
export const AXIS = {
    stroke: () => colour('muted'),
    font: '11px Inter, system-ui, sans-serif',
    ticks: { show: false },
};

/** @satisfies {Record<string, Chart>} */
export const CHARTS = {
    reads: {
        title: 'Reads per second', format: compact, top: 10,
        lines: [{ label: 'local', tone: 'info', field: 'reads_per_second' }],
    },
    writes: {
        title: 'Writes per second', format: compact, top: 10,
        lines: [
            { label: 'local', tone: 'info', field: 'writes_per_second' },
            { label: 'from peers', tone: 'good', field: 'replicated_per_second' },
        ],
    },
    latency: {
        title: 'Latency, 99th percentile', format: latency, top: 1,
        lines: [
            { label: 'reads', tone: 'info', field: 'read_p99_ms' },
            { label: 'writes', tone: 'warn', field: 'write_p99_ms' },
        ],
    },
    lag: {
        title: 'Replication lag', format: latency, top: 100,
        lines: [{ label: 'behind', tone: 'info', field: 'lag_ms' }],
    },
    memory: {
        title: 'Memory', format: byteCount, top: 2 ** 20, steps: POWERS_OF_TWO,
        lines: [{ label: 'used', tone: 'info', field: 'memory_bytes' }],
    },
    disk: {
        title: 'Disk', format: byteCount, top: 2 ** 20, steps: POWERS_OF_TWO,
        lines: [{ label: 'used', tone: 'info', field: 'disk_bytes' }],
    },
    conflicts: {
        title: 'Conflict rate', format: (percent) => `${compact(percent)} %`, top: 100, threshold: 0.1,
        lines: [{ label: 'in the last minute', tone: 'info', field: 'conflict_percent' }],
    },
};

/**
 * A card whose legend has the latest values, or those under the pointer.
 * @param {Chart} chart
 * @param {number} height
 * @param {AbortSignal} signal
 */
export function chartCard(chart, height, signal) {
    const { title, lines, format, threshold } = chart;
    const legend = h('div', { class: 'row' });
    const area = h('div', { class: 'chart', role: 'img' });
    /** @type {Partial<Sample>[]} */
    let points = [];
    const plot = new uPlot({ ...options(chart), width: 300, height, hooks: { setCursor: [showLegend] } }, [[]], area);

    /** @param {uPlot} plot */
    function showLegend({ cursor }) {
        const pointed = typeof cursor.idx === 'number' ? points.at(cursor.idx) : undefined;
        const sample = pointed ?? points.at(-1);
        update(legend, pointed && hint(timeText(pointed.time_ms ?? 0)), lines.map(({ label, tone, field }) => {
            const value = sample?.[field];
            if (typeof value !== 'number') return badge(`no ${label}`, tone);
            return badge(`${format(value)} ${label}`, value > (threshold ?? Infinity) ? 'warn' : tone);
        }));
    }
    /** @param {Sample[]} samples */
    function draw(samples) {
        points = samples.flatMap((sample, index) => {
            const isAfterGap = index > 0 && sample.time_ms - samples[index - 1].time_ms > 3 * SAMPLE_MS;
            return isAfterGap ? [{ time_ms: sample.time_ms - SAMPLE_MS }, sample] : [sample];
        });
        const floor = threshold ? FLOOR : 0;
        const columns = lines.map(({ field }) => points.map(({ [field]: value }) =>
            (typeof value === 'number' ? Math.max(value, floor) : null)));
        if (threshold) columns.push(points.map(() => threshold));
        plot.setData([points.map((point) => (point.time_ms ?? 0) / 1000), ...columns]);
        const peak = Math.max(0, ...samples.flatMap((sample) => lines.map(({ field }) => sample[field] ?? 0)));
        area.setAttribute('aria-label', `${title}: ${samples.length} samples, at most ${format(peak)}`);
        showLegend(plot);
    }
    keepFitted(plot, area, height, signal);
    return { element: card(title, legend, area), draw };
}

/**
 * Follows the width of its area and the colour scheme, until `signal` ends the plot.
 * @type {(plot: uPlot, area: HTMLElement, height: number, signal: AbortSignal) => void}
 */
export function keepFitted(plot, area, height, signal) {
    const resizes = new ResizeObserver(() => area.clientWidth > 0 && plot.setSize({ width: area.clientWidth, height }));
    resizes.observe(area);
    matchMedia('(prefers-color-scheme: dark)').addEventListener('change', () => plot.redraw(), { signal });
    signal.addEventListener('abort', () => {
        resizes.disconnect();
        plot.destroy();
    });
}

/** @type {(chart: Chart) => Omit<uPlot.Options, 'width' | 'height'>} */
function options({ lines, format, top, steps, threshold }) {
    /** @type {uPlot.Series[]} */
    const series = lines.map(({ tone }) => ({
        stroke: () => colour(tone),
        fill: () => `${colour(tone)}14`,
        width: 2,
        // A value between two gaps has no line.
        points: { show: false, size: 4, fill: () => colour(tone), filter: isolated },
    }));
    if (threshold) series.push({ stroke: () => colour('bad'), dash: [4, 4], points: { show: false } });
    return {
        series: [{}, ...series],
        legend: { show: false },
        cursor: { y: false, drag: { x: false }, points: { show: false } },
        padding: [8, 4, 0, 0],
        scales: {
            x: { range: (_, first, last) => [Math.min(first, last - SPAN_SECONDS_MIN), last] },
            y: threshold ? { distr: 3, range: [FLOOR, top] } : { range: (_, __, max) => [0, Math.max(top, 1.1 * max)] },
        },
        axes: [
            { ...AXIS, size: 22, space: 90, grid: { show: false }, values: times },
            {
                ...AXIS,
                size: 58,
                space: 30,
                grid: { stroke: () => colour('border'), width: 1 },
                ...(steps && { incrs: steps }),
                ...(threshold && { splits: () => [FLOOR, threshold, 1, 10, top], filter: (_, ticks) => ticks }),
                values: (_, ticks) => ticks.map((tick) => (tick > FLOOR ? format(tick) : '0')),
            },
        ],
    };
}

/** @type {(plot: uPlot, series: number) => number[]} */
function isolated({ data }, series) {
    const values = [...data[series]];
    /** @param {number} at */
    const hasValue = (at) => typeof values[at] === 'number';
    return [...values.keys()].filter((at) => hasValue(at) && !hasValue(at - 1) && !hasValue(at + 1));
}

/** @type {(plot: uPlot, seconds: number[], axis: number, space: number, step: number) => string[]} */
function times(_plot, seconds, _axis, _space, step) {
    const timeStyle = step < 60 ? 'medium' : 'short';
    return seconds.map((second) => new Date(1000 * second).toLocaleTimeString([], { timeStyle, hourCycle: 'h23' }));
}

/**
 * A canvas cannot use the variables of the style sheet.
 * @param {string} name
 */
export function colour(name) {
    return getComputedStyle(document.documentElement).getPropertyValue(`--${name}`).trim();
}
