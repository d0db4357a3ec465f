// What differs between Node.js and browsers.

import { AsyncLocalStorage } from 'node:async_hooks';
import { dispatch } from './dispatch.js';
import { globalDispatcher, initGlobalDispatcher, overHttp1 } from './dispatchers.js';
import { fetching, type Http } from './http.js';
import { trackConnections } from './sockets.js';

export { closeReusableConnections } from './sockets.js';

/** `undefined` if `fetch` was replaced before this import. The function of Node.js only loads undici and calls it. */
const BUILT_IN_FETCH = String(globalThis.fetch).includes('internal/deps/undici') ? globalThis.fetch : undefined;

/** A session token grows with the origins of a cluster. The default of undici is 16 KiB. */
const HEADER_BYTES_MAX = 64 << 10;

/** Whether `fetch` can send a POST twice. */
export const REPEATS_REQUESTS: boolean = false;

/** The calls with a large body that run concurrently. */
export const UPLOADS_MAX: number = Infinity;

/** `fetch` decompresses in other threads, so a view could not tell whether it has all events that have arrived. */
export const VIEW_HEADERS: Record<string, string> = { 'Accept-Encoding': 'identity' };

/** The transport of a client with these options. */
export function createHttp(ca: string | undefined, ownFetch: typeof fetch | undefined): Http {
    initGlobalDispatcher();
    trackConnections();
    if (ca !== undefined) return trustingHttp(ca);
    // Some frameworks cache what `fetch` returns, unless it has this option.
    const fallback = fetching(overHttp1(ownFetch ?? fetch), 'no-store');
    // A program that has replaced `fetch` expects to see the requests. Bun and Deno have no complete undici.
    if (ownFetch || fetch !== BUILT_IN_FETCH || 'Bun' in globalThis || 'Deno' in globalThis) return fallback;
    const exchange: Http['exchange'] = (...words) => {
        const dispatcher = globalDispatcher();
        return dispatcher ? dispatch(dispatcher, ...words) : fallback.exchange(...words);
    };
    return { exchange, fetch: fallback.fetch };
}

/** Trusts only the certificates `ca`. They are a setting of a dispatcher, so this transport has its own. */
function trustingHttp(ca: string): Http {
    let loading: Promise<Http> | undefined;
    const load = async (): Promise<Http> => {
        const undici = await import('undici');
        const dispatcher = new undici.Agent({ allowH2: false, maxHeaderSize: HEADER_BYTES_MAX, connect: { ca } });
        const trusting = (url: string, init: object) => undici.fetch(url, { ...init, dispatcher });
        const { fetch } = fetching(trusting as unknown as typeof globalThis.fetch);
        return { exchange: (...words) => dispatch(dispatcher, ...words), fetch };
    };
    // It throws synchronously, because a stream would retry after a rejection.
    const ready = () => {
        checkNoProxy();
        return (loading ??= load());
    };
    return {
        exchange: (...words) => ready().then((http) => http.exchange(...words)),
        fetch: (url, init) => ready().then((http) => http.fetch(url, init)),
    };
}

function checkNoProxy(): void {
    const name = globalDispatcher()?.constructor.name ?? 'Agent';
    // A bundler can decorate the name of a class.
    if (/^_?Agent\d*$/.test(name)) return;
    throw new TypeError(
        `\`ca\` would bypass the program's global dispatcher (${name}), so the request was not sent; ` +
            'omit `ca`, and trust the CA in that dispatcher or with NODE_EXTRA_CA_CERTS',
    );
}

/** A value that the code which a function calls can read, also after an `await`. */
export class Scope<T> {
    readonly #storage = new AsyncLocalStorage<T>();

    get current(): T | undefined {
        return this.#storage.getStore();
    }

    async run<R>(value: T, body: () => R | Promise<R>): Promise<R> {
        return this.#storage.run(value, body);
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
