// A user who has lost a grant keeps none of its documents, apart from pending and held changes.

import { v4 as uuid } from 'uuid';
import { isEqual } from '../difference.js';
import type { Transaction } from './database.js';
import type { Scope } from './records.js';
import { Schema, type StoredSchema } from './schema.js';

export async function putSchema(tx: Transaction, keyspace: string, stored: StoredSchema): Promise<void> {
    const former = tx.state.schemas.get(keyspace);
    tx.state.schemas.set(keyspace, stored);
    if (stored.granted.includes('') || isEqual(former?.granted, stored.granted)) return;
    const schema = new Schema(stored);
    await keepOnly(tx, keyspace, (key) => schema.isGranted(key));
}

/** Removes the documents of a selection for which the login has no grant. */
export async function forbid(tx: Transaction, { id, keyspace, prefix }: Scope): Promise<void> {
    await keepOnly(tx, keyspace, (key) => !key.startsWith(prefix));
    const stored = tx.state.schemas.get(keyspace);
    if (stored) stored.granted = stored.granted.filter((one) => !prefix.startsWith(one) && !one.startsWith(prefix));
    const copy = tx.state.copies.get(id);
    if (copy) Object.assign(copy, { version: uuid(), synced: 0, cursor: undefined, syncedAt: undefined });
}

/** It includes the closed copies, because they lend their documents to new selections. */
async function keepOnly(tx: Transaction, keyspace: string, isGranted: (key: string) => boolean): Promise<void> {
    for (const copy of [...tx.state.copies.values()].filter((one) => one.keyspace === keyspace)) {
        const reads = (await tx.readAll(copy.id)).flatMap((bucket) => [...bucket]);
        const unfinished = (await tx.parts(copy)).flatMap((part) => [...part]);
        if ([...reads, ...unfinished].every(([key]) => isGranted(key))) continue;
        // If the grant returns, the cursor would skip the removed documents.
        Object.assign(copy, { version: uuid(), cursor: undefined });
        await Promise.all([tx.clearCopy(copy.id), tx.clearParts(copy)]);
        await tx.putReads(copy.id, new Map(reads.filter(([key]) => isGranted(key))));
    }
    for (const draft of await tx.drafts.index('finished').getAll()) {
        if (draft.keyspace !== keyspace || isGranted(draft.key)) continue;
        await tx.drafts.delete([keyspace, draft.key]);
        tx.touch(draft);
    }
}
