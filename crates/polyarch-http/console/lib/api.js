// Requests to the node that served the page.

/** @import { Description, Entry, Key, Keyspace, Remnant, Review } from '../types.js' */
/** @typedef {Record<string, string | null | undefined>} Query */
import { parts } from './json.js';

/** The media type of reads in which each document occurs once, and without a context. */
export const LEAN = 'application/json; form=lean; context=false';

const TIMEOUT_MS = 30_000;
/** The routes that only read, although their method is POST. */
const READS = /^\/(read|describe|elements|redis\/(groups|pending)|keyspaces\/[^/]+\/(find|totals))$/;
/** A poll pauses for at least this multiple of its last duration, which bounds its load on a busy node. */
const PAUSE_FACTOR = 3;
const PAUSE_MS_MAX = 15_000;

/** The placement that this tab shows, or '' for the root. */
export function placement() {
    return sessionStorage.getItem('placement') ?? '';
}

/** @param {string} name */
export function selectPlacement(name) {
    sessionStorage.setItem('placement', name);
}

/** A failed request. `status` is 0 if there was no response. */
export class ApiError extends Error {
    /**
     * @param {number} status
     * @param {string} message
     * @param {string} [code]
     */
    constructor(status, message, code) {
        super(message.charAt(0).toUpperCase() + message.slice(1) + (message.endsWith('.') ? '' : '.'));
        this.status = status;
        this.code = code;
    }
}

/**
 * Sends a request and returns the parsed response.
 * @template [Result=unknown]
 * @param {string} method
 * @param {string} path The part after `/v1`.
 * @param {object | string} [body] An object, or its JSON text.
 * @returns {Promise<Result>}
 */
export async function send(method, path, body) {
    const text = await sendText(method, path, typeof body === 'object' ? JSON.stringify(body) : body);
    return JSON.parse(text || 'null');
}

/**
 * Like `send`, but returns the text of the response.
 * @param {string} method
 * @param {string} path
 * @param {string} [body]
 * @param {{ signal?: AbortSignal, accept?: string }} [options] The request ends and fails when `signal` aborts.
 * @returns {Promise<string>}
 */
export async function sendText(method, path, body, { signal, accept = 'application/json' } = {}) {
    const timeout = AbortSignal.timeout(TIMEOUT_MS);
    let response, text;
    try {
        response = await fetch(`/v1${path}`, {
            method,
            headers: {
                Accept: accept,
                ...(body && { 'Content-Type': 'application/json' }),
                ...(placement() && { 'Polyarch-Placement': placement() }),
            },
            body,
            signal: signal ? AbortSignal.any([signal, timeout]) : timeout,
        });
        text = await response.text();
    } catch {
        const effect = method === 'GET' || READS.test(path) ? '' : ', so the outcome is unknown';
        throw new ApiError(0, `The node did not respond${effect}. Check that it is running and reachable.`);
    }
    signal?.throwIfAborted();
    if (response.ok) return text;
    const json = response.headers.get('Content-Type')?.includes('json') ? JSON.parse(text) : undefined;
    const detail = json?.detail ?? `The request failed with status ${response.status}.`;
    throw new ApiError(response.status, detail, json?.code);
}

/** @type {<Result>(path: string, query?: Query) => Promise<Result>} */
export function get(path, query = {}) {
    return send('GET', withQuery(path, query));
}

/**
 * The items of a list, or null if the user may not read it.
 * @template Item
 * @param {string} path
 * @returns {Promise<Item[] | null>}
 */
export async function itemsIfPermitted(path) {
    try {
        return /** @type {{ items: Item[] }} */ (await get(path)).items;
    } catch (error) {
        if (hasStatus(error, 403)) return null;
        throw error;
    }
}

/** The keyspaces that the user can access, in order. A keyspace whose name is taken is named by its id. */
export async function listKeyspaces() {
    /** @type {Keyspace[]} */
    const items = (await itemsIfPermitted('/keyspaces')) ?? [];
    const named = items.map((keyspace) => (keyspace.by_name ? keyspace : { ...keyspace, name: keyspace.id }));
    return named.sort((a, b) => a.name.localeCompare(b.name, 'en', { numeric: true }));
}

