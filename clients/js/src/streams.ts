// The connections of a watch or a live view, which resume on the next node.

import { createParser, type EventSourceMessage } from 'eventsource-parser';
import { closeReusableConnections, observePage } from '#runtime';
import { type Data, query } from './bytes.js';
import { hasExpired } from './credentials.js';
import {
    errorOf,
    isMisdirected,
    type PolyarchError,
    RejectedError,
    SessionBehindError,
    UnavailableError,
} from './errors.js';
import { chunksOf, isUntrusted, networkError, type Outgoing, replyOf, Watchdog } from './http.js';
import { eventHeaders, type Form } from './items.js';
import { parse } from './json.js';
import { retryDelayMs } from './limits.js';
import { backoff, clearer, markDown, type Node, sleep, type Turn } from './nodes.js';
import { isSuccess, type Request, type Transport } from './transport.js';
import type { ProblemObject } from './wire.js';
import { hasCode } from './writes.js';

/** A node sends something every 10 s. */
const IDLE_MS_MAX = 32_000;
/** A connection that lasted this long is replaced without a growing delay. */
const STABLE_MS = 1_000;

/**
 * The options of a watch or a live view. Both end with their loop, by `return()`, or when `signal` is aborted.
 *
 * A running loop can throw `SessionBehindError`, and `RejectedError`, as for a dropped keyspace or a revoked token.
 */
export interface StreamOptions {
    /** Only keys that begin with this. */
    prefix?: Data;
    /** Ends the loop, without an error. */
    signal?: AbortSignal;
    /** Receives each failure after which the stream tries again. The next view shows that the outage is over. */
    onRetry?: (error: PolyarchError) => void;
    /**
     * In a browser, gives up the connection while the page is hidden, and resumes when it is shown.
     *
     * A page in the back/forward cache always does that, also without this option.
     */
    pauseWhenHidden?: boolean;
}

/** What a stream of live state requests. */
export interface StateSelection {
    form: Form;
    /** Those that select keys, such as `where`. */
    parameters: Record<string, Data | undefined>;
    /** Requests the events `part`, whose id resumes a copy that is incomplete until `synced`. */
    inParts?: boolean;
    headers?: Record<string, string>;
}

/** The events of one connection after another. The event `gap` means that no reachable node can resume the cursor. */
export class Stream {
    readonly #closing = new AbortController();
    /** Ends the present connection, or the wait for one. */
    #interruption = new AbortController();
    #isAway = false;
    #hasConnected = false;
    /** Whether an outage no longer ends the stream. A watch from the present would silently miss the writes in it. */
    #isPersistent: boolean;
    /** Since when the nodes have rejected every token of the function. */
    #rejectedSinceMs?: number;
    /** When a stream that is not persistent must have started. */
    #startDeadlineMs?: number;

    /** @param cursor The position from which the next connection resumes. */
    constructor(
        private readonly transport: Transport,
        private readonly keyspace: string,
        private readonly options: StreamOptions,
        private readonly state: StateSelection | undefined,
        public cursor: string | undefined,
    ) {
        this.#isPersistent = state !== undefined || cursor !== undefined;
    }

    get isClosed(): boolean {
        return this.#closing.signal.aborted || this.options.signal?.aborted === true;
    }

    readonly close = (): void => {
        this.#closing.abort();
        this.#interruption.abort();
    };

