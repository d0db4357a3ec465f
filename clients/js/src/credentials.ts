// The token of a client, and its renewal.

import { RejectedError, UnavailableError } from './errors.js';
import { backoffMs, sleep } from './nodes.js';

/** The code of an `UnavailableError` whose cause is the token function, and no node. */
export const TOKEN_FUNCTION = 'token-function';
/** A call with a shorter timeout still waits this long for the function. */
const RENEWAL_MS_MIN = 2_000;

/** A token, or a function that returns one. The function is called again after a node has rejected its token. */
export type Token = string | (() => string | Promise<string>);

/** One result of the function. */
export interface Bearer {
    readonly authorization: string;
    wasAccepted: boolean;
}

/** One call of the function, which all requests wait for. */
interface Renewal {
    result: Promise<Bearer>;
    resolve(bearer: Bearer): void;
    reject(error: unknown): void;
}

/** It reads no expiry from a token, because the clock of a user's device can be wrong. Only nodes decide. */
export class Credentials {
    readonly #source?: () => string | Promise<string>;
    #current?: Bearer;
    #renewal?: Renewal;
    /** The calls of the function since a node last accepted one of its tokens. */
    #failures = 0;
    #pausedUntilMs = 0;

    constructor(token?: Token) {
        if (typeof token === 'function') this.#source = token;
        else if (token !== undefined) this.#current = bearerOf(token);
    }

    get isRenewable(): boolean {
        return this.#source !== undefined;
    }

    /** The token for the next request. If it is `undefined` and `isRenewable`, the request must `renew`. */
    get current(): Bearer | undefined {
        return this.#current;
    }

    /** Waits for a token. Throws the error of the function, or `UnavailableError` if the function hangs. */
    async renew(timeoutMs: number, signal?: AbortSignal): Promise<Bearer> {
        const pauseMs = this.#pausedUntilMs - performance.now();
        if (pauseMs > 0) await sleep(pauseMs, signal);
        signal?.throwIfAborted();
        if (this.#current) return this.#current;

        const renewal = this.#renewal ?? this.#start();
        const limitMs = Math.max(timeoutMs, RENEWAL_MS_MIN);
        const timer = setTimeout(() => {
            const message = `the function \`token\` did not return within ${limitMs} ms`;
            this.#fail(renewal, new UnavailableError(TOKEN_FUNCTION, message));
        }, Math.min(limitMs, 2 ** 31 - 1));
        // The timer of a stream that has ended must not keep the process alive.
        const stop = () => clearTimeout(timer);
        signal?.addEventListener('abort', stop);
        try {
            return await renewal.result;
        } finally {
            signal?.removeEventListener('abort', stop);
            stop();
        }
    }

    accept(bearer: Bearer): void {
        if (bearer.wasAccepted) return;
        bearer.wasAccepted = true;
        this.#failures = 0;
    }

    /** Lets the next request call the function, unless the rejected token was already replaced. */
    discard(rejected: Bearer | undefined): void {
        if (!rejected || rejected !== this.#current) return;
        this.#current = undefined;
        if (!rejected.wasAccepted) this.#pause();
    }

    #start(): Renewal {
        const renewal = {} as Renewal;
        renewal.result = new Promise((resolve, reject) => Object.assign(renewal, { resolve, reject }));
        this.#renewal = renewal;
        void this.#invoke(renewal);
        return renewal;
    }

    async #invoke(renewal: Renewal): Promise<void> {
        try {
            const bearer = bearerOf(await this.#source!());
            // The token of a call that took too long is still used, unless a later call was faster.
            this.#current ??= bearer;
            this.#renewal?.resolve(this.#current);
            this.#renewal = undefined;
        } catch (error) {
            this.#fail(renewal, error);
        }
    }

    #fail(renewal: Renewal, error: unknown): void {
        if (renewal !== this.#renewal) return;
        this.#renewal = undefined;
        this.#pause();
        renewal.reject(error);
    }

    #pause(): void {
        this.#pausedUntilMs = performance.now() + backoffMs(this.#failures++);
    }
}

export function hasExpired(error: unknown): error is RejectedError & { reason: 'expired' } {
    return error instanceof RejectedError && error.status === 401 && error.reason === 'expired';
}

export function headerValue(option: string, value: string): string {
    if (typeof value !== 'string' || !/^[!-~]+$/.test(value.trim())) {
        throw new TypeError(`\`${option}\` must be one word of ASCII characters`);
    }
    return value.trim();
}

function bearerOf(token: string): Bearer {
    return { authorization: `Bearer ${headerValue('token', token)}`, wasAccepted: false };
}
