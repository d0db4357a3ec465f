// Session tokens. A request has room for one token, so those of concurrent responses must be merged.

import { fromBase64, toBase64 } from './bytes.js';

/** The last sequence number that was seen of each origin. An origin is a server id times 2^32, plus an epoch. */
type Seen = ReadonlyMap<bigint, bigint>;

const TOKEN_VERSION = 1;

/** The writes that a client has made or read. A node responds only when it has all of them. */
export class Session {
    #seen: Seen = new Map();

    get token(): string {
        return encode(this.#seen);
    }

    /** Adds the writes of another session's token. Throws a `TypeError` if the text is no token. */
    join(token: string): void {
        this.#seen = merged(this.#seen, decode(token));
    }

    /**
     * Records the response to a request that carried a token. The new token implies the carried one, so only what was
     * added in the meantime is kept with it.
     */
    advance(carried: string, token: string): void {
        const implied = decode(carried);
        const added = [...this.#seen].filter(([origin, sequence]) => sequence > (implied.get(origin) ?? 0n));
        this.#seen = merged(new Map(added), decode(token));
    }
}

function merged(one: Seen, other: Seen): Seen {
    return new Map([...one, ...[...other].filter(([origin, sequence]) => sequence > (one.get(origin) ?? 0n))]);
}

/** A token is a list of LEB128 numbers: the version, a count, and a server id, epoch and sequence for each origin. */
function decode(token: string): Seen {
    const numbers: bigint[] = [];
    let number = 0n;
    let shift = 0n;
    for (const byte of /^[A-Za-z0-9+/]+=*$/.test(token) && token.length % 4 === 0 ? fromBase64(token) : []) {
        number |= BigInt(byte & 0x7f) << shift;
        shift += 7n;
        if (byte < 0x80) {
            numbers.push(number);
            number = 0n;
            shift = 0n;
        }
    }
    if (Number(numbers[0]) !== TOKEN_VERSION || numbers.length !== 2 + 3 * Number(numbers[1]) || shift > 0n) {
        throw new TypeError('invalid session token, or a token of an unsupported version');
    }
    const seen = new Map<bigint, bigint>();
    for (let at = 2; at < numbers.length; at += 3) seen.set((numbers[at] << 32n) | numbers[at + 1], numbers[at + 2]);
    return seen;
}

function encode(seen: Seen): string {
    const ordered = [...seen].sort(([one], [other]) => (one < other ? -1 : 1));
    const numbers = ordered.flatMap(([origin, sequence]) => [origin >> 32n, origin & 0xffffffffn, sequence]);
    const bytes = [TOKEN_VERSION];
    for (let number of [BigInt(seen.size), ...numbers]) {
        for (; number >= 0x80n; number >>= 7n) bytes.push(Number(number & 0x7fn) | 0x80);
        bytes.push(Number(number));
    }
    return toBase64(Uint8Array.from(bytes));
}
