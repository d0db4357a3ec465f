// The bar chart of a report. The first path of its groups is the axis, and the other paths are the series.

/** @typedef {{ group: string[], values: (string | null)[] }} Row */
import { h, svg, update } from '../lib/dom.js';
import { shortened, visible } from '../lib/format.js';
import uPlot from '../vendor/uplot/uPlot.esm.js';
import { AXIS, colour, keepFitted } from './chart.js';
import { select } from './controls.js';
import { card, hint } from './layout.js';

const HEIGHT = 340;
const COLOURS = ['#5470e6', '#e69f00', '#1aa37a', '#d1495b', '#56b4e9', '#a463d6', '#8c6d4f', '#8891a3'];
/** The part of the distance between two places that has bars. */
const FILLED = 0.8;
const HOUR_MS = 3_600_000;
const DAY_MS = 24 * HOUR_MS;
/**
 * Consecutive periods have consecutive places, so that a period without documents leaves a gap.
 * @type {Record<string, (name: string) => number>}
 */
const PLACES = {
    hour: (name) => Date.parse(name) / HOUR_MS,
    day: (name) => Date.parse(name) / DAY_MS,
    // The first week contains 4 January, and day 0 was three days after a Monday.
    week: (name) => Math.floor((Date.parse(`${name.slice(0, 4)}-01-04`) / DAY_MS + 3) / 7) + Number(name.slice(6)),
    month: (name) => 12 * Number(name.slice(0, 4)) + Number(name.slice(5)),
    year: Number,
};

/** @param {string} text The JSON text of a group's value. */
export function groupName(text) {
    return text === 'null' ? '(none)' : visible((text.startsWith('"') && JSON.parse(text)) || text);
}

/**
 * @param {string[]} names Those of the values of a row.
 * @param {Row[]} rows
 * @param {string | undefined} period That of the axis, if the rows are in its order.
 * @param {AbortSignal} signal
 */
export function barChart(names, rows, period, signal) {
    const texts = [...new Set(rows.map(({ group }) => group[0]))].filter((text) => !period || text !== 'null');
    if (texts.length === 0) return card('Chart', null, hint('No document has a time.'));
    const labels = texts.map(groupName);
    const places = labels.map((label, at) => (period ? PLACES[period](label) - PLACES[period](labels[0]) : at));
    const all = seriesOf(rows);
    const series = all.slice(0, COLOURS.length);
    const numeric = [...names.keys()].filter((at) => rows.every(({ values }) => Number.isFinite(Number(values[at]))));
    const choices = numeric.map((at) => [`${at}`, names[at]]);
    const measure = select(choices, `${numeric[1] ?? 0}`, { 'aria-label': 'Measure', onchange: draw });
    const legend = h('div', { class: 'legend hint' });
    const area = h('div', { class: 'chart', role: 'img' });
    /** @type {(index: number, at: number) => string | null} */
    const valueOf = (index, at) => series[index].rows.get(texts[at])?.values[Number(measure.value)] ?? null;
    const hooks = { setCursor: [showLegend] };
    const plot = new uPlot({ ...options(places, labels, series.length, period !== undefined), hooks }, [[]], area);

    /** @param {uPlot} plot */
    function showLegend({ cursor: { idx } }) {
        const isPointed = typeof idx === 'number';
        update(legend, isPointed && h('strong', {}, shortened(labels[idx], 60)), series.map(({ name }, index) =>
            h('span', {}, swatch(COLOURS[index]),
                name || names[Number(measure.value)], isPointed && `: ${valueOf(index, idx) ?? '–'}`)));
    }
    function draw() {
        const columns = series.map((_, index) => places.map((_, at) => valueOf(index, at)));
        plot.setData([places, ...columns.map((column) => column.map((text) => (text === null ? null : Number(text))))]);
        area.ariaLabel = `Bars of ${names[Number(measure.value)]} from ${labels[0]} to ${labels.at(-1)}`;
        showLegend(plot);
    }
    draw();
    keepFitted(plot, area, HEIGHT, signal);
    const omission = hint(`Only the first ${series.length} of ${all.length} series are drawn.`);
    return card('Chart', measure, area, legend, all.length > series.length && omission);
}

/** @param {string} fill */
function swatch(fill) {
    return svg('svg', { width: 10, height: 10 }, svg('rect', { width: 10, height: 10, fill }));
}

/** @param {Row[]} rows */
function seriesOf(rows) {
    /** @type {Map<string, { name: string, rows: Map<string, Row> }>} */
    const series = new Map();
    for (const row of rows) {
        const [first, ...others] = row.group;
        const name = shortened(others.map(groupName).join(', '), 60);
        const own = series.get(others.join()) ?? { name, rows: new Map() };
        own.rows.set(first, row);
        series.set(others.join(), own);
    }
    return [...series.values()];
}

/** @type {(places: number[], labels: string[], count: number, isPeriod: boolean) => uPlot.Options} */
function options(places, labels, count, isPeriod) {
    const width = FILLED / count;
    const series = COLOURS.slice(0, count).map((fill, index) => {
        const x0 = { unit: 1, values: () => places.map((place) => place - FILLED / 2 + index * width) };
        const paths = uPlot.paths.bars?.({ disp: { x0, size: { unit: 1, values: () => [width] } } });
        return { fill, width: 0, points: { show: false }, paths };
    });
    const short = new Map(places.map((place, at) => [place, shortened(labels[at], 25)]));
    const space = 12 + 7 * [...short.values()].reduce((longest, label) => Math.max(longest, label.length), 0);
    /** @type {(plot: uPlot) => boolean} The name of a period follows from its neighbours, and other names do not. */
    const isUpright = (plot) => !isPeriod && (places.length + 1) * space > plot.width;
    const amount = new Intl.NumberFormat('en', { notation: 'compact', maximumSignificantDigits: 4 });
    return {
        width: 300,
        height: HEIGHT,
        series: [{}, ...series],
        legend: { show: false },
        cursor: { y: false, drag: { x: false }, points: { show: false } },
        scales: {
            x: { time: false, range: () => [-0.5, places[places.length - 1] + 0.5] },
            y: { range: (_, min, max) => (min || max ? [Math.min(0, 1.05 * min), Math.max(0, 1.05 * max)] : [0, 1]) },
        },
        axes: [
            {
                ...AXIS,
                size: (plot) => (isUpright(plot) ? space : 24),
                rotate: (plot) => (isUpright(plot) ? 90 : 0),
                grid: { show: false },
                splits: (plot) => spaced(plot, places, isUpright(plot) ? 14 : space),
                values: (_, ticks) => ticks.map((tick) => short.get(tick) ?? ''),
            },
            {
                ...AXIS,
                grid: { stroke: () => colour('border'), width: 1 },
                values: (_, ticks) => ticks.map(amount.format),
            },
        ],
    };
}

/**
 * The places whose labels do not overlap.
 * @type {(plot: uPlot, places: number[], pixels: number) => number[]}
 */
function spaced(plot, places, pixels) {
    const kept = [places[0]];
    for (const place of places) {
        if (plot.valToPos(place, 'x') - plot.valToPos(kept[kept.length - 1], 'x') >= pixels) kept.push(place);
    }
    return kept;
}
