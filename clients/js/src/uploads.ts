// Requests whose body can take longer than the timeout.

import { sleep } from './nodes.js';

/** A smaller body crosses any usable line within the timeout. */
export const LARGE_BODY_BYTES = 16_000;
/** A node rejects an upload that is slower. */
const BYTES_PER_MS_MIN = 1;
const PROBES_PER_SILENCE = 4;

/**
 * `fetch`, the system's buffers and proxies hide the progress of an upload. The node ends one that stalls, so an upload
 * counts as progressing while its node responds on another connection, and the slowest line could still be sending it.
 */
export class Upload {
    /** When the node last responded, by `performance.now()`. */
    progressMs = -Infinity;
    readonly #ending = new AbortController();

    constructor(bytes: number, silenceMs: number, probe: () => Promise<{ status: number }>) {
        void this.#watch(performance.now() + bytes / BYTES_PER_MS_MIN, silenceMs / PROBES_PER_SILENCE, probe);
    }

    end(): void {
        this.#ending.abort();
    }

    async #watch(untilMs: number, intervalMs: number, probe: () => Promise<{ status: number }>): Promise<void> {
        const { signal } = this.#ending;
        while (performance.now() < untilMs) {
            await sleep(intervalMs, signal);
            if (signal.aborted) return;
            const reply = await probe().catch(() => undefined);
            // A proxy responds with 5xx for a node that is down.
            if (reply && reply.status < 500) this.progressMs = performance.now();
        }
    }
}
