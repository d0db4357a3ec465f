// Watches, which yield each write.

import { type Data, keyOf, valueOf } from './bytes.js';
import { parse } from './json.js';
import { closable, Stream, type StreamOptions } from './streams.js';
import type { Transport } from './transport.js';
import type { ChangeObject, CurrentObject, WatchObject } from './wire.js';

export interface WatchOptions extends StreamOptions {
    /** The `cursor` of an earlier event. Default: the present. */
    after?: string | null;
}

export interface WatchEvent {
    /** `ready` is the first event. After `reset`, writes were missed: scan again. */
    kind: 'ready' | 'write' | 'reset';
    cursor: string;
    gtid?: string;
    /** The timestamp of a write: Unix milliseconds, a period and a counter. */
    hlc?: string;
    changes: Change[];
}

export interface Change {
    /** `put`, `delete`, `expire`, `add`, `remove` or `count`. A newer node can send other operations. */
    op: string;
    key: Data;
    /** The path of a document's field or element, or else empty. */
    field: string;
    /** A string if it is UTF-8. A field is JSON text. */
    value?: Data;
    /** The GTIDs of the writes whose values the change replaces. */
    supersedes: string[];
    /**
     * What a cache must store, because `value` can have lost to a concurrent write. It is `undefined` for sets, and if
     * a later change of the key has it.
     */
    current?: Current;
}

/** The values and the deadline of a key when its change was delivered. An absent key has no values. */
export interface Current {
    /** `undefined` if the node could not send them. Remove the key from a cache then. */
    values?: Data[];
    expiresAt?: Date;
    /** The deadline of each value. A sibling of an `mv` key can expire before the key. */
    deadlines?: (Date | undefined)[];
}

export function watch(transport: Transport, keyspace: string, options: WatchOptions): AsyncGenerator<WatchEvent> {
    const stream = new Stream(transport, keyspace, options, undefined, options.after ?? undefined);
    return closable(stream, events(transport, stream));
}

async function* events(transport: Transport, stream: Stream): AsyncGenerator<WatchEvent> {
    let start: 'ready' | 'reset' | undefined = 'ready';
    for await (const { event, id, data } of stream.follow()) {
        stream.cursor = id ?? stream.cursor;
        if (event === 'gap') {
            stream.cursor = undefined;
            start = 'reset';
        } else if (event === 'ready' && id && start) {
            yield { kind: start, cursor: id, changes: [] };
            start = undefined;
        } else if (event === undefined && data) {
            const { token, cursor, gtid, hlc, changes } = parse(data) as WatchObject;
            transport.session.join(token);
            yield { kind: 'write', cursor, gtid, hlc, changes: changes.map(changeOf) };
        }
    }
}

function changeOf(change: ChangeObject): Change {
    const hasValue = change.value !== undefined || change.value_base64 !== undefined;
    const value = hasValue ? valueOf(change) : undefined;
    const current = change.current ? currentOf(change.current) : undefined;
    const { op, field = '', supersedes } = change;
    return { op, key: keyOf(change), field, value, supersedes, current };
}

function currentOf({ siblings, expires_ms, omitted }: CurrentObject): Current {
    if (omitted) return {};
    const dateOf = (ms?: number | null): Date | undefined => (ms ? new Date(ms) : undefined);
    const deadlines = siblings.map((sibling) => dateOf(sibling.expires_ms ?? expires_ms));
    return { values: siblings.map(valueOf), expiresAt: dateOf(expires_ms), deadlines };
}
