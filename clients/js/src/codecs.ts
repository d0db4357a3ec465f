// The types of values.

import { type Data, toBytes } from './bytes.js';
import { type Json, parse, stringify } from './json.js';

/** Converts values of a type to what is stored, and back. */
export interface Codec<T> {
    encode(value: T): Data;
    /** Receives a string if the stored bytes are UTF-8. An exception becomes an `InvalidValueError`. */
    decode(stored: Data): T;
}

/** Any bytes. */
export const bytes: Codec<Uint8Array> = { encode: (value) => value, decode: toBytes };

/** UTF-8 text. */
export const text: Codec<string> = {
    encode: (value) => value,
    decode(stored) {
        if (typeof stored !== 'string') throw new TypeError('it is not UTF-8');
        return stored;
    },
};

/** JSON, in which an integer beyond 2^53 is a `bigint`. Stored values are not checked against `T`. */
export function json<T = Json>(): Codec<T> {
    return { encode: (value) => stringify(value), decode: (stored) => parse(text.decode(stored)) as T };
}