    async *follow(): AsyncGenerator<EventSourceMessage> {
        const { signal, pauseWhenHidden = false } = this.options;
        signal?.addEventListener('abort', this.close);
        observePage(pauseWhenHidden, this.#closing.signal, (isAway) => {
            if (isAway !== this.#isAway) this.#interruption.abort();
            this.#isAway = isAway;
        });
        try {
            let briefConnections = 0;
            while (!this.isClosed) {
                this.#interruption = new AbortController();
                const interrupted = this.#interruption.signal;
                const startMs = performance.now();
                if (this.#isAway) await new Promise((resolve) => interrupted.addEventListener('abort', resolve));
                else yield* this.#tryNodes(interrupted);
                briefConnections = performance.now() - startMs < STABLE_MS ? briefConnections + 1 : 0;
                await backoff(briefConnections, interrupted);
            }
        } finally {
            signal?.removeEventListener('abort', this.close);
            this.close();
        }
    }

    /** Tries the nodes until the timeout, and yields the events of the first connection that has any. */
    async *#tryNodes(interrupted: AbortSignal): AsyncGenerator<EventSourceMessage> {
        const { nodes, credentials } = this.transport.connection;
        const rejecting = new Set<Node>();
        let failure: UnavailableError | undefined;
        let failuresSinceGap = 0;
        for await (const turn of nodes.turns(this.transport.timeoutMs, interrupted)) {
            let hasProgressed = false;
            try {
                for await (const message of this.#connect(turn, interrupted)) {
                    hasProgressed = true;
                    this.#hasConnected = true;
                    this.#isPersistent = true;
                    this.#rejectedSinceMs = undefined;
                    yield message;
                }
                return;
            } catch (error) {
                if (interrupted.aborted) return;
                this.#startDeadlineMs ??= turn.call.deadlineMs;
                const retryMs = retryDelayMs(error, this.#isPersistent ? Infinity : this.#startDeadlineMs);
                if (retryMs !== undefined) {
                    this.options.onRetry?.(error as PolyarchError);
                    // Hiding and showing the page must not shorten the wait.
                    await sleep(retryMs, this.#closing.signal);
                    return;
                }
                if (this.state && this.cursor !== undefined && hasStatus(error, 400)) {
                    // The cursor of a stored view is damaged, or the node has no parts. A listing replaces the copy.
                    this.cursor = undefined;
                    return;
                }
                const isUnauthorized = credentials.isRenewable && hasStatus(error, 401);
                // The end of a token is no failure. The next connection renews the token.
                if (isUnauthorized && hasProgressed) return;
                const isGap = hasCode(error, ['watch-gap']);
                if (error instanceof UnavailableError) failure = clearer(failure, error);
                else if (!isMisdirected(error) && !isGap) throw error;
                if (isMisdirected(error)) rejecting.add(turn.node);
                else rejecting.delete(turn.node);
                if (!hasExpired(error)) this.#rejectedSinceMs = undefined;
                const isRejected = rejecting.size === nodes.count;
                if (isRejected && !(isUnauthorized && this.#outlasts(error))) throw error;
                this.options.onRetry?.(error as PolyarchError);
                if (hasProgressed || isRejected) return;
                this.#isPersistent ||= isGap;
                if (isGap || failuresSinceGap > 0) failuresSinceGap++;
            }
            if (failuresSinceGap === nodes.count) {
                yield { event: 'gap', data: '' };
                return;
            }
        }
        const isMisconfigured = !this.#hasConnected && isUntrusted(failure);
        const isFinal = !this.#isPersistent || isMisconfigured || failure instanceof SessionBehindError;
        if (isFinal && !interrupted.aborted) throw failure;
    }

    /**
     * Whether to try again after all nodes have rejected a new token. A cache in the function can keep a token that has
     * just expired by a node's clock, so a running stream keeps trying for one timeout.
     */
    #outlasts(rejection: unknown): boolean {
        if (!this.#hasConnected || !hasExpired(rejection)) return false;
        const nowMs = performance.now();
        this.#rejectedSinceMs ??= nowMs;
        return nowMs - this.#rejectedSinceMs < this.transport.timeoutMs;
    }

    /** Yields the events of one connection. It returns if it is interrupted, or a preferred node is up again. */
    async *#connect(turn: Turn, interrupted: AbortSignal): AsyncGenerator<EventSourceMessage> {
        const { nodes } = this.transport.connection;
        const { node } = turn;
        const controller = new AbortController();
        const messages: EventSourceMessage[] = [];
        const parser = createParser({ onEvent: (one) => messages.push({ ...one, data: one.data.trim() }) });
        if (interrupted.aborted) return;
        const interruption = new Promise<void>((resolve) => {
            const interrupt = () => resolve(controller.abort());
            interrupted.addEventListener('abort', interrupt, { signal: controller.signal });
        });
        const preferredBefore = nodes.preferred;
        try {
            // A token function can take any time, and must not delay the end of the stream.
            const response = await Promise.race([this.#open(turn, controller), interruption]);
            if (!response) return;
            const chunks = chunksOf(response, controller.signal);
            const preferred = Math.max(preferredBefore, nodes.preferred);
            while (nodes.preferred >= preferred || this.cursor === undefined) {
                const chunk = await this.#within(node, IDLE_MS_MAX, controller, chunks.next());
                if (interrupted.aborted) return;
                if (chunk.done) throw down(node, new UnavailableError('unreachable', `${node.url} ended the stream`));
                // The parser drops an event without data, such as an idle cursor. So each gets empty data lines.
                parser.feed(chunk.value.replaceAll('\n', '\ndata:\n'));
                for (const message of messages.splice(0)) {
                    if (message.event === 'problem') throw down(node, errorOf(parse(message.data) as ProblemObject));
                    yield message;
                    if (interrupted.aborted) return;
                }
                void this.transport.probe();
            }
        } finally {
            controller.abort();
        }
    }

    async #open(turn: Turn, controller: AbortController): Promise<Response> {
        const { http } = this.transport.connection;
        const { keyspace, cursor, state } = this;
        const { node } = turn;
        const { signal } = controller;
        const selection = { keyspace, prefix: this.options.prefix, state: state && 'true', ...state?.parameters };
        const path = `/v1/changes${query({ ...selection, after: cursor })}`;
        const wanted = state && { ...eventHeaders(state.form, state.inParts), ...state.headers };
        const request: Request = { method: 'GET', path, headers: wanted };
        const send = async (outgoing: Outgoing, silenceMs: number) => {
            signal.throwIfAborted();
            const within = <T>(step: Promise<T>) => this.#within(node, silenceMs, controller, step);
            const response = await within(http.fetch(node.url + path, { ...outgoing, signal }));
            const { status, headers } = response;
            const text = isSuccess(status) ? '' : (await within(replyOf(response))).text;
            return { status, header: (name: string) => headers.get(name) ?? undefined, text, response };
        };
        const { response } = await this.transport.attempt(turn, request, send);
        if (!response.body) throw new TypeError('watches and live views need a `fetch` whose responses have a `body`');
        return response;
    }

    /** Waits for a step of a connection, and aborts the connection if the node is silent for too long. */
    async #within<T>(node: Node, limitMs: number, controller: AbortController, step: Promise<T>): Promise<T> {
        let isSilent = false;
        const watchdog = new Watchdog(limitMs, (error) => {
            isSilent = true;
            controller.abort(error);
        });
        // A `fetch` of the program can ignore the signal, and the timer would then keep the process alive.
        const stop = () => watchdog.stop();
        controller.signal.addEventListener('abort', stop);
        try {
            return await step;
        } catch (error) {
            if (controller.signal.aborted && !isSilent) throw error;
            closeReusableConnections(node.url);
            throw down(node, networkError(node.url, error));
        } finally {
            controller.signal.removeEventListener('abort', stop);
            stop();
        }
    }
}

/** Lets `return` and `throw` end a generator that is waiting for an event. They would otherwise wait behind it. */
export function closable<T>(stream: Stream, generator: AsyncGenerator<T>): AsyncGenerator<T> {
    for (const name of ['return', 'throw'] as const) {
        const original = generator[name].bind(generator);
        generator[name] = (value: unknown) => {
            stream.close();
            return original(value);
        };
    }
    return generator;
}

function down(node: Node, error: PolyarchError): PolyarchError {
    if (error instanceof UnavailableError) markDown(node);
    return error;
}

function hasStatus(error: unknown, status: number): boolean {
    return error instanceof RejectedError && error.status === status;
}
