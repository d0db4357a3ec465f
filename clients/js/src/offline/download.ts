// The stream of live state, which alone writes a stored copy.

import { v4 as uuid } from 'uuid';
import { parse } from '../json.js';
import { sleep } from '../nodes.js';
import { warnOnce } from '../options.js';
import { Stream } from '../streams.js';
import type { StateObject } from '../wire.js';
import { hasCode } from '../writes.js';
import type { Database, Transaction } from './database.js';
import { forbid, putSchema } from './grants.js';
import { borrowedReads } from './matching.js';
import { type CopyState, covers, type Read, readOf, type Scope, sessionOf, type State } from './records.js';
import type { Remote } from './remote.js';
import { Schema } from './schema.js';

/** One new stream serves the uploads of this time. */
const REOPEN_DELAY_MS = 250;
const STORAGE_RETRY_MS = 3_000;
/** How often a selection without a grant requests a token with new claims. */
const RENEWAL_INTERVAL_MS = 10_000;

/** The events since the last cursor. */
interface Changes {
    reads: Map<string, Read>;
    tokens: string[];
    isReset: boolean;
}

export class Download {
    #isChecked = false;
    #isForbidden = false;
    #renewedMs = -Infinity;
    /** The present stream, and the state from which it was opened. */
    #current?: { stream: Stream; opened: State; hasSynced: boolean };

    constructor(
        private readonly database: Database,
        private readonly remote: Remote,
        private readonly scope: Scope,
    ) {}

