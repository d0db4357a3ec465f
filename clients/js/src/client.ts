import { createHttp } from '#runtime';
import { Batch, type BatchOptions } from './batch.js';
import { type Bytes, query, segment } from './bytes.js';
import { bytes, type Codec, text } from './codecs.js';
import { withConcern } from './concern.js';
import { pathOf } from './conditions.js';
import { Credentials, headerValue, type Token } from './credentials.js';
import { Documents } from './documents.js';
import { RejectedError } from './errors.js';
import { type Json, type JsonObject, stringify } from './json.js';
import { Counters, Sets, Siblings, Values } from './kinds.js';
import { DocumentModel } from './model.js';
import { Nodes } from './nodes.js';
import { checkOptions, checkSurplus, OPTIONS } from './options.js';
import { type Index, type Misfits, type ValueType } from './queries.js';
import { Queue } from './queue.js';
import { ensure, type Ensured, jsonSchemaOf, type Model } from './schema.js';
import { Session } from './session.js';
import { Transaction } from './transaction.js';
import { type CallOptions, type Request, Transport } from './transport.js';
import type { Keyspace } from './wire.js';
import { commit, hasCode, untilUnchanged, writeOnce } from './writes.js';

export interface ConnectOptions extends CallOptions {
    /** A user's token or a JWT, or a function that returns one. The function is called again after a 401. */
    token?: Token;
    /**
     * The certificates of a private CA as PEM text, which replace the default ones. Only in Node.js.
     *
     * For example, pass `readFileSync('ca.pem', 'utf8')`. The client then connects directly, so its calls throw a
     * `TypeError` if the program's global dispatcher is not a plain `Agent`.
     */
    ca?: string;
    /** Default: the placement of the token. */
    placement?: string;
    /** The `sessionToken` of another client, whose writes this client then reads. */
    session?: string | null;
    /**
     * Sends the requests, as for a proxy or a client certificate. It must not repeat them.
     *
     * Watches and live views need responses with a `body`.
     */
    fetch?: typeof fetch;
}

export type KeyspaceKind = 'lww' | 'mv' | 'doc' | 'set' | 'counter';

export interface KeyspaceOptions {
    certified?: boolean;
    /** In an `mv` keyspace, a write replaces siblings only with a context or `replace`. */
    strict?: boolean;
    /** The required fields of a `doc` keyspace, as for `Client.setRequiredMembers`. */
    required?: readonly string[];
    /** Accepts an existing keyspace that has the same kind and `certified`, and meets `strict` and `required`. */
    existOk?: boolean;
}

export interface RequireOptions {
    /** Changes the list although reads then omit parts of stored documents. */
    force?: boolean;
}

/** The result of `Client.convert`. */
export interface Conversion {
    /** The number of rewritten documents. */
    converted: number;
    /** The number of documents that were left alone for an open conflict or a claim. */
    skipped: number;
}

/**
 * Creates a client of the nodes at these URLs, such as `http://127.0.0.1:7405`. It sends nothing yet.
 *
 * In Node.js, a client without `ca` sends its calls through undici's global dispatcher, so it follows the program's
 * proxy or mock. It uses `fetch` instead in Bun and Deno, and if the program has replaced that before `connect`.
 */
export function connect(urls: string | readonly string[], options: ConnectOptions = {}): Client {
    const { token, ca, placement, session: sessionToken, fetch: ownFetch, ...callOptions } = options;
    checkOptions(callOptions, OPTIONS.client);
    if (ca !== undefined && ownFetch) throw new TypeError('give either `ca` or `fetch`');
    if (ca !== undefined && !String(ca).includes('-----BEGIN')) throw new TypeError('`ca` is PEM text, not a path');
    const headers: Record<string, string> = {};
    if (placement !== undefined) headers['Polyarch-Placement'] = headerValue('placement', placement);
    const nodes = new Nodes(typeof urls === 'string' ? [urls] : urls);
    const session = new Session();
    if (sessionToken !== undefined && sessionToken !== null) session.join(sessionToken);
    const http = createHttp(ca, ownFetch);
    const credentials = new Credentials(token);
    const connection = { nodes, http, credentials, headers, queue: new Queue(), stalled: new Set<string>() };
    return new Client(new Transport(connection, session, callOptions));
}

/**
 * A session with a cluster. Calls can run concurrently, and there is nothing to close.
 *
 * If you pass an option that a call does not have, and that would change its result, such as `merge` to `put`, the call
 * throws a `TypeError` with the remedy. Any other unknown option causes one warning.
 */
export class Client {
    readonly #transport: Transport;

