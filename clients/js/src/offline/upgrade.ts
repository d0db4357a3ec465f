// The formats of the database. A tab of release 0.7 closes its connection at the upgrade, and can open no new one.

import type { IDBPDatabase, IDBPTransaction, StoreNames } from 'idb';
import type { Layout } from './database.js';
import { type Draft, type Flight, idOf, type Upload } from './records.js';

export const FORMAT_VERSION = 2;

type Upgrading = IDBPTransaction<Layout, StoreNames<Layout>[], 'versionchange'>;

export function upgrade(database: IDBPDatabase<Layout>, from: number, _to: number | null, tx: Upgrading): void {
    if (from < 1) {
        database.createObjectStore('state');
        database.createObjectStore('buckets');
        database.createObjectStore('held', { autoIncrement: true });
        const drafts = database.createObjectStore('drafts', { keyPath: ['keyspace', 'key'] });
        drafts.createIndex('queued', 'queued');
        drafts.createIndex('finished', 'finished');
    }
    tx.objectStore('held').createIndex('batch', 'batch');
    tx.objectStore('held').createIndex('place', ['keyspace', 'key']);
    // A failure keeps format 1, and the request to open reports it.
    void Promise.allSettled([tx.done, addSteps(tx).catch(() => tx.abort())]);
}

/** In format 1, a draft was one step, and a flight had one document. */
async function addSteps(tx: Upgrading): Promise<void> {
    const state = await tx.objectStore('state').get(0);
    if (!state) return;
    const flight = state.flight as (Flight & Upload) | undefined;
    const drafts = (await tx.objectStore('drafts').getAll()) as (Draft & { resolved: string[] })[];
    let position = 0;
    for (const { resolved, ...draft } of drafts.sort((one, other) => (one.queued ?? 0) - (other.queued ?? 0))) {
        const queued = draft.queued === undefined ? undefined : ++position;
        const steps = queued ? [{ position, latest: position, isBatch: false, value: draft.value, resolved }] : [];
        await tx.objectStore('drafts').put({ ...draft, queued, steps });
        if (flight && idOf(flight) === idOf(draft)) {
            state.flight = { mark: flight.mark, member: flight.member, uploads: [{ ...flight, position }] };
        }
    }
    await tx.objectStore('state').put({ ...state, position, schemas: new Map() }, 0);
}