    /** Only a stream that was opened after an upload proves that the copy has it, so an upload ends the present one. */
    observe({ finished, device, revision, id, copies }: State): void {
        if (!this.#current) return;
        const { stream, opened, hasSynced } = this.#current;
        if (id === opened.id && revision < opened.revision) return;
        const hasUploads = (finished.get(this.scope.keyspace) ?? 0) > opened.revision;
        if (device !== opened.device || !copies.has(this.scope.id)) stream.close();
        else if (hasUploads && hasSynced) setTimeout(stream.close, REOPEN_DELAY_MS);
    }

    /**
     * Follows one stream until a new one is needed, or for a poll until the copy is complete. `report` receives each
     * failure, and nothing after a recovery.
     */
    async follow(signal: AbortSignal, report: (error?: unknown) => void, isPoll: boolean): Promise<void> {
        if (signal.aborted) return;
        const { id, keyspace, prefix, where } = this.scope;
        let isJustChecked = !this.#isChecked;
        if (!this.#isChecked) await this.describe();

        const opened = await this.register();
        const start = opened.copies.get(id)!;
        const transport = this.remote.transport(opened.token);
        const selection = { form: 'lean', parameters: { where }, inParts: true } as const;
        const stream = new Stream(transport, keyspace, { prefix, signal, onRetry: report }, selection, start.cursor);
        const current = { stream, opened, hasSynced: false };
        this.#current = current;
        let changes: Changes = { reads: new Map(), tokens: [], isReset: false };
        let version: string | undefined = start.version;
        for await (const { event, id: cursor, data } of stream.follow()) {
            if (!data && !cursor) continue;
            if (event === 'reset') changes = { reads: new Map(), tokens: [], isReset: true };
            // A change of the grants or the declarations causes a reset.
            if (event === 'reset' && !isJustChecked) await this.describe();
            if (stream.isClosed) return;
            isJustChecked = false;
            if ((event === undefined || event === 'part') && data) transport.session.join(collect(changes, data));
            stream.cursor = event === 'reset' ? undefined : cursor;
            if (stream.cursor === undefined) continue;
            current.hasSynced ||= event === 'synced';
            const receivedAt = Date.now();
            const store = async (tx: Transaction): Promise<string | undefined> => {
                const copy = tx.state.copies.get(id);
                if (!copy || copy.version !== version) return undefined;
                Object.assign(copy, { version: uuid(), cursor });
                tx.state.token = sessionOf(tx.state.token, ...changes.tokens).token;
                if (changes.isReset) await tx.clearParts(copy);
                copy.isListing ||= changes.isReset;
                if (event === 'part') await tx.putPart(copy, changes.reads);
                else await completeCopy(tx, copy, changes.reads, receivedAt);
                if (event === 'synced') await retireDrafts(tx, copy, opened.revision);
                return copy.version;
            };
            version = await this.#writeWithRetries(store, signal, report);
            report();
            if (!version || (isPoll && event === 'synced')) return;
            changes = { reads: new Map(), tokens: [], isReset: false };
        }
    }

    /** Checks the keyspace and the grant, and stores the schema. */
    async describe(): Promise<void> {
        this.#isChecked = false;
        const token = await this.database.read((tx) => tx.state.token);
        try {
            const schema = await this.remote.atAnyNode(token, (node) => node.schema(this.scope));
            await this.database.write((tx) => putSchema(tx, this.scope.keyspace, schema));
            this.#isForbidden = false;
            this.#isChecked = true;
        } catch (error) {
            const isDue = performance.now() - this.#renewedMs > RENEWAL_INTERVAL_MS;
            if (!hasCode(error, ['forbidden'])) throw error;
            this.#current?.stream.close();
            if (!isDue || !this.remote.renewToken()) {
                if (!this.#isForbidden) await this.database.write((tx) => forbid(tx, this.scope));
                this.#isForbidden = true;
                throw error;
            }
            this.#renewedMs = Infinity;
            await this.describe().finally(() => (this.#renewedMs = performance.now()));
        }
    }

    /** Creates the copy. Until its first download is complete, it has the matching documents of other copies. */
    async register(): Promise<State> {
        const { id } = this.scope;
        const stored = await this.database.read((tx) => tx.state);
        if (stored.copies.has(id)) return stored;
        return this.database.write(async (tx) => {
            if (tx.state.copies.has(id)) return tx.state;
            tx.state.copies.set(id, { ...this.scope, version: uuid(), synced: 0 });
            await putReads(tx, this.scope, await borrowedReads(tx, this.scope));
            return tx.state;
        });
    }

    /** While the storage is full, it keeps what it has received, because a new stream would download that again. */
    async #writeWithRetries<T>(
        body: (tx: Transaction) => Promise<T>,
        signal: AbortSignal,
        report: (error: unknown) => void,
    ): Promise<T | undefined> {
        while (!signal.aborted) {
            try {
                return await this.database.write(body);
            } catch (error) {
                this.#current?.stream.close();
                report(error);
                await sleep(STORAGE_RETRY_MS, signal);
            }
        }
        return undefined;
    }
}

/** Moves the stored parts and the last keys into the copy. */
async function completeCopy(tx: Transaction, copy: CopyState, last: Map<string, Read>, syncedAt: number) {
    const parts = [...(await tx.parts(copy)), last];
    if (parts.length > 1) await tx.clearParts(copy);
    if (copy.isListing) {
        const former = copy.where ? (await tx.readAll(copy.id)).flatMap((bucket) => [...bucket]) : [];
        await tx.clearCopy(copy.id);
        await tx.putReads(copy.id, new Map(former.filter(([, read]) => read.isOutside)));
    }
    await putReads(tx, copy, new Map(parts.flatMap((part) => [...part])));
    Object.assign(copy, { isListing: false, written: tx.state.revision, syncedAt });
}

function putReads(tx: Transaction, { id, keyspace }: Scope, reads: Map<string, Read>): Promise<void> {
    reads.forEach((_, key) => tx.touch({ keyspace, key }));
    return tx.putReads(id, reads);
}

/** Shows the copy instead of the drafts that were finished at a revision. */
async function retireDrafts(tx: Transaction, copy: CopyState, revision: number): Promise<void> {
    if (revision <= copy.synced) return;
    const finished = await tx.drafts.index('finished').getAll(IDBKeyRange.bound(copy.synced, revision, true));
    const drafts = finished.filter((draft) => covers(copy, draft));
    copy.synced = revision;
    const reads = await tx.readMany(copy.id, copy.where ? drafts.map(({ key }) => key) : []);
    const outside = new Map<string, Read>();
    const schema = new Schema(tx.state.schemas.get(copy.keyspace));
    for (const { key, value: text, origin, conflicts } of copy.where ? drafts : []) {
        if (!schema.isGranted(key)) continue;
        const read = reads.get(key);
        if (!read || read.isOutside) outside.set(key, { text, types: origin.types, conflicts, isOutside: true });
    }
    for (const draft of drafts) tx.touch(draft, !outside.has(draft.key));
    await Promise.all([tx.putReads(copy.id, outside), tx.pruneDrafts(drafts)]);
}

/** Adds the keys of an event, and returns its session token. */
function collect({ reads, tokens }: Changes, data: string): string {
    const { items, gone, token } = parse(data) as StateObject;
    for (const item of [...items, ...gone]) {
        if (item.key === undefined) warnOnce('binary key', 'the offline store omits keys that are not UTF-8');
        else reads.set(item.key, readOf(item));
    }
    tokens.push(token);
    return token;
}
