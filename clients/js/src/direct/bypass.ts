// Whether requests can bypass undici, in which a program configures its proxy, its mocks and its tracing.

import { channel } from 'node:diagnostics_channel';

/** Where every copy of undici keeps the global dispatcher, including that of Node.js. */
const GLOBAL_DISPATCHER = Symbol.for('undici.globalDispatcher.1');
const requests = channel('undici:request:create');
const verdicts = new WeakMap<object, boolean>();

/** Whether a tool such as OpenTelemetry observes undici's requests. */
export function isTraced(): boolean {
    return requests.hasSubscribers;
}

/** Whether the program may have configured the global dispatcher. */
export function hasOwnDispatcher(): boolean {
    const dispatcher = (globalThis as { [GLOBAL_DISPATCHER]?: { dispatch: unknown } })[GLOBAL_DISPATCHER];
    // If the global object is frozen, undici keeps the dispatcher elsewhere.
    if (!dispatcher) return !Object.isExtensible(globalThis);
    if (!verdicts.has(dispatcher)) verdicts.set(dispatcher, isDefaultAgent(dispatcher));
    return !verdicts.get(dispatcher) || dispatcher.dispatch !== Object.getPrototypeOf(dispatcher).dispatch;
}

/**
 * The first `fetch` of a process installs an `Agent` without options. Only private fields distinguish it from one with
 * options, so whatever is not recognized counts as configured.
 */
function isDefaultAgent(dispatcher: object): boolean {
    const { constructor } = dispatcher;
    if (constructor?.name !== 'Agent' || Object.getPrototypeOf(constructor).name !== 'DispatcherBase') return false;
    const symbols = Object.getOwnPropertySymbols(dispatcher);
    const fields = new Map(symbols.map((symbol) => [symbol.description, Reflect.get(dispatcher, symbol)]));
    const options: object | undefined = fields.get('options');
    if (!options || fields.get('factory')?.name !== 'defaultFactory' || fields.get('maxRedirections')) return false;
    // The default of `maxOrigins` is infinite.
    return Object.values(options).every((value) => value === undefined || value === Infinity);
}
