// Watches, which yield each write.

import { type Data, keyOf, valueOf } from './bytes.js';
import { parse } from './json.js';
import { closable, Stream, type StreamOptions } from './streams.js';
import type { Transport } from './transport.js';
import type { ChangeObject, WatchObject } from './wire.js';

export interface WatchOptions extends StreamOptions {
    /** The `cursor` of an earlier event. Default: the present. */
    after?: string | null;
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
    /** The path of a document's field or element, or else empty. */
    field: string;
    /** A string if it is UTF-8. A field is JSON text. */
    value?: Data;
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
            const write = parse(data) as WatchObject;
            transport.session.join(write.token);
            yield { kind: 'write', cursor: write.cursor, gtid: write.gtid, changes: write.changes.map(changeOf) };
        }
    }
}

function changeOf(change: ChangeObject): Change {
    const hasValue = change.value !== undefined || change.value_base64 !== undefined;
    const value = hasValue ? valueOf(change) : undefined;
    return { op: change.op, key: keyOf(change), field: change.field ?? '', value };
}
