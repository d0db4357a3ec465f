// Single requests, and reads that move to the next node.

import { errorOf, isMisdirected, UnavailableError } from './errors.js';
import { isObject, parse } from './json.js';
import { clearer, type Node, type Nodes, type Turn } from './nodes.js';
import type { Session } from './session.js';
import type { ProblemObject } from './wire.js';

/** The time that a response may take beyond the node's own wait. */
const GRACE_MS = 2_000;

/** The options that `Client.withOptions` can change. */
export interface CallOptions {
    /** How long a request is retried. Default: 15,000. */
    timeoutMs?: number;
    /** The members that must have a write of keys on disk before it is acknowledged. Default: 1. */
    writeConcern?: number | 'majority' | 'all';
    /** Reads certified keyspaces without a quorum. */
    stale?: boolean;
}

/** What all clients of one `connect` share. */
export interface Connection {
    nodes: Nodes;
    fetch: typeof fetch;
    headers: Record<string, string>;
}

export interface Request {
    method: 'GET' | 'POST' | 'PUT' | 'DELETE';
    path: string;
    body?: string;
    headers?: Record<string, string>;
    /** For a route that accepts no session token. */
    isSessionless?: boolean;
}

/** A failed attempt whose request may have taken effect. */
export class LostAttempt extends UnavailableError {}

export class Transport {
    readonly timeoutMs: number;

    constructor(
        readonly connection: Connection,
        readonly session: Session,
        readonly options: CallOptions,
    ) {
        this.timeoutMs = options.timeoutMs ?? 15_000;
        if (!(this.timeoutMs > 0)) throw new TypeError('`timeoutMs` must be a positive number');
    }

    turns(): AsyncGenerator<Turn> {
        return this.connection.nodes.turns(this.timeoutMs);
    }

    /** Runs an attempt at each node in turn, while it throws `UnavailableError` or another node may serve it. */
    async failOver<T>(attempt: (turn: Turn) => Promise<T>): Promise<T> {
        let failure: UnavailableError | undefined;
        const rejecting = new Set<Node>();
        for await (const turn of this.turns()) {
            try {
                return await attempt(turn);
            } catch (error) {
                if (error instanceof UnavailableError) failure = clearer(failure, error);
                else if (isMisdirected(error)) rejecting.add(turn.node);
                else throw error;
                if (rejecting.size === this.connection.nodes.count) throw error;
            }
        }
        throw failure;
    }

    read<T>(request: Request): Promise<T> {
        return this.failOver((turn) => this.send<T>(turn, request));
    }

    /** Makes one attempt, and returns the JSON of the response. */
    async send<T>(turn: Turn, request: Request): Promise<T> {
        let text = '';
        for await (const chunk of this.receive(turn, request)) text += chunk;
        try {
            return (text === '' && request.method !== 'GET' ? undefined : parse(text)) as T;
        } catch (cause) {
            throw new LostAttempt('unreachable', `${turn.node.url} sent no JSON; is it a node's HTTP port?`, { cause });
        }
    }

    /** Makes one attempt, and yields the body as it arrives. The attempt fails if the node is silent for too long. */
    async *receive(turn: Turn, request: Request, idleMs = 0, signal?: AbortSignal): AsyncGenerator<string> {
        const controller = new AbortController();
        const abort = () => controller.abort(new Error('no response in time'));
        const within = async <T>(limitMs: number, step: Promise<T>): Promise<T> => {
            const timer = setTimeout(abort, limitMs + GRACE_MS);
            try {
                return await step;
            } catch (error) {
                throw networkError(turn.node.url, error);
            } finally {
                clearTimeout(timer);
            }
        };
        signal?.throwIfAborted();
        signal?.addEventListener('abort', abort);
        try {
            const response = await within(turn.waitMs, this.#fetch(turn, request, controller.signal));
            if (!response.ok) throw failureOf(turn.node.url, response, await within(turn.waitMs, response.text()));
            const reader = response.body?.getReader();
            const decoder = new TextDecoder();
            while (reader) {
                const chunk = await within(Math.max(turn.waitMs, idleMs), reader.read());
                if (chunk.done) return;
                yield decoder.decode(chunk.value, { stream: true });
            }
        } catch (error) {
            if (error instanceof UnavailableError) turn.node.respondedMs = -Infinity;
            throw error;
        } finally {
            signal?.removeEventListener('abort', abort);
            controller.abort();
        }
    }

    async #fetch({ node, waitMs }: Turn, request: Request, signal: AbortSignal): Promise<Response> {
        const { fetch } = this.connection;
        const { method, path, body } = request;
        const carried = this.session.token;
        const headers: Record<string, string> = { ...this.connection.headers, ...request.headers };
        if (body !== undefined) headers['Content-Type'] = 'application/json';
        if (!request.isSessionless) {
            headers['Polyarch-Token'] = carried;
            headers['Polyarch-Timeout-Ms'] = String(waitMs);
        }
        // A browser's cache could return an old listing, and a redirect would send a write to an unknown place.
        const init = { method, headers, body, signal, cache: 'no-store', redirect: 'manual' } as const;
        const response = await fetch(node.url + path, init);
        node.respondedMs = performance.now();
        node.clockAheadMs = Date.parse(response.headers.get('Date') ?? '') - Date.now() || 0;
        const token = response.headers.get('Polyarch-Token');
        if (!token || request.isSessionless) return response;
        // The token of an error can name only a repeated write, which is older than the carried token.
        if (response.ok) this.session.advance(carried, token);
        else this.session.join(token);
        return response;
    }
}

function failureOf(url: string, response: Response, text: string): Error {
    const { status } = response;
    const problem = problemIn(text);
    const detail = `${url} responded with status ${status}`;
    // Only a node's own 503 and 507 promise that nothing was written. A proxy may have passed the request on.
    const isDefinite = problem !== undefined && (status === 503 || status === 507 || problem.code === 'unreplicated');
    if (isDefinite || (status >= 400 && status < 500)) return errorOf(problem ?? { code: 'http', status, detail });
    return new LostAttempt(problem?.code ?? 'unreachable', problem?.detail ?? detail);
}

function problemIn(text: string): ProblemObject | undefined {
    try {
        const body: unknown = JSON.parse(text);
        const isProblem = isObject(body) && String(body.type).startsWith('urn:polyarch:problem:');
        return isProblem ? (body as unknown as ProblemObject) : undefined;
    } catch {
        return undefined;
    }
}

/** Node.js reports whether a connection was made. Browsers do not, so there every failure may have sent the request. */
function networkError(url: string, error: unknown): UnavailableError {
    const cause = ((error as Error).cause ?? error) as Error & { code?: unknown; syscall?: unknown };
    const isUnsent =
        ['ECONNREFUSED', 'UND_ERR_CONNECT_TIMEOUT'].includes(String(cause.code)) ||
        ['connect', 'getaddrinfo'].includes(String(cause.syscall));
    const Failure = isUnsent ? UnavailableError : LostAttempt;
    return new Failure('unreachable', `${url} is unreachable: ${cause.message || cause.code}`, { cause: error });
}
