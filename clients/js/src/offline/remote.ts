// The store's requests, which are sent only with its user's login and its stored session token.

import { segment } from '../bytes.js';
import { isMisdirected, RejectedError, UnavailableError } from '../errors.js';
import { type Http, LostAttempt, type Reply } from '../http.js';
import { idempotencyKey } from '../idempotency.js';
import { JSON_HEADERS } from '../items.js';
import { stringify } from '../json.js';
import type { Turn } from '../nodes.js';
import { type Connection, type Request, Transport } from '../transport.js';
import type { BatchInput, Caller, Keyspace, ListedKey } from '../wire.js';
import { hasCode } from '../writes.js';
import { type Assignment, Declarations } from './forms.js';
import { problemOf, StoreError, UnsupportedKeyspace, WRONG_LOGIN } from './problems.js';
import { type Place, type Scope, sessionOf } from './records.js';
import type { StoredSchema } from './schema.js';

const PROBE_TIMEOUT_MS = 5_000;

interface Login extends Caller {
    name: string;
    anonymous: boolean;
    placement?: string;
    role: string;
    grants: { keyspace: string; prefix?: string }[];
}

export class Remote {
    readonly #connection: Connection;
    /** The last `Authorization` that is known to be the user's. Without one, a cookie can change the login. */
    #verified?: string;

    constructor(
        private readonly client: Transport,
        private readonly user: string,
    ) {
        const { http } = client.connection;
        // The token function can return another person's token at any request, so the check is below the retries.
        const guarded: Http = {
            exchange: async (url, path, outgoing, silenceMs) => {
                const rejection = await this.#verify(url, outgoing.headers, silenceMs);
                return rejection ?? http.exchange(url, path, outgoing, silenceMs);
            },
            fetch: async (url, init) => {
                const node = url.slice(0, url.lastIndexOf('/v1/'));
                const rejection = await this.#verify(node, init.headers as Record<string, string>, client.timeoutMs);
                return rejection ? new Response(rejection.text, { status: rejection.status }) : http.fetch(url, init);
            },
        };
        this.#connection = { ...client.connection, http: guarded };
    }

    transport(token: string): Transport {
        return new Transport(this.#connection, sessionOf(token), this.client.options);
    }

    /** Runs `body` at the first node that serves it. It tries each node once, so that an outage is reported early. */
    async atAnyNode<T>(token: string, body: (node: Requests) => Promise<T>): Promise<T> {
        const transport = this.transport(token);
        let failure: unknown;
        for await (const turn of this.#connection.nodes.turns(transport.timeoutMs, undefined, 'offline')) {
            if (turn.round > 0) break;
            try {
                return await body(new Requests(transport, turn));
            } catch (error) {
                if (!(error instanceof UnavailableError) && !isMisdirected(error)) throw error;
                if (!failure || (error as UnavailableError).code !== 'unreachable') failure = error;
            }
        }
        throw failure;
    }

    /** Lets the next request call the token function, whose token can have new claims. False without a function. */
    renewToken(): boolean {
        const { credentials } = this.#connection;
        if (credentials.isRenewable) credentials.discard(credentials.current);
        return credentials.isRenewable;
    }

    /** Like `problemOf`. A token function also fails without a network, which a request without a token shows. */
    async diagnose(error: unknown): Promise<StoreError> {
        const problem = problemOf(error);
        if (problem.code !== 'login' || error instanceof RejectedError) return problem;
        const { nodes, http } = this.client.connection;
        const probes = [];
        for await (const { node } of nodes.turns(0)) {
            probes.push(http.exchange(node.url, '/v1/me', { method: 'GET', headers: {} }, PROBE_TIMEOUT_MS));
        }
        const offline = new StoreError('network', `no node is reachable; ${problem.message}`, { cause: problem.cause });
        return Promise.any(probes).then(() => problem, () => offline);
    }

    /** Returns the response that replaces a request, unless the request has the user's login. */
    async #verify(url: string, { Authorization }: Record<string, string>, silenceMs: number) {
        if (Authorization && Authorization === this.#verified) return undefined;
        const { http, headers: common } = this.client.connection;
        const headers = { ...common, ...(Authorization && { Authorization }) };
        const reply = await http.exchange(url, '/v1/me', { method: 'GET', headers }, silenceMs);
        if (reply.status !== 200) return reply;
        if (!reply.text.startsWith('{')) throw new LostAttempt('unreachable', `${url} sent no JSON`);
        const { name, anonymous } = JSON.parse(reply.text) as Login;
        if (anonymous || name === this.user || name === `jwt:${this.user}`) {
            this.#verified = Authorization;
            return undefined;
        }
        this.renewToken();
        const detail = `the store belongs to \`${this.user}\`, but the login is \`${name}\`, so nothing is transferred`;
        const problem = { type: `urn:polyarch:problem:${WRONG_LOGIN}`, code: WRONG_LOGIN, status: 403, detail };
        return { ...reply, status: 403, text: stringify(problem) } satisfies Reply;
    }
}

/** Requests to one node. */
export class Requests {
    constructor(
        private readonly transport: Transport,
        private readonly turn: Turn,
    ) {}

    get token(): string {
        return this.transport.session.token;
    }

    login(): Promise<Login> {
        return this.#send({ method: 'GET', path: '/v1/me', isSessionless: true });
    }

