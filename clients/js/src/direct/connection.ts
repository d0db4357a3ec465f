// One connection to a node. It has one request at a time, so no call waits for another or shares its failure.

import type { OnReadOpts, Socket } from 'node:net';
import { setImmediate } from 'node:timers';
import { networkError, type Outgoing, type Reply, Watchdog } from '../http.js';
import { Incoming } from './response.js';

const CONNECT_MS_MAX = 10_000;
/** A copy of a longer body costs more than a second system call. */
const JOINED_LENGTH_MAX = 16_000;

/** All sockets read into this buffer, which bypasses their streams. */
const input = Buffer.allocUnsafeSlow(256 << 10);
/** The exchanges that this iteration of the event loop has completed, by the member that served them. */
const completed = new Map<string | undefined, Exchange[]>();

/** What a connection needs from its pool. */
export interface Owner {
    readonly url: string;
    /** Calls `onReady` when the socket is connected, and its certificate is verified. */
    open(onread: OnReadOpts, onReady: () => void): Socket;
    /** Receives a connection that can have another request, and its last response. */
    release(connection: Connection, reply: Reply): void;
}

interface Exchange {
    response: Incoming;
    watchdog: Watchdog;
    resolve: (reply: Reply) => void;
    reject: (error: Error) => void;
}

export class Connection {
    readonly #owner: Owner;
    readonly #socket: Socket;
    /** While it is set, nothing was sent. */
    #connecting?: Watchdog;
    #unsent?: { head: string; body: string };
    #exchange?: Exchange;

    constructor(owner: Owner) {
        const callback = (length: number) => {
            this.#receive(input.subarray(0, length));
            return true;
        };
        this.#owner = owner;
        this.#socket = owner.open({ buffer: input, callback }, () => this.#start());
        this.#socket.on('error', this.#fail);
        this.#socket.on('end', () => this.#receive(undefined));
        this.#connecting = new Watchdog(CONNECT_MS_MAX, this.#fail);
    }

    get isOpen(): boolean {
        return !this.#socket.destroyed;
    }

    exchange(head: string, { body = '', upload }: Outgoing, silenceMs: number): Promise<Reply> {
        return new Promise((resolve, reject) => {
            const watchdog = new Watchdog(silenceMs, this.#fail, upload);
            this.#exchange = { response: new Incoming(), watchdog, resolve, reject };
            this.#socket.ref();
            if (this.#connecting) this.#unsent = { head, body };
            else this.#write(head, body);
        });
    }

    close(): void {
        this.#connecting?.stop();
        this.#socket.destroy();
    }

    #start(): void {
        this.#connecting?.stop();
        this.#connecting = undefined;
        if (this.#unsent) this.#write(this.#unsent.head, this.#unsent.body);
        this.#unsent = undefined;
    }

    #write(head: string, body: string): void {
        if (body.length <= JOINED_LENGTH_MAX) {
            this.#socket.write(head + body);
        } else {
            this.#socket.write(head);
            this.#socket.write(body);
        }
    }

    /** `undefined` is the end of the input. */
    #receive(bytes: Buffer | undefined): void {
        // Bytes without a request, such as a proxy's 408, must not become the response to the next one.
        if (!this.#exchange) return this.close();
        const { response, watchdog } = this.#exchange;
        try {
            if (bytes) response.push(bytes);
            else response.end();
        } catch (error) {
            return this.#fail(error as Error);
        }
        if (!response.isComplete) return watchdog.progress();
        watchdog.stop();
        deliver(this.#exchange);
        this.#exchange = undefined;
        this.#socket.unref();
        // A rejection can arrive before the request is sent completely.
        if (response.isPersistent && this.#socket.writableLength === 0) this.#owner.release(this, response);
        else this.close();
    }

    readonly #fail = (error: Error): void => {
        this.#exchange?.watchdog.stop();
        this.#exchange?.reject(networkError(this.#owner.url, error, this.#connecting !== undefined));
        this.#exchange = undefined;
        this.close();
    };
}

/**
 * Resumes all callers together, so that their next requests leave in a burst. Resuming each from its socket's callback
 * costs half as much CPU time again.
 */
function deliver(exchange: Exchange): void {
    // A caller reads the client's `lastServerId`, which another member's response must not change meanwhile.
    const member = exchange.response.header('polyarch-server-id');
    const group = completed.get(member) ?? [];
    group.push(exchange);
    if (group.length > 1) return;
    completed.set(member, group);
    setImmediate(() => {
        completed.delete(member);
        for (const { resolve, response } of group) resolve(response);
    });
}
