// Single requests, and calls that move to the next node.

import { closeReusableConnections } from '#runtime';
import { byteLength } from './bytes.js';
import { type Bearer, type Credentials, hasExpired, TOKEN_FUNCTION } from './credentials.js';
import {
    errorFrom,
    errorOf,
    isMisdirected,
    needsOthers,
    RejectedError,
    SessionBehindError,
    UnavailableError,
    UnreplicatedError,
} from './errors.js';
import { type Http, LostAttempt, type Outgoing, type Reply } from './http.js';
import { isObject, parse } from './json.js';
import { recordRetryAfter, retryDelayMs } from './limits.js';
import { avoid, clearer, markDown, type Node, type Nodes, recordResponse, sleep, type Turn } from './nodes.js';
import type { Queue, Queuing } from './queue.js';
import type { Session } from './session.js';
import { LARGE_BODY_BYTES, Upload } from './uploads.js';
import type { ProblemObject } from './wire.js';

/** The time that a response may take beyond the node's own wait. */
const GRACE_MS = 2_000;
const WAIT_MS_MIN = 100;
const WAIT_MS_MAX = 60_000;
/** An upload at this speed is not mistaken for a silent node. */
const UPLOAD_BYTES_PER_MS = 16;
/** A read that every user may make, and that waits for the session's writes. */
const PROBE: Request = { method: 'GET', path: '/v1/keyspaces' };
const PROBE_WAIT_MS = 1_000;
/** How long a call waits for the probes that it started, so that an idle client returns with its next call. */
const PROBE_DELAY_MS_MAX = 250;

/** The options that `Client.withOptions` can change. */
export interface CallOptions {
    /** How long a request is retried. Default: 15,000. */
    timeoutMs?: number;
    /**
     * The members that must have a write on disk before it is acknowledged. Default: 1.
     *
     * It also applies to schema changes and conflict resolutions.
     */
    writeConcern?: number | 'majority' | 'all';
    /** Reads certified keyspaces without a quorum. */
    stale?: boolean;
}

/** What all clients of one `connect` share. */
export interface Connection {
    nodes: Nodes;
    http: Http;
    credentials: Credentials;
    headers: Record<string, string>;
    queue: Queue;
    /** The member that last read or wrote data. */
    lastServerId?: number;
    /** Why the last call found no node, unless a node has served a call since. */
    outage?: { failure: UnavailableError; session: Session };
    /** The lanes whose last call waited in vain for other nodes. */
    stalled: Set<string>;
}

export interface Request {
    method: Outgoing['method'];
    path: string;
    body?: string;
    headers?: Record<string, string>;
    /** For a route that accepts no session token. */
    isSessionless?: boolean;
    /** For a request that another node cannot continue, which gets the rest of the timeout instead of a share. */
    isLastAttempt?: boolean;
    /** For a write in doubt. A node's 503 then means that another member is down. */
    isRepeated?: boolean;
    /** A code of 503 that is no fault of the node. The attempt then returns `undefined`. */
    tolerated?: string;
    /** Receives the body of a successful response. */
    beforeParse?: (text: string) => Promise<void>;
}

