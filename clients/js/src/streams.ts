// Watches and live views, which resume on the next node.

import { createParser, type EventSourceMessage } from 'eventsource-parser';
import { type Data, keyOf, query, toBase64, valueOf } from './bytes.js';
import { errorOf, isMisdirected, type PolyarchError, SessionBehindError, UnavailableError } from './errors.js';
import { parse } from './json.js';
import { clearer, type Node, type Turn } from './nodes.js';
import type { Transport } from './transport.js';
import type { ChangeObject, KeyText, ListedKey, ProblemObject, StateObject, WatchObject } from './wire.js';
import { hasCode } from './writes.js';

/** A node sends something every 10 s. */
const IDLE_MS_MAX = 30_000;

export interface StreamOptions {
    /** Only keys that begin with this. */
    prefix?: Data;
    /** Ends the loop, without an error. */
    signal?: AbortSignal;
    /** Receives each failure after which the stream tries again. */
    onRetry?: (error: PolyarchError) => void;
}

export interface WatchOptions extends StreamOptions {
    /** The `cursor` of an earlier event. Default: the present. */
    after?: string;
}

export interface WatchEvent {
    /** `ready` is the first event. After `reset`, writes were missed: scan again. */
    kind: 'ready' | 'write' | 'reset';
    cursor: string;
    gtid?: string;
    changes: Change[];
}

export interface Change {
    /** `put`, `delete`, `add`, `remove` or `count`. */
    op: string;
    key: Data;
    /** The JSON Pointer of a document's field, or else empty. */
    field: string;
    /** A string if it is UTF-8. A field is JSON text. */
    value?: Data;
}

/** What is requested, and the position from which the next connection resumes. */
interface Subscription extends StreamOptions {
    keyspace: string;
    isState: boolean;
    cursor?: string;
}

export async function* watch(
    transport: Transport,
    keyspace: string,
    options: WatchOptions,
): AsyncGenerator<WatchEvent> {
    const subscription: Subscription = { ...options, keyspace, isState: false, cursor: options.after };
    let start: 'ready' | 'reset' | undefined = 'ready';
    for await (const { event, id, data } of follow(transport, subscription)) {
        subscription.cursor = id ?? subscription.cursor;
        if (event === 'gap') {
            subscription.cursor = undefined;
            start = 'reset';
        } else if (event === 'ready' && id && start) {
            yield { kind: start, cursor: id, changes: [] };
            start = undefined;
        } else if (event === undefined && data) {
            const write = parse(data) as WatchObject;
            transport.session.join(write.token);
            yield { kind: 'write', cursor: write.cursor, gtid: write.gtid, changes: write.changes.map(changeOf) };
        }
    }
}

export async function* live<R>(
    transport: Transport,
    keyspace: string,
    options: StreamOptions,
    decode: (item: ListedKey) => R,
): AsyncGenerator<Map<Data, R>> {
    const subscription: Subscription = { ...options, keyspace, isState: true };
    const copy = new Map<string, [Data, R]>();
    const identity = (key: KeyText) => toBase64(keyOf(key));
    for await (const { event, id, data } of follow(transport, subscription)) {
        if (!data && !id) continue;
        // Only a complete copy has a cursor. A connection that ends between two of them must begin with a listing.
        subscription.cursor = event === 'reset' ? undefined : id;
        if (event === 'reset') copy.clear();
        if (event === undefined && data) {
            const state = parse(data) as StateObject;
            transport.session.join(state.token);
            for (const item of state.items) copy.set(identity(item), [keyOf(item), decode(item)]);
            for (const key of state.gone) copy.delete(identity(key));
        }
        if (data && subscription.cursor) yield new Map(copy.values());
    }
}

/** The events of one connection after another. The event `gap` means that no reachable node can resume the cursor. */
async function* follow(transport: Transport, subscription: Subscription): AsyncGenerator<EventSourceMessage> {
    const { nodes } = transport.connection;
    let hasStarted = false;
    for (;;) {
        let failure: UnavailableError | undefined;
        let failuresSinceGap = 0;
        let hasProgressed = false;
        const rejecting = new Set<Node>();
        for await (const turn of transport.turns()) {
            try {
                for await (const message of connect(transport, turn, subscription)) {
                    if (subscription.signal?.aborted) return;
                    hasProgressed = true;
                    failuresSinceGap = 0;
                    rejecting.clear();
                    yield message;
                }
            } catch (error) {
                if (subscription.signal?.aborted) return;
                const isGap = hasCode(error, ['watch-gap']);
                if (error instanceof UnavailableError) failure = clearer(failure, error);
                else if (isMisdirected(error)) rejecting.add(turn.node);
                else if (!isGap) throw error;
                if (rejecting.size === nodes.count) throw error;
                subscription.onRetry?.(error as PolyarchError);
                hasStarted ||= isGap;
                if (isGap || failuresSinceGap > 0) failuresSinceGap++;
            }
            if (failuresSinceGap === nodes.count) yield { event: 'gap', data: '' };
        }
        hasStarted ||= hasProgressed;
        if (!hasProgressed && (!hasStarted || failure instanceof SessionBehindError)) throw failure;
    }
}

async function* connect(transport: Transport, turn: Turn, subscription: Subscription) {
    const { keyspace, prefix, isState, cursor, signal } = subscription;
    const path = `/v1/changes${query({ keyspace, prefix, state: isState ? 'true' : undefined, after: cursor })}`;
    const messages: EventSourceMessage[] = [];
    const parser = createParser({ onEvent: (message) => messages.push({ ...message, data: message.data.trim() }) });
    for await (const chunk of transport.receive(turn, { method: 'GET', path }, IDLE_MS_MAX, signal)) {
        // The parser drops an event without data, such as the cursor of an idle stream. So each gets empty data lines.
        parser.feed(chunk.replaceAll('\n', '\ndata:\n'));
        for (const message of messages.splice(0)) {
            if (message.event === 'problem') throw errorOf(parse(message.data) as ProblemObject);
            yield message;
        }
    }
    throw new UnavailableError('unreachable', `${turn.node.url} ended the stream`);
}

function changeOf(change: ChangeObject): Change {
    const hasValue = change.value !== undefined || change.value_base64 !== undefined;
    const value = hasValue ? valueOf(change) : undefined;
    return { op: change.op, key: keyOf(change), field: change.field ?? '', value };
}
