// The nodes of a client, and the order and the time in which one call tries them.

import { SessionBehindError, type UnavailableError } from './errors.js';

const BACKOFF_MS_MIN = 25;
const BACKOFF_MS_MAX = 1_000;
const PROBE_INTERVAL_MS = 1_000;
/** With more nodes than this, each still gets this share of the timeout. */
const SHARES_MAX = 3;

export interface Node {
    url: string;
    serverId?: number;
    /** When the node last responded, by `performance.now()`. */
    respondedMs: number;
    /** How far the node's clock is ahead of this machine's, to the second. */
    clockAheadMs: number;
    /** The last `Date` header and its time. */
    date?: { text: string; timeMs: number };
    /** Whether the last attempt failed. Calls then try the other nodes first. */
    isDown: boolean;
    probeDueMs: number;
    isProbed: boolean;
    /** The lanes for which this node could not reach the other nodes. */
    avoidedUntilMs: Map<string, number>;
}

/** One attempt of a call. */
export interface Turn {
    node: Node;
    /** The node's share of the timeout. */
    shareMs: number;
    /** How often the call has tried all nodes. */
    round: number;
    /** What all attempts of the call have in common. `renewalRound` is the last round in which it renewed the token. */
    call: { deadlineMs: number; lane: string; renewalRound?: number; signal?: AbortSignal };
}

export class Nodes {
    /** The first member that the client reached. With the login, it is the writer of plain puts at every node. */
    home?: string;
    readonly #all: Node[];

    constructor(urls: readonly string[]) {
        if (urls.length === 0) throw new TypeError('give the URL of at least one node');
        const state = { respondedMs: -Infinity, clockAheadMs: 0, isDown: false, probeDueMs: 0, isProbed: false };
        this.#all = urls.map((url) => ({ url: checked(url), avoidedUntilMs: new Map(), ...state }));
    }

    /** Yields the turns of `schedule`, and waits between their rounds. */
    async *turns(timeoutMs: number, signal?: AbortSignal, lane = 'stream'): AsyncGenerator<Turn> {
        for (const step of this.schedule(timeoutMs, signal, lane)) {
            if (typeof step === 'number') await sleep(step, signal);
            else yield step;
        }
    }

    /**
     * Yields each node in turn until the timeout, and at least once: those that are up, those that the lane avoids, and
     * then the others, each in the listed order. Between rounds, it yields the milliseconds that the caller must wait.
     */
    *schedule(timeoutMs: number, signal: AbortSignal | undefined, lane: string): Generator<Turn | number> {
        const call = { deadlineMs: performance.now() + timeoutMs, lane, signal };
        const shareMs = timeoutMs / Math.min(this.#all.length, SHARES_MAX);
        for (let round = 0; !signal?.aborted; round++) {
            const ordered = this.#ordered(lane);
            for (const node of ordered) {
                yield { node, shareMs, round, call };
                const hasTriedAll = round > 0 || node === ordered.at(-1);
                if (hasTriedAll && performance.now() >= call.deadlineMs) return;
            }
            yield backoffMs(round);
        }
    }

    get count(): number {
        return this.#all.length;
    }

    /** The position of the first node that is up, or 0. */
    get preferred(): number {
        return Math.max(0, this.#all.findIndex((node) => !node.isDown));
    }

    /** Starts the probes that are due, of the nodes before the preferred one. `probe` rejects if the node is down. */
    probe(probe: (node: Node) => Promise<unknown>): Promise<void>[] {
        const isDue = (node: Node) => !node.isProbed && performance.now() >= node.probeDueMs;
        const run = async (node: Node) => {
            node.isProbed = true;
            await probe(node).catch(() => markDown(node));
            node.isProbed = false;
        };
        return this.#all.slice(0, this.preferred).filter(isDue).map(run);
    }

    #ordered(lane: string): Node[] {
        if (this.#all.every((node) => !node.isDown && node.avoidedUntilMs.size === 0)) return this.#all;
        const isAvoided = (node: Node) => (node.avoidedUntilMs.get(lane) ?? 0) > performance.now();
        const rank = (node: Node) => (node.isDown ? 2 : Number(isAvoided(node)));
        return [...this.#all].sort((one, other) => rank(one) - rank(other));
    }
}

/** Records a response with this `Date` header, which changes only once a second. */
export function recordResponse(node: Node, text = ''): void {
    if (node.date?.text !== text) node.date = { text, timeMs: Date.parse(text) };
    node.respondedMs = performance.now();
    node.clockAheadMs = node.date.timeMs - Date.now() || 0;
}

/** Lets calls avoid a node until a probe succeeds, which is due after a second and `delayMs`. */
export function markDown(node: Node, delayMs = 0): void {
    node.isDown = true;
    node.respondedMs = -Infinity;
    node.probeDueMs = performance.now() + PROBE_INTERVAL_MS + delayMs;
}

/** Lets only the calls of one lane avoid a node, for a second and `delayMs`. */
export function avoid(node: Node, lane: string, delayMs: number): void {
    node.avoidedUntilMs.set(lane, performance.now() + PROBE_INTERVAL_MS + delayMs);
}

/** Waits longer after each failure, and for a random time, so that clients do not retry in step. */
export function backoff(failures: number, signal?: AbortSignal): Promise<void> {
    return sleep(backoffMs(failures), signal);
}

export function backoffMs(failures: number): number {
    const limitMs = Math.min(BACKOFF_MS_MIN * 2 ** failures, BACKOFF_MS_MAX);
    return limitMs * (0.5 + Math.random() / 2);
}

/** Resolves after a time, or when the signal is aborted. */
export function sleep(delayMs: number, signal?: AbortSignal): Promise<void> {
    if (signal?.aborted) return Promise.resolve();
    return new Promise((resolve) => {
        const wake = () => {
            clearTimeout(timer);
            signal?.removeEventListener('abort', wake);
            resolve();
        };
        const timer = setTimeout(wake, delayMs);
        signal?.addEventListener('abort', wake);
    });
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
