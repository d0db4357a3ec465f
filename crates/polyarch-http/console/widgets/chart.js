// The charts of the write rate and the conflict rate.

/** @import { Sample, Session } from '../lib/session.js' */
import { h, svg } from '../lib/dom.js';
import { compact, duration, visible } from '../lib/format.js';
import { badge, card, hint } from './layout.js';

/** The threshold of the alarm `conflict-rate`. */
const THRESHOLD_PERCENT = 0.1;
const SPAN_MS_MIN = 30_000;

/** @param {Session} session */
export function writesChart({ samples }) {
    const peak = Math.max(10, ...samples.flatMap((sample) => [sample.local, sample.replicated]));
    const magnitude = 10 ** Math.floor(Math.log10(peak));
    const top = Math.ceil(peak / magnitude) * magnitude;
    const { local = 0, replicated = 0 } = samples.at(-1) ?? {};
    const legend = [
        badge(`${compact(Math.round(local))} local`, 'info'),
        badge(`${compact(Math.round(replicated))} from peers`, 'good'),
    ];
    return card('Writes per second', legend, chart(samples,
        [0, 0.5, 1].map((height) => gridLine(height, compact(height * top))),
        { good: (sample) => sample.replicated / top, info: (sample) => sample.local / top }));
}

/** @param {Session} session */
export function conflictChart({ samples, highestRate }) {
    // Logarithmic from 0.001 % to 100 %, so that the threshold stays visible at any rate.
    /** @param {number} percent */
    const height = (percent) => Math.max(0, (Math.log10(percent) + 3) / 5);
    const percent = highestRate?.percent ?? 0;
    const summary = [
        hint(highestRate ? `last minute, highest in ${visible(highestRate.keyspace)}` : 'last minute'),
        badge(`${compact(percent)} %`, percent > THRESHOLD_PERCENT ? 'warn' : 'good'),
    ];
    const grid = [0, 1, 10, 100].map((tick) => gridLine(height(tick), tick ? `${tick} %` : '0'));
    grid.push(gridLine(height(THRESHOLD_PERCENT), `${THRESHOLD_PERCENT} %`, 'alarm threshold'));
    return card('Conflict rate', summary, chart(samples, grid, { info: (sample) => height(sample.percent) }));
}

/**
 * @param {Sample[]} samples
 * @param {SVGElement[]} grid
 * @param {Record<string, (sample: Sample) => number>} series For each tone, a sample's height from 0 to 1.
 */
function chart(samples, grid, series) {
    const endMs = samples.at(-1)?.timeMs ?? 0;
    const spanMs = Math.max(SPAN_MS_MIN, endMs - (samples.at(0)?.timeMs ?? 0));
    const xs = samples.map((sample) => 100 - 100 * (endMs - sample.timeMs) / spanMs);
    const lines = Object.entries(series).map(([tone, height]) => {
        const points = samples.map((sample, index) => `${xs[index]},${100 - 100 * height(sample)}`).join(' ');
        return svg('g', { class: tone },
            svg('polygon', { points: `${xs[0] ?? 100},100 ${points} 100,100` }),
            svg('polyline', { points }));
    });
    return h('div', { class: 'chart', 'aria-hidden': 'true' }, svg('svg', {},
        grid,
        svg('svg', { viewBox: '0 0 100 100', preserveAspectRatio: 'none' }, lines),
        svg('text', { y: '100%', dy: 17 }, `${duration(spanMs)} ago`),
        svg('text', { x: '100%', y: '100%', dy: 17, 'text-anchor': 'end' }, 'now')));
}

/** @type {(height: number, label: string, threshold?: string) => SVGElement} */
function gridLine(height, label, threshold) {
    const y = `${100 - 100 * height}%`;
    return svg('g', { class: threshold && 'threshold' },
        svg('line', { x2: '100%', y1: y, y2: y }),
        svg('text', { x: -8, y, dy: 4, 'text-anchor': 'end' }, label),
        threshold && svg('text', { x: 2, y, dy: -4 }, threshold));
}
