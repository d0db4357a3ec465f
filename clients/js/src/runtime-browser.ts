// Replaces runtime-node.ts outside Node.js.

/** A browser silently repeats a request whose kept-alive connection closes without a response. */
export const REPEATS_REQUESTS = true;

/** Always throws, because a page cannot choose the certificates that it trusts. */
export function fetchTrusting(): typeof fetch {
    throw new TypeError('`ca` needs Node.js; add the CA to the certificates that the browser trusts');
}
