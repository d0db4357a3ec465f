// The program's global dispatcher, which any version of undici can have set.

import type { Dispatcher } from 'undici';

/** Every version of undici writes this slot. Version 8 writes a wrapper of its dispatcher. */
const LEGACY = Symbol.for('undici.globalDispatcher.1');
/** `fetch` reads this slot, which undici 6 and early releases of 7 do not write. */
const CURRENT = Symbol.for('undici.globalDispatcher.2');
const slots = globalThis as { [LEGACY]?: Dispatcher; [CURRENT]?: Dispatcher };

/** Loads the undici of Node.js. That sets a default dispatcher, and would overwrite one of an older version. */
export function initGlobalDispatcher(): void {
    const legacy = slots[LEGACY];
    void process.getBuiltinModule('node:http').WebSocket;
    if (legacy) Reflect.set(slots, LEGACY, legacy);
}

/** The dispatcher that was set last. A sandbox, as in Jest, has none. */
export function globalDispatcher(): Dispatcher | undefined {
    const legacy = slots[LEGACY];
    return !legacy || legacy.constructor.name.endsWith('Dispatcher1Wrapper') ? slots[CURRENT] : legacy;
}

/**
 * Dispatches a request over HTTP/1.1. With HTTP/2, all requests to a node share one connection, so they would wait
 * behind an upload, and a retry would use the connection that has just failed.
 */
export function dispatchHttp1(
    dispatcher: Dispatcher,
    options: Dispatcher.DispatchOptions,
    handler: Dispatcher.DispatchHandler,
): boolean {
    const accepted = dispatcher === slots[LEGACY] ? legacyHandler(handler) : handler;
    return dispatcher.dispatch(Object.assign(options, { allowH2: false }), accepted);
}

/**
 * Lets a `fetch` reach the global dispatcher through `dispatchHttp1`, unless it awaits something first. The option
 * `dispatcher` would override the proxy of a `fetch` that passes `{ dispatcher, ...init }`.
 */
export function overHttp1(fetch: typeof globalThis.fetch): typeof globalThis.fetch {
    return (url, init) => {
        const current = slots[CURRENT];
        if (!current) return fetch(url, init);
        const dispatcher = globalDispatcher()!;
        const dispatch: Dispatcher['dispatch'] = (options, handler) => dispatchHttp1(dispatcher, options, handler);
        const get = (_: Dispatcher, name: keyof Dispatcher) => (name === 'dispatch' ? dispatch : dispatcher[name]);
        const substitute = new Proxy(dispatcher, { get });
        Reflect.set(slots, CURRENT, substitute);
        try {
            return fetch(url, init);
        } finally {
            if (slots[CURRENT] === substitute) Reflect.set(slots, CURRENT, current);
        }
    };
}

/** Converts a handler to the interface of undici 6, which version 7 accepts too. */
function legacyHandler(handler: Dispatcher.DispatchHandler): object {
    let isPaused = false;
    const controller = { pause: () => void (isPaused = true) } as Dispatcher.DispatchController;
    return {
        onConnect(abort: (reason: Error) => void) {
            controller.abort = abort;
            handler.onRequestStart?.(controller, undefined);
        },
        onHeaders(status: number, raw: Buffer[], resume: () => void, statusText: string) {
            controller.rawHeaders = raw;
            controller.resume = () => {
                isPaused = false;
                resume();
            };
            handler.onResponseStart?.(controller, status, headersOf(raw), statusText);
            return !isPaused;
        },
        onData(chunk: Buffer) {
            handler.onResponseData?.(controller, chunk);
            return !isPaused;
        },
        onComplete: () => handler.onResponseEnd?.(controller, {}),
        onError: (error: Error) => handler.onResponseError?.(controller, error),
    };
}

/** `raw` alternates between names and values. */
function headersOf(raw: Buffer[]): Record<string, string> {
    const headers: Record<string, string> = {};
    for (let index = 0; index < raw.length; index += 2) {
        headers[raw[index].toString().toLowerCase()] ??= raw[index + 1].toString();
    }
    return headers;
}
