// The nodes of a client, and the order and the time in which one call tries them.

import { SessionBehindError, type UnavailableError } from './errors.js';

const BACKOFF_MS_MIN = 25;
const BACKOFF_MS_MAX = 1_000;
const WAIT_MS_MAX = 60_000;

export interface Node {
    url: string;
    serverId?: number;
    /** When the node last responded, by `performance.now()`. */
    respondedMs: number;
    /** How far the node's clock is ahead of this machine's, to the second. */
    clockAheadMs: number;
}

/** One attempt of a call. */
export interface Turn {
    node: Node;
    /** How long the node may wait for the session's writes and for other members. */
    waitMs: number;
}

export class Nodes {
    readonly #all: Node[];
    #current = 0;

    constructor(urls: readonly string[]) {
        if (urls.length === 0) throw new TypeError('give the URL of at least one node');
        this.#all = urls.map((url) => ({ url: checked(url), respondedMs: -Infinity, clockAheadMs: 0 }));
    }

    /** Yields each node in turn until the timeout, and at least once. The next call begins where this one stopped. */
    async *turns(timeoutMs: number): AsyncGenerator<Turn> {
        const deadlineMs = performance.now() + timeoutMs;
        const waitMs = Math.ceil(Math.min(timeoutMs / this.#all.length, WAIT_MS_MAX));
        const first = this.#current;
        for (let round = 0; ; round++) {
            for (let step = 0; step < this.#all.length; step++) {
                const index = (first + step) % this.#all.length;
                if (round + step > 0) this.#current = index;
                yield { node: this.#all[index], waitMs };
                const hasTriedAll = round > 0 || step === this.#all.length - 1;
                if (hasTriedAll && performance.now() >= deadlineMs) return;
            }
            await backoff(round);
        }
    }

    get count(): number {
        return this.#all.length;
    }
}

/** Waits longer after each failure, and for a random time, so that clients do not retry in step. */
export function backoff(failures: number): Promise<void> {
    const limitMs = Math.min(BACKOFF_MS_MIN * 2 ** failures, BACKOFF_MS_MAX);
    return new Promise((resolve) => setTimeout(resolve, limitMs * (0.5 + Math.random() / 2)));
}

/** The error of two attempts that helps the caller more: a node's reason, and above all a blocked session. */
export function clearer(earlier: UnavailableError | undefined, later: UnavailableError): UnavailableError {
    return earlier && (earlier instanceof SessionBehindError || later.code === 'unreachable') ? earlier : later;
}

function checked(text: string): string {
    const url = /^https?:\/\//i.test(text) ? new URL(text) : undefined;
    if (!url || url.username || url.password || url.search || url.hash) {
        throw new TypeError('the URL of a node looks like http://127.0.0.1:7405, without credentials or a query');
    }
    return url.href.replace(/\/+$/, '');
}