/** Sends a request in some way, and returns the response, or at least its head. */
type Sender<T extends Reply> = (outgoing: Outgoing, silenceMs: number) => Promise<T>;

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

    read<T>(request: Request, lane = 'read'): Promise<T> {
        return this.call({ lane }, (turn) => this.send<T>(turn, request));
    }

    /** Waits in the queue, and then runs `failOver`. */
    async call<T>({ lane, waitedMs = 0, isUpload }: Queuing, attempt: (turn: Turn) => Promise<T>): Promise<T> {
        const { nodes, queue, stalled } = this.connection;
        const slot = queue.enter(lane, isUpload);
        try {
            if (slot) waitedMs += await this.waitFor(slot);
            if (nodes.preferred > 0) {
                const probes = this.probe();
                if (probes.length > 0) await briefly(Promise.all(probes));
            }
            // A long queue must not need one timeout for every few calls to fail.
            return await this.failOver(lane, attempt, stalled.has(lane) ? this.timeoutMs - waitedMs : this.timeoutMs);
        } finally {
            queue.leave(lane, isUpload);
        }
    }

    /**
     * Waits for other calls, and returns how long that took. If it takes a whole timeout and they found no node, this
     * call fails without its own.
     */
    async waitFor(others: Promise<unknown>): Promise<number> {
        const startMs = performance.now();
        await others;
        const waitedMs = performance.now() - startMs;
        const { outage } = this.connection;
        if (!outage || waitedMs < this.timeoutMs) return waitedMs;
        const { code, message } = outage.failure;
        if (!(outage.failure instanceof SessionBehindError)) throw new UnavailableError(code, message);
        if (outage.session === this.session) throw new SessionBehindError(code, message);
        return waitedMs;
    }

    /** Runs an attempt at each node in turn, while it throws `UnavailableError` or another node may serve it. */
    async failOver<T>(lane: string, attempt: (turn: Turn) => Promise<T>, timeoutMs = this.timeoutMs): Promise<T> {
        const { nodes, stalled } = this.connection;
        let failure: UnavailableError | undefined;
        let rejections: Map<Node, unknown> | undefined;
        let isolated: Set<Node> | undefined;
        // `nodes.turns` would add several promises to every call.
        for (const turn of nodes.schedule(timeoutMs, undefined, lane)) {
            if (typeof turn === 'number') {
                await sleep(turn);
                continue;
            }
            try {
                const result = await attempt(turn);
                this.connection.outage = undefined;
                stalled.delete(lane);
                return result;
            } catch (error) {
                if (isTokenFailure(error)) {
                    this.connection.outage = { failure: error, session: this.session };
                    throw error;
                }
                const isAnswer = error instanceof RejectedError || error instanceof UnreplicatedError;
                if (isAnswer && !isMisdirected(error)) {
                    this.connection.outage = undefined;
                    if (error instanceof UnreplicatedError) stalled.add(lane);
                    else stalled.delete(lane);
                }
                rejections ??= new Map();
                isolated ??= new Set();
                if (needsOthers(error)) isolated.add(turn.node);
                else isolated.delete(turn.node);
                if (error instanceof UnavailableError) failure = clearer(failure, error);
                else if (!isMisdirected(error)) throw error;
                if (isMisdirected(error)) rejections.set(turn.node, error);
                else rejections.delete(turn.node);
                if (rejections.size === nodes.count) throw error;
            }
        }
        if (isolated?.size) stalled.add(lane);
        this.connection.outage = failure && !isolated?.size ? { failure, session: this.session } : undefined;
        // A program can log in again after an expiry, so the absence of another node must not hide it.
        const expiry = failure?.code === 'unreachable' ? [...rejections!.values()].find(hasExpired) : undefined;
        throw expiry ?? failure;
    }

    /** Starts to check whether nodes that the client prefers are up again, and have the session's writes. */
    probe(): Promise<void>[] {
        return this.connection.nodes.probe(async (node) => {
            const call = { deadlineMs: Infinity, lane: 'probe', renewalRound: 0 };
            try {
                await this.send({ node, shareMs: PROBE_WAIT_MS, round: 0, call }, PROBE);
            } catch (error) {
                // A proxy can forbid this route.
                if (!(error instanceof RejectedError) || isMisdirected(error)) throw error;
                node.isDown = false;
            }
        });
    }

    /** Makes one attempt, and returns the JSON of the response. */
    async send<T>(turn: Turn, request: Request): Promise<T> {
        const { url } = turn.node;
        const { status, text } = await this.attempt(turn, request, (outgoing, silenceMs) => {
            return this.connection.http.exchange(url, request.path, outgoing, silenceMs);
        });
        if (!isSuccess(status) || (text === '' && request.method !== 'GET')) return undefined as T;
        if (request.beforeParse) await request.beforeParse(text);
        try {
            return parse(text) as T;
        } catch (cause) {
            markDown(turn.node);
            throw new LostAttempt('unreachable', `${url} sent no JSON; is it a node's HTTP port?`, { cause });
        }
    }

    /** Makes one attempt, again after a 429 or with a renewed token, and records the state of the node. */
    async attempt<T extends Reply>(turn: Turn, request: Request, sender: Sender<T>): Promise<T> {
        const { credentials } = this.connection;
        const { node, call } = turn;
        const bearer = credentials.current ?? (credentials.isRenewable ? await this.#renewToken(turn) : undefined);
        const startMs = performance.now();
        const reply = await this.#exchange(turn, request, bearer?.authorization, sender);
        if (bearer && reply.status !== 401) credentials.accept(bearer);
        if (isSuccess(reply.status)) {
            if (!request.isSessionless) {
                node.isDown = false;
                node.avoidedUntilMs.delete(call.lane);
            }
            return reply;
        }
        const failure = failureOf(node.url, reply);
        if (reply.status === 401 && credentials.isRenewable && mayRenew(turn, failure)) {
            call.renewalRound = turn.round;
            credentials.discard(bearer);
            return this.attempt(turn, request, sender);
        }
        recordRetryAfter(failure, reply, node);
        const retryMs = retryDelayMs(failure, call.deadlineMs);
        // A stream reports the error, and waits by itself.
        if (retryMs !== undefined && call.lane !== 'stream' && request !== PROBE) {
            await sleep(retryMs);
            // The token can have expired meanwhile.
            call.renewalRound = undefined;
            return this.attempt(turn, request, sender);
        }
        if (failure instanceof UnavailableError) {
            if (failure.code === request.tolerated) return reply;
            // A probe does not see a cause such as a full disk, so calls must not spend most of their time on it.
            const delayMs = failure.code === 'behind' ? 0 : 4 * (performance.now() - startMs);
            if (!request.isRepeated || failure instanceof LostAttempt) {
                if (needsOthers(failure)) avoid(node, call.lane, delayMs);
                else markDown(node, delayMs);
            }
        } else if (isMisdirected(failure) && !hasExpired(failure)) {
            markDown(node);
        }
        throw failure;
    }

    async #renewToken({ call }: Turn): Promise<Bearer> {
        try {
            return await this.connection.credentials.renew(this.timeoutMs, call.signal);
        } catch (cause) {
            if (call.lane !== 'stream' || isTokenFailure(cause)) throw cause;
            // A stream outlasts an outage, and a page that is offline cannot fetch its token either.
            const message = `the function \`token\` failed: ${errorFrom(cause).message}`;
            throw new UnavailableError(TOKEN_FUNCTION, message, { cause });
        }
    }

    async #exchange<T extends Reply>(turn: Turn, request: Request, token: string | undefined, sender: Sender<T>) {
        const { node, shareMs, call } = turn;
        const { method, body, isSessionless } = request;
        const { carried } = this.session;
        const limitMs = Math.min(call.deadlineMs - performance.now(), request.isLastAttempt ? Infinity : shareMs);
        const waitMs = Math.ceil(Math.min(Math.max(limitMs, WAIT_MS_MIN), WAIT_MS_MAX));
        const bytes = body === undefined ? 0 : byteLength(body);
        const silenceMs = Math.min(this.timeoutMs, waitMs + bytes / UPLOAD_BYTES_PER_MS) + GRACE_MS;
        const headers: Record<string, string> = Object.assign({}, this.connection.headers, request.headers);
        if (token !== undefined) headers.Authorization = token;
        if (body !== undefined) headers['Content-Type'] = 'application/json';
        if (!isSessionless) {
            headers['Polyarch-Token'] = carried.token;
            headers['Polyarch-Timeout-Ms'] = String(waitMs);
        }
        const upload = bytes > LARGE_BODY_BYTES ? this.#watchUpload(node, token, bytes, silenceMs) : undefined;
        let reply: T;
        try {
            reply = await sender({ method, headers, body, upload }, silenceMs);
        } catch (error) {
            if (error instanceof UnavailableError) {
                markDown(node);
                closeReusableConnections(node.url);
            }
            throw error;
        } finally {
            upload?.end();
        }
        recordResponse(node, reply.header('date'));
        this.connection.nodes.home ??= reply.header('polyarch-server-id');
        const sessionToken = isSessionless || request === PROBE ? undefined : reply.header('polyarch-token');
        if (sessionToken) this.connection.lastServerId = Number(reply.header('polyarch-server-id')) || undefined;
        try {
            if (sessionToken) this.session.advance(carried, sessionToken, isSuccess(reply.status));
        } catch (cause) {
            throw new LostAttempt('unreachable', `${node.url} sent an invalid session token`, { cause });
        }
        return reply;
    }

    #watchUpload({ url }: Node, token: string | undefined, bytes: number, silenceMs: number): Upload {
        const headers = { ...this.connection.headers, ...(token && { Authorization: token }) };
        const probe = () => this.connection.http.exchange(url, '/v1/me', { method: 'GET', headers }, silenceMs);
        return new Upload(bytes, silenceMs, probe);
    }
}

export function isSuccess(status: number): boolean {
    return status >= 200 && status < 300;
}

/** Whether no request was sent, because the token function gave no token. */
export function isTokenFailure(error: unknown): error is UnavailableError & { code: typeof TOKEN_FUNCTION } {
    return error instanceof UnavailableError && error.code === TOKEN_FUNCTION;
}

/** A call renews its token once. While it waits for a node, the new token can expire too. */
function mayRenew({ round, call }: Turn, rejection: Error): boolean {
    return call.renewalRound === undefined || (call.renewalRound < round && hasExpired(rejection));
}

async function briefly(probes: Promise<unknown>): Promise<void> {
    const controller = new AbortController();
    await Promise.race([probes, sleep(PROBE_DELAY_MS_MAX, controller.signal)]);
    controller.abort();
}

function failureOf(url: string, { status, text }: Reply): Error {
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
