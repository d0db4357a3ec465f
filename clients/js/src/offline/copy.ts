// One selection in one tab. It is open while the program or a hook owns it.

import { toBytes } from '../bytes.js';
import { stringify } from '../json.js';
import { sleep } from '../nodes.js';
import type { Connections } from './connections.js';
import { closedError, type Database } from './database.js';
import { LocalDocuments } from './documents.js';
import { Download } from './download.js';
import type { Edits } from './edits.js';
import { Mirror } from './mirror.js';
import type { Scope } from './records.js';
import type { Remote } from './remote.js';
import type { Tabs } from './tabs.js';

const POLL_INTERVAL_MS = 3_000;

/** What a copy needs of its store. */
export interface Host {
    database: Database;
    remote: Remote;
    tabs: Tabs;
    edits: Edits;
    connections: Connections;
    closed: AbortSignal;
    /** Stores the waiting edits, and loads the changes of other tabs. */
    refresh(): Promise<void>;
    attach(copy: Copy): void;
    detach(copy: Copy): Promise<void>;
}

export class Copy {
    readonly mirror: Mirror;
    readonly download: Download;
    readonly handle: LocalDocuments<unknown> = new LocalDocuments(this);
    readonly #owners = new Set<object>();
    #closing?: AbortController;
    #isRenewing = false;

    constructor(
        readonly scope: Scope,
        readonly host: Host,
    ) {
        this.mirror = new Mirror(scope);
        this.download = new Download(host.database, host.remote, scope);
    }

    get isOpen(): boolean {
        return this.#closing?.signal.aborted === false;
    }

    retain(owner: object): void {
        const { closed, tabs, connections } = this.host;
        this.#owners.add(owner);
        if (this.isOpen || closed.aborted) return;
        this.#closing = new AbortController();
        this.host.attach(this);
        void tabs.share(this.scope.id, this.#closing.signal, async (signal, report) => {
            // In an outage, a poll can wait for its turn without end, so the copy borrows its documents first.
            await this.download.register();
            const kind = await connections.use((isPoll) => this.download.follow(signal, report, isPoll));
            if (kind === 'poll') await sleep(POLL_INTERVAL_MS, signal);
        });
    }

    async release(owner: object): Promise<void> {
        this.#owners.delete(owner);
        if (this.#owners.size > 0) return;
        this.stop();
        await this.host.detach(this);
    }

    stop(): void {
        this.#closing?.abort();
    }

    /** A stream does not report every change of the schema, so an outdated one must not keep rejecting an edit. */
    renewSchema(): void {
        if (this.#isRenewing) return;
        this.#isRenewing = true;
        const end = () => (this.#isRenewing = false);
        this.download.describe().then(end, end);
    }

    checkWritable(): void {
        const problem = this.host.tabs.problems.get(this.scope.id);
        if (!this.isOpen) throw closedError();
        if (problem?.code === 'setup') throw problem;
    }

    checkKey(key: string): void {
        const { prefix } = this.scope;
        if (typeof key !== 'string' || toBytes(key).length === 0) throw new TypeError('a key is a non-empty string');
        if (key.startsWith(prefix)) return;
        throw new TypeError(`the key ${stringify(key)} does not begin with the handle's prefix ${stringify(prefix)}`);
    }
}
