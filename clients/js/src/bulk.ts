// Reads and writes of more keys than one request can have.

import { byteLength, type Data, identity } from './bytes.js';
import { errorFrom, OutcomeUnknownError, PartialWriteError, RejectedError, UnreplicatedError } from './errors.js';
import { LostAttempt } from './http.js';
import { type Form, JSON_HEADERS } from './items.js';
import { stringify } from './json.js';
import { markDown } from './nodes.js';
import { readLane } from './queue.js';
import type { Request, Transport } from './transport.js';
import type { EditInput, ListedKey, Record } from './wire.js';
import { claimOf, commitNow, hasCode, inOrder } from './writes.js';

const REQUEST_KEYS_MAX = 1_000;
const BATCH_BYTES_MAX = 1 << 20;
/** A node limits the JSON values of a request, so a longer document is sent as one string. */
const PLAIN_DOCUMENT_LENGTH_MAX = 4_096;
/** The codes after which a smaller batch can succeed. The limits are settings of the node, which it does not report. */
const BATCH_TOO_LARGE = ['too-many-changes', 'write-too-long', 'too-large', 'transaction-too-large', 'several-owners'];

interface Put {
    key: Data;
    edit: EditInput;
}

/**
 * Reads keys atomically. Returns `undefined` if there are several, and they kept changing during the read.
 * The keys are in the body, because a URL cannot have `.` or `..` as a segment.
 */
export function readRecords(
    transport: Transport,
    keys: EditInput[],
    form: Form,
    waitedMs = 0,
): Promise<Record[] | undefined> {
    const body = stringify({ keys, stale: transport.options.stale });
    const tolerated = keys.length > 1 ? 'busy' : undefined;
    const request: Request = { method: 'POST', path: '/v1/read', body, headers: JSON_HEADERS[form], tolerated };
    const lane = readLane(keys[0].keyspace, transport.options.stale);
    return transport.call({ lane, waitedMs }, async (turn) => {
        const response = await transport.send<{ items?: Record[] } | undefined>(turn, request);
        if (response === undefined && tolerated) return undefined;
        const items = response?.items;
        const isRequested = (item: Record, index: number) => identity(item) === identity(keys[index]);
        if (Array.isArray(items) && items.length === keys.length && items.every(isRequested)) return items;
        markDown(turn.node);
        throw new LostAttempt('unreachable', `${turn.node.url} did not return the requested keys; is a cache between?`);
    });
}

export async function readMany(
    transport: Transport,
    keys: EditInput[],
    form: Form,
    readOne: (key: EditInput) => Promise<ListedKey>,
): Promise<ListedKey[]> {
    const items: ListedKey[] = [];
    let size = REQUEST_KEYS_MAX;
    while (items.length < keys.length) {
        const part = keys.slice(items.length, items.length + size);
        const read = part.length === 1 ? [await readOne(part[0])] : await readIfSmall(transport, part, form);
        items.push(...(read ?? []));
        // One large or busy key must not slow the reads of all later ones.
        size = read ? Math.min(2 * size, REQUEST_KEYS_MAX) : Math.ceil(part.length / 2);
    }
    return items;
}

/** Of repeated keys, it writes the last value at the position of the first. */
export function writeMany(transport: Transport, all: Put[], areDocuments: boolean): Promise<void> {
    const claims = all.map((put) => claimOf(put.edit));
    const distinct = new Map<string, Put>();
    claims.forEach(({ id }, index) => distinct.set(id, all[index]));
    const puts = [...distinct.values()];
    return inOrder(transport, claims, async (waitedMs) => {
        let written = 0;
        let size = REQUEST_KEYS_MAX;
        while (written < puts.length) {
            const part = withinBytes(puts.slice(written, written + size));
            try {
                const edits = part.map(({ edit }) => (areDocuments ? asDocument(edit) : edit));
                await commitNow(transport, { edits }, written > 0 ? 0 : waitedMs);
                written += part.length;
            } catch (error) {
                const isTooLarge = hasCode(error, BATCH_TOO_LARGE) || isTooLargeForProxy(error);
                if (!isTooLarge || part.length === 1) throw failureOf(error, puts.slice(0, written), part);
                size = Math.ceil(part.length / 2);
            }
        }
    });
}

/** The same put with plain JSON, which the client need not escape, nor the node unescape. */
export function asDocument(put: EditInput): EditInput {
    const { keyspace, key, key_base64, ttl, value } = put;
    if (put.context !== undefined) return put;
    if (!value?.startsWith('{') || value.length > PLAIN_DOCUMENT_LENGTH_MAX) return put;
    return { keyspace, key, key_base64, ttl, document: value };
}

async function readIfSmall(transport: Transport, keys: EditInput[], form: Form): Promise<Record[] | undefined> {
    try {
        return await readRecords(transport, keys, form);
    } catch (error) {
        // A set that is too large for one read has the code `document`.
        if (hasCode(error, ['too-large', 'document']) || isTooLargeForProxy(error)) return undefined;
        throw error;
    }
}

function isTooLargeForProxy(error: unknown): boolean {
    return error instanceof RejectedError && error.code === 'http' && error.status === 413;
}

/** The first puts, and at least one. */
function withinBytes(puts: Put[]): Put[] {
    let bytes = 0;
    const count = puts.findIndex(({ edit }) => {
        bytes += byteLength(edit.value ?? edit.value_base64 ?? '') + byteLength(edit.key ?? edit.key_base64 ?? '');
        return bytes > BATCH_BYTES_MAX;
    });
    return count < 0 ? puts : puts.slice(0, Math.max(count, 1));
}

function failureOf(error: unknown, earlier: Put[], last: Put[]): unknown {
    const written = error instanceof UnreplicatedError ? [...earlier, ...last] : earlier;
    const uncertain = error instanceof OutcomeUnknownError ? last : [];
    if (written.length + uncertain.length === 0) return error;
    const keysOf = (puts: Put[]) => puts.map((put) => put.key);
    return new PartialWriteError(keysOf(written), keysOf(uncertain), errorFrom(error));
}
