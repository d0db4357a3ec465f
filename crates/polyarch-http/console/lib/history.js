// The entries of a history keyspace, and the authors of stored values.

/** @import { Controls, HistoryEntry, Key, Write } from '../types.js' */
/** @typedef {Key & { keyspace: string }} Place */
/** @typedef {{ key: Key, entry: HistoryEntry }} Listed */
import { LEAN, get, hasStatus, sendText, withQuery } from './api.js';
import { bytesOf, keyOf, percentEncoded } from './bytes.js';
import { parts } from './json.js';

/** @type {Controls} */
export const NO_CONTROLS = { history: null, history_of: null, guards: [] };
const SCAN_ENTRIES_MAX = 1000;

/** @type {(keyspace: string) => Promise<Controls>} */
export async function readControls(keyspace) {
    try {
        return await get(`/keyspaces/${encodeURIComponent(keyspace)}/controls`);
    } catch (error) {
        if (hasStatus(error, 403)) return NO_CONTROLS;
        throw error;
    }
}

/** @type {(entryKey: Key) => Key} */
export function documentKeyOf(entryKey) {
    return keyOf(bytesOf(entryKey).replace(/@[^@]*$/, ''));
}

/**
 * A page of a document's entries, newest first. It is empty for a login without access to them.
 * @param {string} history The keyspace of the entries.
 * @param {Key} key The document.
 * @param {{ limit: number, time?: string, after?: string, signal: AbortSignal }} options
 * @returns {Promise<{ items: Listed[], next: string | null }>}
 */
export async function readEntries(history, key, { limit, time = '', after, signal }) {
    const prefix = percentEncoded(`${bytesOf(key)}@${time}`);
    /** @type {Listed[]} */
    const items = [];
    let next = after ?? null;
    try {
        do {
            // The separator omits the entries of documents such as `KEY@example.com`.
            const query = { values: '', reverse: '', separator: '@', after: next, limit: `${limit - items.length}` };
            const path = withQuery(`/keyspaces/${encodeURIComponent(history)}/keys`, query);
            const page = parts(await sendText('GET', `${path}&prefix=${prefix}`, undefined, { signal, accept: LEAN }));
            items.push(...elements(page.get('items')).map(listed));
            next = JSON.parse(page.get('next') ?? 'null');
        } while (next !== null && items.length < limit);
    } catch (error) {
        if (hasStatus(error, 403)) return { items: [], next: null };
        throw error;
    }
    return { items, next };
}

/**
 * The values of the changes stay text, because `JSON.parse` rounds numbers.
 * @type {(item: string) => Listed}
 */
function listed(item) {
    const { key, key_base64, document } = JSON.parse(item);
    const changes = elements(parts(parts(item).get('document') ?? '{}').get('changes')).map((change) => {
        const texts = parts(change);
        const values = { old: elements(texts.get('old')), new: texts.get('new'), added: texts.get('added') };
        return { ...JSON.parse(change), ...values };
    });
    return { key: { key, key_base64 }, entry: { ...document, changes } };
}

function elements(array = '[]') {
    return [...parts(array).values()];
}

/** Finds the logins that made writes. An entry arrives with its write and never changes, so each is read once. */
export class Authors {
    /** @type {Map<string, Controls>} */
    #controls = new Map();
    /** @type {Map<string, string | undefined>} */
    #names = new Map();
    #signal;

    /** @param {AbortSignal} signal */
    constructor(signal) {
        this.#signal = signal;
    }

    /**
     * Sets `by` in those writes of a document that have an entry.
     * @type {(place: Place, writes: Write[]) => Promise<void>}
     */
    async annotate(place, writes) {
        try {
            for (const write of writes) write.by = await this.#nameOf(place, write);
        } catch {
            // The values are shown without their authors, and the next poll tries again.
        }
    }

    /** @type {(place: Place, write: Write) => Promise<string | undefined>} */
    async #nameOf(place, { gtid, hlc }) {
        const controls = this.#controls.get(place.keyspace) ?? await readControls(place.keyspace);
        this.#controls.set(place.keyspace, controls);
        if (!controls.history || !hlc) return undefined;
        const id = JSON.stringify([place.keyspace, bytesOf(place), gtid]);
        if (!this.#names.has(id)) {
            const { into } = controls.history;
            /** @type {(time: string) => Promise<string | undefined>} */
            const search = async (time) => {
                const options = { limit: SCAN_ENTRIES_MAX, time, signal: this.#signal };
                const { items } = await readEntries(into, place, options);
                return items.find(({ entry }) => entry.gtid === gtid)?.entry.by;
            };
            // If the clock of the writer was behind, the key of the entry has a later time.
            this.#names.set(id, await search(new Date(parseInt(hlc, 10)).toISOString()) ?? await search(''));
        }
        return this.#names.get(id);
    }
}
