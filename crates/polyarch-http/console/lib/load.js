// The node's load of the last hour.

/** @import { Sample } from '../types.js' */
import { itemsIfPermitted } from './api.js';

export const SAMPLE_MS = 5000;
const HISTORY_MS = 3_600_000;
/** How many samples a poll requests once it has the history. */
const RECENT = 12;

/**
 * Returns the history that follows `known`, or null if the user may not read it.
 * @param {Sample[] | null} known
 * @returns {Promise<Sample[] | null>}
 */
export async function loadSamples(known) {
    const lastMs = known?.at(-1)?.time_ms;
    if (!known || lastMs === undefined) return itemsIfPermitted('/load');
    /** @type {Sample[]} */
    const recent = (await itemsIfPermitted(`/load?limit=${RECENT}`)) ?? [];
    // Times vary by a millisecond between responses. Without an overlap, the tab was hidden or a clock was set.
    const at = recent.findIndex((sample) => Math.abs(sample.time_ms - lastMs) < 50);
    if (at < 0) return itemsIfPermitted('/load');
    return [...known, ...recent.slice(at + 1)].filter((sample) => sample.time_ms > lastMs - HISTORY_MS);
}
