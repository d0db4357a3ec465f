// One node, and tabs whose line a test controls.

import { connect } from 'polyarch';
import { openStore } from 'polyarch/offline';
import { Cluster, DEADLINE_MS, eventually } from '../cluster.js';
import { isWrite, jwtOf, startWithSchema } from './fixture.js';

export const cluster = new Cluster([1]);
export let admin;
let devices = 0;

export async function start() {
    await startWithSchema(cluster);
    admin = connect(cluster.urls, { token: cluster.token, timeoutMs: DEADLINE_MS });
}

/** A tab with its own prefix and one downloaded document. `tab.fault` can replace the result of a request. */
export async function open(context, initial, options = {}) {
    const { keyspace = 'jobs', name = `d${++devices}`, user = 'ada', marks, selection } = options;
    const tab = { name, key: `${name}/1`, remote: admin.documents(keyspace), token: options.token ?? jwtOf(user) };
    let line = new AbortController();
    tab.disconnect = () => line.abort();
    tab.flush = async () => {
        if (line.signal.aborted) line = new AbortController();
        return (await tab.store.flushed()).map(({ path, reason, after }) => [path, reason, after]);
    };
    tab.edit = (change, editOptions) => tab.jobs.edit(tab.key, change, editOptions);
    tab.read = () => tab.remote.get(tab.key);
    tab.shown = () => tab.jobs.peek(tab.key);
    const send = async (url, init) => {
        line.signal.throwIfAborted();
        const request = new AbortController();
        init.signal.addEventListener('abort', () => request.abort());
        if (url.includes('/changes')) line.signal.addEventListener('abort', () => request.abort());
        return (await tab.fault?.(url, init)) || fetch(url, { ...init, signal: request.signal });
    };
    if (initial) await tab.remote.put(tab.key, { title: 'Pump', ...initial });
    if (options.isOffline) tab.disconnect();
    const token = options.getToken ?? (() => tab.token);
    tab.fault = options.fault;
    const db = connect(options.url ?? cluster.urls, { token, fetch: send, timeoutMs: DEADLINE_MS });
    tab.store = await openStore(db, { user, name, marks });
    context.after(() => tab.store.close());
    tab.jobs = tab.store.documents(keyspace, { prefix: `${name}/`, ...selection });
    if (!options.isOffline && !options.isLoading) await eventually(() => tab.store.status.isLoading, false);
    return tab;
}

/** Edits a document offline while another writer patches it, and uploads the edit. */
export async function race(context, initial, change, patch, options) {
    const tab = await open(context, initial, options);
    tab.disconnect();
    await tab.edit(change);
    await (typeof patch === 'function' ? patch(tab) : tab.remote.patch(tab.key, patch));
    const held = await tab.flush();
    const read = await tab.read();
    await eventually(() => [tab.shown().value, tab.shown().conflicts], [read.value, read.conflicts]);
    return { tab, held, read };
}

/** Lets the next selected write take effect, and disconnects before its response. */
export function loseResponse(tab, selects = () => true) {
    return new Promise((resolve) => {
        tab.fault = async (url, init) => {
            if (!isWrite(init) || !selects(init)) return;
            tab.fault = undefined;
            await fetch(url, init);
            tab.disconnect();
            resolve();
            throw new Error('lost');
        };
    });
}
