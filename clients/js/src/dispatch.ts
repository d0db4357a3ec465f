// Requests through undici's lowest interface, which costs a fraction of the CPU time of `fetch`.

import { gunzipSync } from 'node:zlib';
import type { Dispatcher } from 'undici';
import { dispatchHttp1 } from './dispatchers.js';
import { networkError, type Outgoing, type Reply, Watchdog } from './http.js';
import type { Upload } from './uploads.js';

/** The names are in lower case. */
type ResponseHeaders = Record<string, string | string[] | undefined>;

export function dispatch(
    dispatcher: Dispatcher,
    url: string,
    path: string,
    { method, headers, body, upload }: Outgoing,
    silenceMs: number,
): Promise<Reply> {
    const slash = url.indexOf('/', 'https://'.length);
    const origin = slash < 0 ? url : url.slice(0, slash);
    const target = url.slice(origin.length) + path;
    // Some firewalls reject a request without it.
    headers['User-Agent'] = 'polyarch-js';
    // A proxy can compress responses.
    headers['Accept-Encoding'] = 'gzip';
    return new Promise((resolve, reject) => {
        const options = { origin, path: target, method, headers, body, headersTimeout: 0, bodyTimeout: 0 };
        dispatchHttp1(dispatcher, options, new Receiver(url, silenceMs, upload, resolve, reject));
    });
}

/** Collects one response. */
class Receiver implements Dispatcher.DispatchHandler {
    readonly #watchdog: Watchdog;
    readonly #chunks: Buffer[] = [];
    #status = 0;
    #headers: ResponseHeaders = {};
    /** Set when the request is about to be written. */
    #controller?: Dispatcher.DispatchController;
    #expiry?: Error;

    constructor(
        private readonly url: string,
        silenceMs: number,
        upload: Upload | undefined,
        private readonly resolve: (reply: Reply) => void,
        private readonly reject: (error: Error) => void,
    ) {
        const expire = (error: Error) => {
            this.#expiry = error;
            this.#fail(error);
            this.#controller?.abort(error);
        };
        this.#watchdog = new Watchdog(silenceMs, expire, upload);
    }

    onRequestStart(controller: Dispatcher.DispatchController): void {
        if (this.#expiry) controller.abort(this.#expiry);
        else this.#controller = controller;
    }

    onResponseStart(_: Dispatcher.DispatchController, status: number, headers: ResponseHeaders): void {
        this.#watchdog.progress();
        this.#status = status;
        this.#headers = headers;
    }

    onResponseData(_: Dispatcher.DispatchController, chunk: Buffer): void {
        this.#watchdog.progress();
        this.#chunks.push(chunk);
    }

    onResponseEnd(): void {
        this.#watchdog.stop();
        let body = this.#chunks.length === 1 ? this.#chunks[0] : Buffer.concat(this.#chunks);
        try {
            if (body.length > 0 && this.#header('content-encoding')?.toLowerCase() === 'gzip') body = gunzipSync(body);
        } catch (error) {
            return this.#fail(error as Error);
        }
        const reply = { status: this.#status, header: (name: string) => this.#header(name), text: body.toString() };
        // undici frees the connection in an immediate of its own. An earlier request would open another connection.
        queueMicrotask(() => setImmediate(this.resolve, reply));
    }

    onResponseError(_: Dispatcher.DispatchController, error: Error): void {
        this.#fail(error);
    }

    #fail(error: Error): void {
        this.#watchdog.stop();
        this.reject(networkError(this.url, error, this.#controller === undefined));
    }

    #header(name: string): string | undefined {
        const value = this.#headers[name];
        return Array.isArray(value) ? value[0] : value;
    }
}
