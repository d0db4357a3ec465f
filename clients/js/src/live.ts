// Live views, which follow the node in the background and yield its latest state.

import { afterInput, VIEW_HEADERS } from '#runtime';
import { type Data, identity, toBase64 } from './bytes.js';
import { conditionsOf, type Defaults, defaultsOf, type Filter, sortOf, type Where } from './conditions.js';
import { Copy, type Difference, loadView, type Source, type StoredView, type View } from './copy.js';
import type { Form } from './items.js';
import { parse, stringify } from './json.js';
import { closable, Stream, type StreamOptions } from './streams.js';
import type { Transport } from './transport.js';
import type { ListedKey, StateObject } from './wire.js';

/** How long a view is held back while more events keep arriving. */
const CATCH_UP_MS_MAX = 100;

export interface LiveOptions extends StreamOptions {
    /**
     * An earlier view, or its JSON. It is yielded first, and the node sends only the differences.
     *
     * To keep a view in `localStorage` or a file, store `JSON.stringify(view)`. Replace a file by a rename, so that a
     * crash cannot leave half of it. If the text is damaged, or belongs to another keyspace, prefix or `where`, the
     * loop throws a `TypeError`.
     */
    stored?: StoredView | View<unknown> | string | null;
    /** Updates one map between the iterations, instead of yielding a copy each time. */
    inPlace?: boolean;
    /** Only this key. */
    key?: Data;
}

export interface DocumentLiveOptions extends LiveOptions {
    /** Only the documents that match, as in `find`. */
    where?: Where;
    defaults?: Defaults;
    /** Only this many of the first results of `find`, at most 1,000, in their order. `sort` and `reverse` need it. */
    limit?: number;
    sort?: string | readonly string[];
    reverse?: boolean;
}

/** `DocumentLiveOptions` with alternatives. */
export interface LiveQueryOptions extends Omit<DocumentLiveOptions, 'where'> {
    where?: Where | Filter;
}

export function live<R>(
    transport: Transport,
    keyspace: string,
    options: LiveQueryOptions,
    form: Form,
    decode: (item: ListedKey) => R,
): AsyncGenerator<View<R>> {
    const conditions = 'where' in options ? conditionsOf(options.where) : [];
    const where = conditions.length > 0 ? stringify(conditions) : undefined;
    const { prefix = '', key, limit, reverse, sort, defaults } = options;
    if ('key' in options && key === undefined) throw new TypeError('`key` is undefined; leave it out for all keys');
    const order = {
        limit: limit?.toString(),
        reverse: reverse ? 'true' : undefined,
        order: sort ? stringify(sortOf([sort].flat()).order) : undefined,
    };
    const parameters = { where, key, defaults: defaults && stringify(defaultsOf(defaults)), ...order };
    const part = JSON.stringify({ key: key && toBase64(key), ...order });
    const source: Source = { keyspace, prefix_base64: toBase64(prefix), ...(where && { where }) };
    if (part !== '{}') source.part = part;
    const selection = { form, parameters, inParts: true, headers: VIEW_HEADERS };
    const stream = new Stream(transport, keyspace, options, selection, undefined);
    return closable(stream, views(transport, source, options, decode, stream));
}

async function* views<R>(
    transport: Transport,
    source: Source,
    { stored, inPlace = false }: LiveOptions,
    decode: (item: ListedKey) => R,
    stream: Stream,
): AsyncGenerator<View<R>> {
    const copy = new Copy(source, decode, inPlace);
    const start = stored === undefined || stored === null ? undefined : loadView(stored, source);
    stream.cursor = start?.cursor;
    const inbox = new Inbox(transport, stream);
    try {
        if (start && !stream.isClosed) yield copy.apply(start, false);
        for (let difference = await inbox.take(); difference; difference = await inbox.take()) {
            // After a resumption, the node does not know which documents have matched before.
            if (source.where && !difference.hasSynced && !copy.isChangedBy(difference)) continue;
            yield copy.apply(difference, true);
        }
    } finally {
        stream.close();
    }
}

interface News extends Difference {
    /** Whether a connection has caught up. The view that follows shows the program that an outage is over. */
    hasSynced: boolean;
}

/** Merges the events that arrive while the program is busy. It holds each key at most once. */
class Inbox {
    #changes: Difference['changes'] = new Map();
    #order?: string[];
    #isReset = false;
    #isPartial = false;
    #hasSynced = false;
    #hasNews = false;
    #events = 0;
    #hasEnded = false;
    #failure?: { error: unknown };
    #wake = () => {};

    constructor(
        private readonly transport: Transport,
        private readonly stream: Stream,
    ) {
        void this.#receive();
    }

    /** Waits for a complete state that is newer than the last one. Returns `undefined` when the stream is closed. */
    async take(): Promise<News | undefined> {
        for (;;) {
            await this.#catchUp();
            const { cursor } = this.stream;
            if (this.stream.isClosed && !this.#failure) return undefined;
            if (this.#hasNews && cursor !== undefined && !this.#isPartial) {
                const news = { changes: this.#changes, isReset: this.#isReset, hasSynced: this.#hasSynced, cursor };
                this.#changes = new Map();
                this.#isReset = false;
                this.#hasSynced = false;
                this.#hasNews = false;
                return { ...news, order: this.#order };
            }
            if (this.#failure) throw this.#failure.error;
            if (this.#hasEnded) return undefined;
            await new Promise<void>((resolve) => (this.#wake = resolve));
        }
    }

    /** A program that blocked its thread has left events in the socket. */
    async #catchUp(): Promise<void> {
        const deadlineMs = performance.now() + CATCH_UP_MS_MAX;
        let events;
        do {
            events = this.#events;
            await afterInput();
        } while (events !== this.#events && performance.now() < deadlineMs);
    }

    async #receive(): Promise<void> {
        try {
            for await (const { event, id, data } of this.stream.follow()) {
                if (data || id) this.#merge(event, id, data);
            }
        } catch (error) {
            this.#failure = { error };
        }
        this.#hasEnded = true;
        this.#wake();
    }

    #merge(event: string | undefined, id: string | undefined, data: string): void {
        if (event === 'reset') {
            this.#changes.clear();
            this.#order = undefined;
            this.#isReset = true;
        } else if (event === 'synced') {
            this.#hasSynced = true;
        } else if ((event === undefined || event === 'part') && data) {
            const state = parse(data) as StateObject;
            this.transport.session.join(state.token);
            this.#order = state.order?.map(identity) ?? this.#order;
            for (const item of state.items) this.#changes.set(identity(item), item);
            for (const key of state.gone) this.#changes.set(identity(key), key);
        }
        this.#isPartial = event === 'part';
        // After keys without an id, the next connection must begin with a listing.
        this.stream.cursor = event === 'reset' ? undefined : id;
        this.#events++;
        this.#hasNews ||= data !== '';
        if (this.#hasNews && this.stream.cursor !== undefined) this.#wake();
    }
}
