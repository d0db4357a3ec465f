// Session tokens. A request has room for one token, so those of concurrent responses must be merged.

import { toBase64 } from './bytes.js';
import { Order } from './order.js';

/** The last sequence number that was seen of each origin. An origin is a server id times 2^32, plus an epoch. */
type Seen = ReadonlyMap<bigint, bigint>;

const TOKEN_VERSION = 1;
const BASE64 = /^[A-Za-z0-9+/]+=*$/;

/** A session's token at the start of a request. */
export interface Carried {
    token: string;
    seen: Seen;
    resets: number;
}

/** The writes that a client has made or read. A node responds only when it has all of them. */
export class Session {
    readonly order = new Order();
    #state: Carried = { token: encode(new Map()), seen: new Map(), resets: 0 };

    get carried(): Carried {
        return this.#state;
    }

    get token(): string {
        return this.#state.token;
    }

    /** Adds the writes of another session's token. Throws a `TypeError` if the text is no token. */
    join(token: string): void {
        if (token !== this.token) this.#set(merged(this.#state.seen, decode(token)));
    }

    /**
     * Records the response to a request that carried a token. The token of a success implies the carried one, so only
     * what was added in the meantime is kept with it. That of an error can name only a repeated write, which is older.
     */
    advance(carried: Carried, token: string, isSuccess: boolean): void {
        if (token === carried.token || carried.resets !== this.#state.resets) return;
        if (!isSuccess) return this.join(token);
        const seen = decode(token);
        let isExtended = false;
        for (const [origin, last] of this.#state.seen) {
            if (last <= (carried.seen.get(origin) ?? 0n) || last <= (seen.get(origin) ?? 0n)) continue;
            seen.set(origin, last);
            isExtended = true;
        }
        // Concurrent responses arrive in any order, so many add nothing.
        if (isExtended && areEqual(seen, this.#state.seen)) return;
        this.#state = { token: isExtended ? encode(seen) : token, seen, resets: carried.resets };
    }

    /** Forgets all writes, and ignores the responses to the requests that are under way. */
    reset(): void {
        this.#set(new Map(), this.#state.resets + 1);
    }

    #set(seen: Seen, resets = this.#state.resets): void {
        this.#state = { token: encode(seen), seen, resets };
    }
}

function areEqual(one: Seen, other: Seen): boolean {
    for (const [origin, last] of one) {
        if (other.get(origin) !== last) return false;
    }
    return one.size === other.size;
}

function merged(one: Seen, other: Seen): Seen {
    return new Map([...one, ...[...other].filter(([origin, sequence]) => sequence > (one.get(origin) ?? 0n))]);
}

/** A token is a list of LEB128 numbers: the version, a count, and a server id, epoch and sequence for each origin. */
function decode(token: string): Map<bigint, bigint> {
    const numbers = BASE64.test(token) && token.length % 4 === 0 ? numbersIn(atob(token)) : [];
    if (Number(numbers[0]) !== TOKEN_VERSION || numbers.length !== 2 + 3 * Number(numbers[1])) {
        throw new TypeError('invalid session token, or a token of an unsupported version');
    }
    const seen = new Map<bigint, bigint>();
    for (let at = 2; at < numbers.length; at += 3) {
        seen.set((BigInt(numbers[at]) << 32n) | BigInt(numbers[at + 1]), BigInt(numbers[at + 2]));
    }
    return seen;
}

/** Returns no number if the last is incomplete. Arithmetic with `bigint` is slow, so only long numbers use it. */
function numbersIn(bytes: string): (number | bigint)[] {
    const numbers: (number | bigint)[] = [];
    let number: number | bigint = 0;
    let shift = 0;
    for (let at = 0; at < bytes.length; at++) {
        const byte = bytes.charCodeAt(at);
        const bits = byte & 0x7f;
        number = shift < 28 ? Number(number) | (bits << shift) : BigInt(number) | (BigInt(bits) << BigInt(shift));
        shift += 7;
        if (byte < 0x80) {
            numbers.push(number);
            number = 0;
            shift = 0;
        }
    }
    return shift === 0 ? numbers : [];
}

function encode(seen: Seen): string {
    const bytes = [TOKEN_VERSION];
    append(bytes, BigInt(seen.size));
    for (const origin of [...seen.keys()].sort((one, other) => (one < other ? -1 : 1))) {
        append(bytes, origin >> 32n);
        append(bytes, origin & 0xffffffffn);
        append(bytes, seen.get(origin)!);
    }
    return toBase64(new Uint8Array(bytes));
}

function append(bytes: number[], number: bigint): void {
    for (; number >= 0x80n; number >>= 7n) bytes.push(Number(number & 0x7fn) | 0x80);
    bytes.push(Number(number));
}
