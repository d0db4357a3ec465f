// The limits on concurrent calls, and so on connections.

import { UPLOADS_MAX } from '#runtime';
import type { EditInput } from './wire.js';

const CALLS_SHARED = 32;
const CALLS_RESERVED = 4;
const CALLS_MAX = 128;

/** Where a call waits. */
export interface Queuing {
    /** Identifies calls that need the same other nodes, if any. */
    lane: string;
    /** How long the call has waited for other calls. */
    waitedMs?: number;
    /** Whether the call has a large body. */
    isUpload?: boolean;
}

export function readLane(keyspace: string, isStale: boolean | undefined): string {
    return isStale ? 'stale' : `read ${keyspace}`;
}

export function commitLane(edits: EditInput[], writeConcern: number | string | undefined): string {
    if (writeConcern !== undefined && writeConcern !== 1) return `concern ${writeConcern}`;
    if (edits.length === 1) return `commit ${edits[0].keyspace}`;
    const keyspaces = new Set(edits.map((edit) => edit.keyspace));
    return `commit ${[...keyspaces].sort().join(' ')}`;
}

interface Waiter {
    start: () => void;
    next?: Waiter;
}

/** A count of running calls, and the calls that wait, in order. */
class Line {
    running = 0;
    #first?: Waiter;
    #last?: Waiter;

    get hasWaiters(): boolean {
        return this.#first !== undefined;
    }

    wait(): Promise<void> {
        return new Promise((start) => {
            const waiter = { start };
            if (this.#last) this.#last.next = waiter;
            this.#first ??= waiter;
            this.#last = waiter;
        });
    }

    startFirst(): void {
        const waiter = this.#first!;
        this.#first = waiter.next;
        if (!this.#first) this.#last = undefined;
        this.running++;
        waiter.start();
    }
}

/** A call passes its lane if few calls run in all, or very few in that lane. It then needs one of the slots. */
export class Queue {
    readonly #lanes = new Map<string, Line>();
    readonly #slots = new Line();
    readonly #uploads = new Line();
    /** The calls that have passed their lanes. */
    #total = 0;

    /** Takes a slot. Returns a promise if the caller must wait for it. */
    enter(lane: string, isUpload = false): Promise<void> | undefined {
        if (isUpload) {
            if (this.#uploads.running >= UPLOADS_MAX) return this.#uploads.wait().then(() => this.enter(lane));
            this.#uploads.running++;
        }
        const line = this.#lanes.get(lane) ?? new Line();
        this.#lanes.set(lane, line);
        if (line.hasWaiters || !this.#hasRoom(line)) return line.wait().then(() => this.#takeSlot());
        line.running++;
        this.#total++;
        return this.#takeSlot();
    }

    leave(lane: string, isUpload = false): void {
        if (isUpload) {
            this.#uploads.running--;
            if (this.#uploads.hasWaiters) this.#uploads.startFirst();
        }
        this.#slots.running--;
        if (this.#slots.hasWaiters) this.#slots.startFirst();
        const line = this.#lanes.get(lane)!;
        line.running--;
        this.#total--;
        // Any other lane with waiters has running calls, whose end advances it.
        while (line.hasWaiters && this.#hasRoom(line)) {
            this.#total++;
            line.startFirst();
        }
        if (line.running === 0) this.#lanes.delete(lane);
    }

    #hasRoom(line: Line): boolean {
        return this.#total < CALLS_SHARED || line.running < CALLS_RESERVED;
    }

    #takeSlot(): Promise<void> | undefined {
        if (this.#slots.running >= CALLS_MAX) return this.#slots.wait();
        this.#slots.running++;
        return undefined;
    }
}
