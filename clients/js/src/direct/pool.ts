// The connections to one node. Even undici's lowest interface costs twice the CPU time of these requests.
// Nothing here repeats a request, because only the caller knows whether that is safe.

import { connect, isIP, type OnReadOpts, type Socket } from 'node:net';
import { clearInterval, setInterval } from 'node:timers';
import { setImmediate as nextIteration } from 'node:timers/promises';
import { connect as connectTls, createSecureContext, type SecureContext } from 'node:tls';
import { networkError, type Outgoing, type Reply } from '../http.js';
import { Connection, type Owner } from './connection.js';
import { requestHead } from './request.js';

/** A node closes an idle connection after 30 s, and many proxies do after 5 s. */
const IDLE_MS_MAX = 4_000;
/** The distance to the timeout in a `Keep-Alive` header. */
const IDLE_MARGIN_MS = 2_000;
/** After this idle time, the end of a connection may have arrived while the thread was busy. */
const UNCHECKED_MS_MAX = 20;
const TCP_KEEPALIVE_MS = 60_000;

interface Idle {
    connection: Connection;
    sinceMs: number;
    untilMs: number;
}

export class Pool implements Owner {
    readonly #address: URL;
    readonly #ca?: string;
    /** The newest is last, and is used first, so that surplus connections expire. */
    #idle: Idle[] = [];
    #sweep?: NodeJS.Timeout;
    #tlsContext?: SecureContext;
    #tlsSession?: Buffer;

    constructor(
        readonly url: string,
        ca?: string,
    ) {
        this.#address = new URL(url);
        this.#ca = ca;
    }

    exchange(path: string, outgoing: Outgoing, silenceMs: number): Promise<Reply> {
        const nowMs = Date.now();
        const idleMs = nowMs - (this.#idle.at(-1)?.sinceMs ?? nowMs);
        if (idleMs <= UNCHECKED_MS_MAX) return this.#send(path, outgoing, silenceMs, nowMs);
        return this.#sendAfterInput(path, outgoing, silenceMs);
    }

    open(onread: OnReadOpts, onReady: () => void): Socket {
        const { protocol, hostname, port } = this.#address;
        const isSecure = protocol === 'https:';
        const options = { host: hostname.replace(/^\[|\]$/g, ''), port: Number(port || (isSecure ? 443 : 80)), onread };
        const socket = isSecure ? this.#openTls(options, onReady) : connect(options, onReady);
        return socket.setNoDelay().setKeepAlive(true, TCP_KEEPALIVE_MS);
    }

    release(connection: Connection, reply: Reply): void {
        const seconds = reply.header('keep-alive')?.match(/timeout=(\d+)/i)?.[1];
        const announcedMs = seconds === undefined ? Infinity : 1_000 * Number(seconds) - IDLE_MARGIN_MS;
        // Unlike timers and `performance.now`, this clock continues while the machine is suspended.
        const sinceMs = Date.now();
        this.#idle.push({ connection, sinceMs, untilMs: sinceMs + Math.min(announcedMs, IDLE_MS_MAX) });
        this.#sweep ??= setInterval(() => this.#closeExpired(), IDLE_MS_MAX / 4).unref();
    }

    async #sendAfterInput(path: string, outgoing: Outgoing, silenceMs: number): Promise<Reply> {
        // The event loop reads the sockets between two immediates.
        await nextIteration();
        await nextIteration();
        return this.#send(path, outgoing, silenceMs, Date.now());
    }

    #send(path: string, outgoing: Outgoing, silenceMs: number, nowMs: number): Promise<Reply> {
        try {
            const head = requestHead(this.#address, path, outgoing);
            return this.#take(nowMs).exchange(head, outgoing, silenceMs);
        } catch (error) {
            return Promise.reject(networkError(this.url, error, true));
        }
    }

    #take(nowMs: number): Connection {
        for (let idle = this.#idle.pop(); idle; idle = this.#idle.pop()) {
            if (isUsable(idle, nowMs)) return idle.connection;
            idle.connection.close();
        }
        return new Connection(this);
    }

    #closeExpired(): void {
        for (const idle of this.#idle) {
            if (!isUsable(idle, Date.now())) idle.connection.close();
        }
        this.#idle = this.#idle.filter(({ connection }) => connection.isOpen);
        if (this.#idle.length > 0) return;
        clearInterval(this.#sweep);
        this.#sweep = undefined;
    }

    #openTls(options: { host: string; port: number }, onReady: () => void): Socket {
        if (this.#ca !== undefined) this.#tlsContext ??= createSecureContext({ ca: this.#ca });
        const tls = {
            servername: isIP(options.host) ? undefined : options.host,
            secureContext: this.#tlsContext,
            session: this.#tlsSession,
            ALPNProtocols: ['http/1.1'],
        };
        const socket = connectTls({ ...options, ...tls }, onReady);
        // The name in the certificate is not checked again when a session is resumed.
        socket.on('session', (session) => (this.#tlsSession = socket.authorized ? session : undefined));
        return socket.on('error', () => (this.#tlsSession = undefined));
    }
}

function isUsable({ connection, sinceMs, untilMs }: Idle, nowMs: number): boolean {
    return connection.isOpen && sinceMs <= nowMs && nowMs < untilMs;
}
