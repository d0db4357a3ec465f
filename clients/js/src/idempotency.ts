// The keys that make a write safe to retry.

import { v4 as uuid4 } from 'uuid';

/** The time and the version. The rest of a UUID has the same layout in versions 4 and 7. */
const PREFIX_LENGTH = '00000000-0000-7'.length;

let last = { timeMs: NaN, prefix: '' };

/**
 * A UUID of version 7 with the node's time. `crypto.randomUUIDv7` takes no time, and the library's generator for that
 * version is slower.
 */
export function idempotencyKey(timeMs: number): string {
    if (timeMs !== last.timeMs) {
        const digits = Math.floor(timeMs).toString(16).padStart(12, '0');
        last = { timeMs, prefix: `${digits.slice(0, 8)}-${digits.slice(8)}-7` };
    }
    return last.prefix + uuid4().slice(PREFIX_LENGTH);
}
