// Replaces runtime-node.ts outside Node.js.

import { fetching, type Http } from './http.js';

/** A browser silently repeats a request whose kept-alive connection closes without a response. */
export const REPEATS_REQUESTS = true;

/** The probes of uploads need one of the browser's six connections. */
export const UPLOADS_MAX = 2;

export const VIEW_HEADERS: Record<string, string> = {};

export function createHttp(ca: string | undefined, ownFetch: typeof fetch | undefined): Http {
    if (ca !== undefined) {
        throw new TypeError('`ca` needs Node.js; add the CA to the certificates that the browser trusts');
    }
    // With `no-store`, a browser sends a CORS preflight for every request. A node's responses forbid caching anyway.
    return fetching(ownFetch ?? fetch);
}

/** A page has no access to the browser's connections. */
export const closeReusableConnections: (url: string) => void = () => {};

/** A value that the code which a function calls can read. A browser cannot carry it across an `await`. */
export class Scope<T> {
    current: T | undefined;

    async run<R>(value: T, body: () => R | Promise<R>): Promise<R> {
        const outer = this.current;
        this.current = value;
        try {
            return body();
        } finally {
            this.current = outer;
        }
    }
}

export function utf8Length(text: string): number {
    return new TextEncoder().encode(text).length;
}

export function afterInput(): Promise<void> {
    return new Promise((resolve) => setTimeout(resolve));
}

/** A page in the back/forward cache keeps its requests open, and so uses up the browser's six connections. */
export function observePage(whenHidden: boolean, signal: AbortSignal, report: (isAway: boolean) => void): void {
    if (typeof document === 'undefined' || typeof addEventListener === 'undefined') return;
    let isSuspended = false;
    const update = () => report(isSuspended || (whenHidden && document.visibilityState === 'hidden'));
    const setSuspended = (value: boolean) => () => {
        isSuspended = value;
        update();
    };
    addEventListener('pagehide', setSuspended(true), { signal });
    addEventListener('pageshow', setSuspended(false), { signal });
    document.addEventListener('freeze', setSuspended(true), { signal });
    document.addEventListener('resume', setSuspended(false), { signal });
    document.addEventListener('visibilitychange', update, { signal });
    update();
}
