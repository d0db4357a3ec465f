import { defaultHttp, FETCH_CACHE } from '#runtime';
import { Batch, type BatchOptions } from './batch.js';
import { query, segment } from './bytes.js';
import { bytes, type Codec, text } from './codecs.js';
import { Credentials, headerValue, type Token } from './credentials.js';
import { Documents } from './documents.js';
import { fetching } from './http.js';
import { type Json, type JsonObject, stringify } from './json.js';
import { Counters, Sets, Siblings, Values } from './kinds.js';
import { Nodes } from './nodes.js';
import { Queue } from './queue.js';
import { Session } from './session.js';
import { Transaction } from './transaction.js';
import { type CallOptions, type Request, Transport } from './transport.js';
import type { Keyspace } from './wire.js';
import { commit, hasCode, untilCertified, writeOnce } from './writes.js';

export interface ConnectOptions extends CallOptions {
    /** A user's token, or a function that returns it. The function is called again after a 401. */
    token?: Token;
    /** The certificates of a private CA as PEM text, which replace the default ones. Only in Node.js. */
    ca?: string;
    /** Default: the placement of the token. */
    placement?: string;
    /** The `sessionToken` of another client, whose writes this client then reads. */
    session?: string | null;
    /** Sends the requests, as for a proxy or a client certificate. It must not repeat them. */
    fetch?: typeof fetch;
}

export type KeyspaceKind = 'lww' | 'mv' | 'doc' | 'set' | 'counter';

export interface KeyspaceOptions {
    certified?: boolean;
    /** Accepts an existing keyspace of this name, if its kind and `certified` are the same. */
    existOk?: boolean;
}

/** Creates a client of the nodes at these URLs, such as `http://127.0.0.1:7405`. It sends nothing yet. */
export function connect(urls: string | readonly string[], options: ConnectOptions = {}): Client {
    const { token, ca, placement, session: sessionToken, fetch: ownFetch, ...callOptions } = options;
    if (ca !== undefined && ownFetch) throw new TypeError('give either `ca` or `fetch`');
    if (ca !== undefined && !String(ca).includes('-----BEGIN')) throw new TypeError('`ca` is PEM text, not a path');
    const headers: Record<string, string> = {};
    if (placement !== undefined) headers['Polyarch-Placement'] = headerValue('placement', placement);
    const nodes = new Nodes(typeof urls === 'string' ? [urls] : urls);
    const session = new Session();
    if (sessionToken !== undefined && sessionToken !== null) session.join(sessionToken);
    const http = ownFetch ? fetching(ownFetch, FETCH_CACHE) : defaultHttp(ca);
    const credentials = new Credentials(token);
    const connection = { nodes, http, credentials, headers, queue: new Queue(), stalled: new Set<string>() };
    return new Client(new Transport(connection, session, callOptions));
}

/** A session with a cluster. Calls can run concurrently, and there is nothing to close. */
export class Client {
    readonly #transport: Transport;

    /** @internal */
    constructor(transport: Transport) {
        this.#transport = transport;
    }

    documents<T = JsonObject>(keyspace: string): Documents<T> {
        return new Documents(this.#transport, keyspace);
    }

    values<T = Uint8Array>(keyspace: string, codec = bytes as unknown as Codec<T>): Values<T> {
        return new Values(this.#transport, keyspace, codec);
    }

    siblings<T = Uint8Array>(keyspace: string, codec = bytes as unknown as Codec<T>): Siblings<T> {
        return new Siblings(this.#transport, keyspace, codec);
    }

    sets<T = string>(keyspace: string, codec = text as unknown as Codec<T>): Sets<T> {
        return new Sets(this.#transport, keyspace, codec);
    }

    counters(keyspace: string): Counters {
        return new Counters(this.#transport, keyspace);
    }

    batch(options: BatchOptions = {}): Batch {
        return new Batch(this.#transport, options);
    }

    /**
     * Runs `body`, and commits its writes if the certified keys that it read are unchanged. Otherwise it runs `body`
     * again until the timeout, so `body` must have no other effects.
     */
    transaction<T>(body: (transaction: Transaction) => T | Promise<T>): Promise<T> {
        return untilCertified(this.#transport, async () => {
            const transaction = new Transaction(this.#transport);
            const result = await body(transaction);
            const batch = transaction.end();
            if (batch.edits.length > 0 || batch.conditions?.length) await commit(this.#transport, batch);
            return result;
        });
    }

    /** The writes that this client has made or read, for the option `session` of another client. */
    get sessionToken(): string {
        return this.#transport.session.token;
    }

    /** Forgets the session's writes, so that this client and its handles accept a node that is missing some. */
    resetSession(): void {
        this.#transport.session.reset();
    }

    /** A client that has seen no writes, and so accepts a node that is missing some. Its reads can be older. */
    newSession(): Client {
        return new Client(new Transport(this.#transport.connection, new Session(), this.#transport.options));
    }

    /** A client with the same session and other options. */
    withOptions(options: CallOptions): Client {
        const { connection, session, options: earlier } = this.#transport;
        return new Client(new Transport(connection, session, { ...earlier, ...options }));
    }

    async createKeyspace(name: string, kind: KeyspaceKind, options: KeyspaceOptions = {}): Promise<void> {
        const { certified = false, existOk = false } = options;
        const path = `/v1/keyspaces/${segment(name)}`;
        try {
            await this.#administer('PUT', path, { kind, certified });
        } catch (error) {
            if (!existOk || !hasCode(error, ['keyspace-exists'])) throw error;
            const existing = await this.#transport.read<Keyspace>({ method: 'GET', path });
            if (existing.kind !== kind || existing.certified !== certified) throw error;
        }
    }

    async dropKeyspace(name: string): Promise<void> {
        await this.#administer('DELETE', `/v1/keyspaces/${segment(name)}`);
    }

    /** Stores a merge rule in Lua. The samples are values that it merges, for `polyarch merge check`. */
    async defineRule(name: string, source: string, samples: Json[] = []): Promise<void> {
        await this.#administer('PUT', `/v1/merge-rules/${segment(name)}`, { source, samples });
    }

    /** Assigns a built-in or stored rule to the fields that match a pattern, and keeps the other assignments. */
    async addRule(keyspace: string, fields: string, rule: string): Promise<void> {
        await this.#administer('POST', `/v1/keyspaces/${segment(keyspace)}/rules`, { fields, rule });
    }

    async removeRule(keyspace: string, fields: string): Promise<void> {
        await this.#administer('DELETE', `/v1/keyspaces/${segment(keyspace)}/rules${query({ fields })}`);
    }

    /** Cuts the link between the client's node and a member. Use a client of one node. */
    async cutLink(serverId: number): Promise<void> {
        await this.#administer('POST', `/v1/links/${segment(String(serverId))}/cut`);
    }

    async healLink(serverId: number): Promise<void> {
        await this.#administer('POST', `/v1/links/${segment(String(serverId))}/heal`);
    }

    #administer(method: Request['method'], path: string, body?: JsonObject): Promise<void> {
        return writeOnce(this.#transport, { lane: 'write' }, { method, path, body: body && stringify(body) });
    }
}
