// One HTTP request, and the limit on its silence.

import { UnavailableError } from './errors.js';
import type { Upload } from './uploads.js';

/** A timer that is this late shows that the program was blocked or suspended, and has not read its sockets. */
const STALL_MS = 250;
const AFTER_STALL_MS = 2_000;

export interface Outgoing {
    method: 'GET' | 'POST' | 'PUT' | 'DELETE';
    headers: Record<string, string>;
    body?: string;
    /** The progress of a large body. */
    upload?: Upload;
}

export interface Reply {
    status: number;
    /** Takes a name in lower case. */
    header(name: string): string | undefined;
    text: string;
}

/** How a client reaches its nodes. */
export interface Http {
    /** Rejects with `UnavailableError`, which is a `LostAttempt` if the request may have been sent. */
    exchange(url: string, path: string, outgoing: Outgoing, silenceMs: number): Promise<Reply>;
    /** For streams. It follows no redirect, which would send a request to an unknown place. */
    fetch(url: string, init: RequestInit): Promise<Response>;
}

/** A failed attempt whose request may have taken effect. */
export class LostAttempt extends UnavailableError {}

/** Calls a function when a node has been silent for too long. */
export class Watchdog {
    readonly #limitMs: number;
    readonly #expire: (error: Error) => void;
    readonly #upload?: Upload;
    #timer?: ReturnType<typeof setTimeout>;
    #progressMs = performance.now();
    #hasStalled = false;

    constructor(limitMs: number, expire: (error: Error) => void, upload?: Upload) {
        this.#upload = upload;
        this.#limitMs = limitMs;
        this.#expire = expire;
        this.#wait(limitMs);
    }

    progress(): void {
        this.#progressMs = performance.now();
    }

    stop(): void {
        clearTimeout(this.#timer);
    }

    #wait(delayMs: number): void {
        const dueMs = performance.now() + delayMs;
        this.#timer = setTimeout(() => this.#check(dueMs), delayMs);
    }

    #check(dueMs: number): void {
        const nowMs = performance.now();
        const leftMs = Math.max(this.#progressMs, this.#upload?.progressMs ?? 0) + this.#limitMs - nowMs;
        if (leftMs > 0) return this.#wait(leftMs);
        if (this.#hasStalled || nowMs - dueMs < STALL_MS) return this.#expire(new Error('no response in time'));
        this.#hasStalled = true;
        this.#wait(AFTER_STALL_MS);
    }
}

/** Sends all requests with a `fetch`. */
export function fetching(fetch: typeof globalThis.fetch, cache?: 'no-store'): Http {
    const send: Http['fetch'] = (url, init) => fetch(url, { ...init, ...(cache && { cache }), redirect: 'manual' });
    const exchange: Http['exchange'] = async (url, path, { upload, ...outgoing }, silenceMs) => {
        const controller = new AbortController();
        const watchdog = new Watchdog(silenceMs, (error) => controller.abort(error), upload);
        try {
            const response = await send(url + path, { ...outgoing, signal: controller.signal });
            watchdog.progress();
            return await replyOf(response, () => watchdog.progress());
        } catch (error) {
            throw networkError(url, error);
        } finally {
            watchdog.stop();
        }
    };
    return { exchange, fetch: send };
}

export async function replyOf(response: Response, onProgress?: () => void): Promise<Reply> {
    let text = response.body ? '' : await response.text();
    for await (const chunk of chunksOf(response)) {
        text += chunk;
        onProgress?.();
    }
    return { status: response.status, header: (name) => response.headers.get(name) ?? undefined, text };
}

/** The body as it arrives. */
export async function* chunksOf({ body }: Response, signal?: AbortSignal): AsyncGenerator<string, void> {
    if (!body) return;
    const decoder = new TextDecoder();
    if (!body.getReader) {
        // The body of node-fetch is a stream of Node.js.
        for await (const chunk of body as AsyncIterable<Uint8Array>) yield decoder.decode(chunk, { stream: true });
        return;
    }
    const reader = body.getReader();
    signal?.addEventListener('abort', () => void reader.cancel().catch(() => {}));
    for (let chunk = await reader.read(); !chunk.done; chunk = await reader.read()) {
        yield decoder.decode(chunk.value, { stream: true });
    }
}

/** Node.js reports whether a connection was made. Browsers do not, so there every failure may have sent the request. */
export function networkError(url: string, error: unknown, isUnsent = false): UnavailableError {
    const cause = ((error as Error).cause ?? error) as Error & { code?: unknown; syscall?: unknown };
    const isUnconnected =
        ['ECONNREFUSED', 'UND_ERR_CONNECT_TIMEOUT'].includes(String(cause.code)) ||
        ['connect', 'getaddrinfo'].includes(String(cause.syscall));
    const Failure = isUnsent || isUnconnected ? UnavailableError : LostAttempt;
    return new Failure('unreachable', `${url} is unreachable: ${cause.message || cause.code}`, { cause: error });
}

/** Whether Node.js did not accept the certificate of a node. */
export function isUntrusted(error: unknown): boolean {
    if (!(error instanceof Error)) return false;
    return /CERT|UNABLE_TO_VERIFY/.test(String((error as { code?: unknown }).code)) || isUntrusted(error.cause);
}