    async read(places: Place[]): Promise<ListedKey[]> {
        const body = stringify({ keys: places.map(({ keyspace, key }) => ({ keyspace, key })) });
        const request: Request = { method: 'POST', path: '/v1/read', body, headers: JSON_HEADERS.lean };
        return (await this.#send<{ items: ListedKey[] }>(request)).items;
    }

    /** Also checks that the store can keep the selection. Without a grant, a node would list it as empty. */
    async schema({ keyspace, prefix }: Scope): Promise<StoredSchema> {
        const [name, login, { rules }, { members }, guarded] = await allFinished([
            this.checkKeyspace(keyspace, 'doc'),
            this.login(),
            this.#describe<{ rules: Assignment[] }>(keyspace, '/rules'),
            this.#describe<{ members: string[] }>(keyspace, '/required'),
            this.#guardedPaths(keyspace),
        ]);
        const grants = login.grants.filter(({ keyspace: pattern }) => {
            return pattern.endsWith('*') ? name.startsWith(pattern.slice(0, -1)) : pattern === name;
        });
        const granted = login.role === 'admin' ? [''] : grants.map((grant) => grant.prefix ?? '');
        const isGranted = granted.some((one) => prefix.startsWith(one) || one.startsWith(prefix));
        if (isGranted) return { rules, required: members, limits: login.limits, granted, guarded };
        const detail = `\`${login.name}\` has no grant for \`${keyspace}:${prefix}\`; add one, or select other keys`;
        throw new RejectedError({ code: 'forbidden', status: 403, detail });
    }

    async declarations(keyspace: string): Promise<Declarations> {
        return new Declarations((await this.#describe<{ rules: Assignment[] }>(keyspace, '/rules')).rules);
    }

    /** Runs a batch at one member. Unless it is a first attempt, that member must be confirmed. */
    async write(batch: BatchInput, member: number, isFirstAttempt: boolean): Promise<void> {
        const headers = {
            'Idempotency-Key': idempotencyKey(Date.now() + this.turn.node.clockAheadMs),
            'Polyarch-Deciding-Member': String(member),
            ...(isFirstAttempt && { 'Polyarch-First-Attempt': 'true' }),
        };
        const body = stringify({ ...batch, local: true });
        const request: Request = { method: 'POST', path: '/v1/batch', body, headers, isRepeated: true };
        const written = await this.#send<{ gtid?: string } | undefined>(request);
        if (!written?.gtid) throw new LostAttempt('unreachable', `${this.turn.node.url} did not acknowledge a write`);
    }

    /** A leader or an owner would decide a write instead of the member that decides its fence. Returns the name. */
    async checkKeyspace(name: string, kind: string): Promise<string> {
        const [{ ranges }, keyspace] = await allFinished([
            this.#describe<{ ranges: { server_id: number | null }[] }>(name, '/ranges'),
            this.#describe<Keyspace & { name: string }>(name, ''),
        ]);
        let cause;
        if (keyspace.kind !== kind) cause = `has the kind \`${keyspace.kind}\``;
        else if (keyspace.certified) cause = 'is certified';
        else if (ranges.some((range) => range.server_id !== null)) cause = 'has key owners';
        else return keyspace.name;
        const remedy = `the offline store needs a \`${kind}\` keyspace that is not certified and has no owners`;
        throw new UnsupportedKeyspace('setup', `keyspace \`${name}\` ${cause}; ${remedy}`);
    }

    /** Checks the keyspace of the marks, and the grant by the delete of a key that never exists. */
    async checkMarks(keyspace: string, user: string): Promise<void> {
        try {
            await this.checkKeyspace(keyspace, 'lww');
            const body = stringify({ edits: [{ keyspace, key: `${user}/check`, delete: true }] });
            await this.#send({ method: 'POST', path: '/v1/batch', body });
        } catch (cause) {
            if (!hasCode(cause, ['unknown-keyspace', 'forbidden'])) throw cause;
            const remedy = remedyForMarks(cause, await this.login(), keyspace, user);
            const message = `the store cannot write its marks, so edits stay on this device; ${remedy}`;
            throw new StoreError('setup', `${message}. Cause: ${cause.message}`, { cause });
        }
    }

    async #guardedPaths(keyspace: string): Promise<string[] | undefined> {
        const { guards } = await this.#describe<{ guards: { reads: string[] }[] }>(keyspace, '/controls');
        return guards.length > 0 ? guards.flatMap(({ reads }) => reads) : undefined;
    }

    #describe<T>(keyspace: string, part: string): Promise<T> {
        return this.#send({ method: 'GET', path: `/v1/keyspaces/${segment(keyspace)}${part}` });
    }

    #send<T>(request: Request): Promise<T> {
        const call = { lane: 'offline', deadlineMs: performance.now() + this.transport.timeoutMs };
        return this.transport.send({ ...this.turn, call }, request);
    }
}

/** Like `Promise.all`, but it waits for all promises, and throws the error of the first in the list that fails. */
export async function allFinished<T extends Promise<unknown>[] | []>(promises: T) {
    await Promise.allSettled(promises);
    return Promise.all(promises);
}

function remedyForMarks({ status }: RejectedError, login: Login, keyspace: string, user: string): string {
    const placement = login.placement ? ` --placement ${login.placement}` : '';
    if (status === 404) return `run \`polyarch keyspace create ${keyspace} --kind lww${placement}\``;
    if (login.anonymous) return 'give `connect` the `token` of the user';
    if (login.name === user) return `run \`polyarch user grant ${user} --write ${keyspace}:${user}/${placement}\``;
    return `add "${keyspace}:{sub}/" to \`write\` under [http.jwt] of each node, and restart the nodes`;
}