/** @type {(keyspace: string, keys: Key[], count: boolean) => Promise<Description[]>} */
export async function describe(keyspace, keys, count) {
    const places = keys.map(({ key, key_base64 }) => ({ keyspace, key, key_base64 }));
    return /** @type {{ items: Description[] }} */ (await send('POST', '/describe', { keys: places, count })).items;
}

/** @type {(place: Key & { keyspace: string }, explain: boolean) => Promise<Entry>} */
export async function readKey(place, explain) {
    const text = await sendText('POST', '/read', JSON.stringify({ keys: [place], explain }));
    /** @type {Entry} */
    const entry = JSON.parse(text).items[0];
    return entry.remnants ? { ...entry, remnants: remnantsIn(part(part(text, 'items'), '0')) } : entry;
}

/** @type {(id: string) => Promise<Review>} */
export async function readReview(id) {
    const text = await sendText('GET', `/conflicts/${encodeURIComponent(id)}`);
    /** @type {Review} */
    const review = JSON.parse(text);
    return review.remnants ? { ...review, remnants: remnantsIn(text) } : review;
}

/**
 * The remnants in the text of a read. Their values stay text, because `JSON.parse` rounds integers beyond 2^53.
 * @type {(record: string) => Remnant[]}
 */
function remnantsIn(record) {
    /** @param {string} text */
    const withValueText = (text) => ({ ...JSON.parse(text), value: part(text, 'value') });
    /** @param {string} list */
    const elements = (list) => [...parts(list).values()];
    return elements(part(record, 'remnants')).map((remnant) => {
        const texts = [...parts(part(remnant, 'fields'))];
        const fields = texts.map(([path, candidates]) => [path, elements(candidates).map(withValueText)]);
        return { ...withValueText(remnant), fields: Object.fromEntries(fields) };
    });
}

/** @type {(text: string, name: string) => string} */
function part(text, name) {
    return parts(text).get(name) ?? 'null';
}

/**
 * Edits a key of an `lww`, `mv` or `doc` keyspace. Fails with status 412 if it differs from `read`.
 * @type {(place: Key & { keyspace: string }, read: Entry, edit: object) => Promise<unknown>}
 */
export function writeIfUnchanged(place, { siblings, context }, edit) {
    const condition = siblings.length > 0 ? { context } : { absent: true };
    const body = { conditions: [{ ...place, ...condition }], edits: [{ ...place, ...edit }], local: true };
    return send('POST', '/batch', body);
}

/** @type {(error: unknown, status: number) => boolean} */
export function hasStatus(error, status) {
    return error instanceof ApiError && error.status === status;
}

/** @type {(path: string, query: Query) => string} */
export function withQuery(path, query) {
    const pairs = Object.entries(query).flatMap(([name, value]) => (typeof value === 'string' ? [[name, value]] : []));
    return pairs.length > 0 ? `${path}?${new URLSearchParams(pairs)}` : path;
}

/** @type {(keyspace: string, key: Key) => string} */
export function keyLink(keyspace, { key, key_base64 }) {
    return withQuery('#/data', { keyspace, key, key_base64 });
}

/**
 * Calls `load` now, and then repeatedly while the page is visible, until `signal` aborts. Calls never overlap.
 * @param {AbortSignal} signal
 * @param {number} intervalMs
 * @param {() => Promise<void>} load
 * @param {(error: unknown) => void} report Receives each call's error, or null after a success.
 * @returns {() => Promise<void>} A function that polls without waiting for the interval.
 */
export function poll(signal, intervalMs, load, report) {
    let queue = Promise.resolve();
    let timer = 0;
    const refresh = () => (queue = queue.then(run));
    async function run() {
        clearTimeout(timer);
        if (signal.aborted) return;
        const started = performance.now();
        await load().then(() => report(null), report);
        const pauseMs = Math.min(PAUSE_FACTOR * (performance.now() - started), PAUSE_MS_MAX);
        if (!document.hidden) timer = setTimeout(refresh, Math.max(intervalMs, pauseMs));
    }
    document.addEventListener('visibilitychange', refresh, { signal });
    refresh();
    return refresh;
}