    /** @internal */
    constructor(transport: Transport) {
        this.#transport = transport;
    }

    /** @internal */
    static transportOf(client: Client): Transport {
        return client.#transport;
    }

    /** The handle of a `doc` keyspace. With a model, it is like that of `ensure`, but declares nothing. */
    documents<T = JsonObject>(keyspace: string, model?: Model<T> | object): Documents<T> {
        return new Documents(this.#transport, keyspace, model && new DocumentModel(model));
    }

    values(keyspace: string, codec?: typeof bytes): Values<Uint8Array, Bytes>;
    values<T = Uint8Array>(keyspace: string, codec?: Codec<T>): Values<T>;
    values<T>(keyspace: string, codec = bytes as unknown as Codec<T>): Values<T> {
        return new Values(this.#transport, keyspace, codec);
    }

    siblings(keyspace: string, codec?: typeof bytes): Siblings<Uint8Array, Bytes>;
    siblings<T = Uint8Array>(keyspace: string, codec?: Codec<T>): Siblings<T>;
    siblings<T>(keyspace: string, codec = bytes as unknown as Codec<T>): Siblings<T> {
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
     *
     * The handles must come from the same `connect` as this client.
     */
    async transaction<T>(body: (transaction: Transaction) => T | Promise<T>): Promise<T> {
        checkSurplus(arguments[1]);
        return untilUnchanged(this.#transport, async () => {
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

    /**
     * A client with the same session and other options.
     *
     * For the write concern of a single call, use `db.withOptions({ writeConcern: 'all' })`.
     */
    withOptions(options: CallOptions): Client {
        checkOptions({ ...options }, OPTIONS.withOptions);
        const { connection, session, options: earlier } = this.#transport;
        return new Client(new Transport(connection, session, { ...earlier, ...options }));
    }

    /**
     * Creates a `doc` keyspace or completes its declarations, from a zod schema or a JSON Schema.
     *
     * The returned handle has the schema's input type, and keeps the model for its defaults. It does not reject a
     * value that fails zod's checks.
     */
    async ensure<T = JsonObject>(keyspace: string, model: Model<T> | object): Promise<Documents<T>> {
        checkSurplus(arguments[2]);
        await ensure(this.#transport, { keyspace, model: jsonSchemaOf(model) });
        return this.documents(keyspace, model);
    }

    /** Adds what is missing of the text of a schema file. Throws `RejectedError` if a stored setting contradicts it. */
    async ensureSchema(text: string): Promise<Ensured> {
        checkSurplus(arguments[1]);
        return ensure(this.#transport, { file: text });
    }

    async createKeyspace(name: string, kind: KeyspaceKind, options: KeyspaceOptions = {}): Promise<void> {
        const { certified = false, strict = false, existOk = false } = checkOptions(options, OPTIONS.keyspace);
        const path = `/v1/keyspaces/${segment(name)}`;
        const members = patternsOf(options.required ?? []);
        try {
            await this.#administer('PUT', path, { kind, certified, strict, required: members });
        } catch (error) {
            if (!existOk || !hasCode(error, ['keyspace-exists'])) throw error;
            const existing = await this.#transport.read<Keyspace>({ method: 'GET', path });
            if (existing.kind !== kind || existing.certified !== certified) throw error;
            if (strict && !existing.strict) {
                const detail = `${JSON.stringify(name)} exists, but is not strict`;
                throw new RejectedError({ code: error.code, status: error.status, detail });
            }
            const present = members.length > 0 ? await this.requiredMembers(name) : [];
            if (members.every((member) => present.includes(member))) return;
            const cause = `${JSON.stringify(name)} exists, but does not require all of ${JSON.stringify(members)}`;
            const detail = `${cause}; use \`setRequiredMembers\``;
            throw new RejectedError({ code: error.code, status: error.status, detail });
        }
    }

    /** The members without which reads omit an object of a `doc` keyspace, such as `/name`. */
    async requiredMembers(keyspace: string): Promise<string[]> {
        const path = `/v1/keyspaces/${segment(keyspace)}/required`;
        return (await this.#transport.read<{ members: string[] }>({ method: 'GET', path })).members;
    }

    /**
     * Replaces the list of required fields. If stored documents would lose parts, it needs `force`, or throws
     * `RejectedError` with the code `documents-affected`.
     */
    async setRequiredMembers(keyspace: string, members: readonly string[], options?: RequireOptions): Promise<void> {
        checkOptions({ ...options }, OPTIONS.require);
        const body = { members: patternsOf(members), force: options?.force ?? false };
        await this.#administer('PUT', `/v1/keyspaces/${segment(keyspace)}/required`, body);
    }

    /** The declared type of each path of a `doc` keyspace. */
    async types(keyspace: string): Promise<Record<string, ValueType>> {
        const path = `/v1/keyspaces/${segment(keyspace)}/types`;
        return (await this.#transport.read<{ types: Record<string, ValueType> }>({ method: 'GET', path })).types;
    }

    /** Declares the type of a field, or removes it. Queries compare by it, and other values cannot be written. */
    async setType(keyspace: string, field: string, type: ValueType | null): Promise<Misfits> {
        const path = `/v1/keyspaces/${segment(keyspace)}/types`;
        return this.#administer<Misfits>('POST', path, { path: pathOf(field), type });
    }

    async dropKeyspace(name: string): Promise<void> {
        await this.#administer('DELETE', `/v1/keyspaces/${segment(name)}`);
    }

    /** Stores a merge rule in Lua. The samples are values that it merges, for `polyarch merge check`. */
    async defineRule(name: string, source: string, samples: Json[] = []): Promise<void> {
        await this.#administer('PUT', `/v1/merge-rules/${segment(name)}`, { source, samples });
    }

    /**
     * Assigns a built-in or stored rule to the fields that match a pattern, and keeps the other assignments. The rules
     * `@whole`, `@sum`, `@set` and `@list:ID` declare how the fields are stored.
     */
    async addRule(keyspace: string, fields: string, rule: string): Promise<void> {
        await this.#administer('POST', `/v1/keyspaces/${segment(keyspace)}/rules`, { fields, rule });
    }

    /** Removes the merge rule of a pattern. If the pattern has none, it removes its declaration, such as `@whole`. */
    async removeRule(keyspace: string, fields: string): Promise<void> {
        await this.#administer('DELETE', `/v1/keyspaces/${segment(keyspace)}/rules${query({ fields })}`);
    }

    /** Rewrites the stored documents in their declared form. Run it once, while the keyspace is idle. */
    async convert(keyspace: string): Promise<Conversion> {
        return withConcern(this.#transport, () => this.#convert(keyspace));
    }

    async #convert(keyspace: string): Promise<Conversion> {
        const path = `/v1/keyspaces/${segment(keyspace)}/convert`;
        const total = { converted: 0, skipped: 0 };
        let after: string | null = null;
        do {
            const page: Conversion & { next: string | null } = await this.#send('POST', path, { after });
            total.converted += page.converted;
            total.skipped += page.skipped;
            after = page.next;
        } while (after !== null);
        return total;
    }

    /**
     * Adds an index of one to four fields, unless it exists. Each node then builds it in the background, and its
     * queries scan until `indexes` reports the state `ready`.
     */
    async addIndex(keyspace: string, paths: readonly string[]): Promise<void> {
        const path = `/v1/keyspaces/${segment(keyspace)}/indexes`;
        await this.#administer('POST', path, { paths: pathsOf(paths) });
    }

    /** The indexes of a keyspace, with their state at the node that responds. */
    async indexes(keyspace: string): Promise<Index[]> {
        const request: Request = { method: 'GET', path: `/v1/keyspaces/${segment(keyspace)}/indexes` };
        return (await this.#transport.read<{ items: Index[] }>(request)).items;
    }

    /** Throws `RejectedError` if the keyspace has no index of these fields in this order. */
    async removeIndex(keyspace: string, paths: readonly string[]): Promise<void> {
        const path = `/v1/keyspaces/${segment(keyspace)}/indexes/remove`;
        await this.#administer('POST', path, { paths: pathsOf(paths) });
    }

    /** Cuts the link between the client's node and a member. Use a client of one node. */
    async cutLink(serverId: number): Promise<void> {
        await this.#send('POST', `/v1/links/${segment(String(serverId))}/cut`);
    }

    async healLink(serverId: number): Promise<void> {
        await this.#send('POST', `/v1/links/${segment(String(serverId))}/heal`);
    }

    #administer<T = void>(method: Request['method'], path: string, body?: JsonObject): Promise<T> {
        return withConcern(this.#transport, () => this.#send<T>(method, path, body));
    }

    #send<T = void>(method: Request['method'], path: string, body?: JsonObject): Promise<T> {
        return writeOnce<T>(this.#transport, { lane: 'write' }, { method, path, body: body && stringify(body) });
    }
}

function patternsOf(members: readonly string[]): string[] {
    if (typeof members === 'string') throw new TypeError('expected an array of required fields, found one string');
    return [...members];
}

function pathsOf(fields: readonly string[]): string[] {
    if (!Array.isArray(fields)) throw new TypeError('expected an array of the fields of the index');
    return fields.map(pathOf);
}
