// What differs between Node.js and browsers.

import { AsyncLocalStorage } from 'node:async_hooks';
import type { Dispatcher } from 'undici';
import { dispatch } from './dispatch.js';
import { fetching, type Http } from './http.js';

type Undici = Pick<typeof import('undici'), 'Agent' | 'fetch' | 'getGlobalDispatcher'>;

/** `undefined` if `fetch` was replaced before this import. The function of Node.js only loads undici and calls it. */
const BUILT_IN_FETCH = /undici/i.test(String(globalThis.fetch)) ? globalThis.fetch : undefined;

/** Whether `fetch` can send a POST twice. */
export const REPEATS_REQUESTS: boolean = false;

/** The calls with a large body that run concurrently. */
export const UPLOADS_MAX: number = Infinity;

/** `fetch` decompresses in other threads, so a view could not tell whether it has all events that have arrived. */
export const VIEW_HEADERS: Record<string, string> = { 'Accept-Encoding': 'identity' };

/** Some frameworks cache what `fetch` returns, unless it has this option. */
export const FETCH_CACHE: 'no-store' | undefined = 'no-store';

/** The transport of a client without the option `fetch`. It trusts only the certificates `ca`, if they are given. */
export function defaultHttp(ca?: string): Http {
    const fallback = fetching(fetch, FETCH_CACHE);
    // A program that has replaced `fetch` expects to see the requests. Bun and Deno have no complete undici.
    if (ca === undefined && (fetch !== BUILT_IN_FETCH || 'Bun' in globalThis || 'Deno' in globalThis)) return fallback;
    let http: Http | undefined;
    const load = async () => {
        try {
            return (http ??= undiciHttp(await import('undici'), ca, fallback));
        } catch (error) {
            // undici does not load in some bundles.
            if (ca !== undefined) throw error;
            return (http = fallback);
        }
    };
    return {
        exchange: (...words) => http?.exchange(...words) ?? load().then(() => http!.exchange(...words)),
        fetch: async (url, init) => (http ?? (await load())).fetch(url, init),
    };
}

/** The global dispatcher is that of `fetch`, so it has the program's proxy, and all clients share its connections. */
function undiciHttp(undici: Undici, ca: string | undefined, fallback: Http): Http {
    if (ca === undefined) {
        return { exchange: (...words) => dispatch(undici.getGlobalDispatcher(), ...words), fetch: fallback.fetch };
    }
    const dispatcher: Dispatcher = new undici.Agent({ connect: { ca } });
    const trusting = (url: string, init: object) => undici.fetch(url, { ...init, dispatcher });
    const { fetch } = fetching(trusting as unknown as typeof globalThis.fetch);
    return { exchange: (...words) => dispatch(dispatcher, ...words), fetch };
}

/** A value that the code which a function calls can read, also after an `await`. */
export class Scope<T> {
    readonly #storage = new AsyncLocalStorage<T>();
    #running = 0;

    get current(): T | undefined {
        return this.#storage.getStore();
    }

    async run<R>(value: T, body: () => R | Promise<R>): Promise<R> {
        this.#running++;
        try {
            return await this.#storage.run(value, body);
        } finally {
            // While the storage is enabled, it slows every promise of the process.
            if (--this.#running === 0) this.#storage.disable();
        }
    }
}

export function utf8Length(text: string): number {
    return Buffer.byteLength(text);
}

/** Resolves after the data that has reached the sockets was read. */
export function afterInput(): Promise<void> {
    return new Promise((resolve) => setImmediate(() => setImmediate(resolve)));
}

/** Reports whether a stream must give up its connection, now and at each change, until the signal is aborted. */
export const observePage: (whenHidden: boolean, signal: AbortSignal, report: (isAway: boolean) => void) => void =
    () => {};
