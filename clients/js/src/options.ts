// The options of a call.

import { isObject } from './json.js';

/** The option names of one kind of call. */
export interface OptionNames {
    known: readonly string[];
    /** Other names with an evident meaning, each with a remedy. Ignoring one would give a wrong result. */
    rejected?: Record<string, string>;
}

const WRITE_CONCERNS = ['writeConcern', 'write_concern', 'w'];
const NOT_IN_WRITES = {
    ...remedy('use `db.withOptions({ writeConcern })`', WRITE_CONCERNS),
    ...remedy('use `patch` or `edit` to keep the other fields', ['merge', 'mergeFields']),
    ...remedy('use a batch with a condition', ['ifAbsent', 'ifMatch', 'ifValue', 'nx', 'NX', 'xx', 'XX', 'upsert']),
    ...remedy('`put`, `patch`, `edit` and `expire` take `ttl`, in seconds', ['ttl', 'ttlMs', 'expiresAt', 'EX', 'PX']),
};
const FILTERS = remedy('conditions are the first argument of a query, or `where` of `live`', ['where', 'filter']);
const GROUPS = remedy('use `totals` with `by`', ['by', 'groupBy']);
const WINDOWS = {
    ...remedy('use `findPage` with `skip` or `after`', ['skip', 'offset', 'after', 'startAfter']),
    ...remedy('use `find` or `scan`', ['limit', 'start', 'end']),
};
const NOT_IN_LISTINGS = {
    ...FILTERS,
    ...WINDOWS,
    ...remedy('use `find` with `sort` and `reverse`', ['sort', 'orderBy', 'order', 'reverse', 'descending']),
};
const CALL = ['timeoutMs', 'writeConcern', 'stale'];
const RANGE = ['prefix', 'start', 'end'];
const SCAN = [...RANGE, 'limit', 'reverse', 'context'];
const STREAM = ['prefix', 'signal', 'onRetry', 'pauseWhenHidden'];

export const OPTIONS = {
    client: { known: CALL, rejected: remedy('use `writeConcern`', WRITE_CONCERNS) },
    withOptions: { known: CALL, rejected: remedy('use another `connect`', ['token', 'placement', 'session']) },
    keyspace: { known: ['certified', 'strict', 'required', 'existOk'] },
    require: { known: ['force'] },
    read: { known: [] },
    change: { known: [], rejected: NOT_IN_WRITES },
    put: {
        known: ['ttl', 'replace'],
        rejected: { ...NOT_IN_WRITES, context: 'use a handle of `siblings`, or `save` for a document' },
    },
    write: { known: ['ttl'], rejected: NOT_IN_WRITES },
    update: { known: ['ttl', 'resolve', 'default'], rejected: NOT_IN_WRITES },
    delete: { known: ['ttl'], rejected: NOT_IN_WRITES },
    siblings: { known: ['ttl', 'context', 'replace'], rejected: NOT_IN_WRITES },
    // These calls keep the other fields anyway.
    patch: { known: ['ttl', 'merge'], rejected: NOT_IN_WRITES },
    edit: { known: ['ttl', 'merge', 'resolve', 'default'], rejected: NOT_IN_WRITES },
    batch: { known: ['local'], rejected: NOT_IN_WRITES },
    scan: { known: SCAN, rejected: NOT_IN_LISTINGS },
    find: { known: [...SCAN, 'sort', 'after', 'skip', 'fields', 'defaults'], rejected: NOT_IN_LISTINGS },
    // A list passes the options of its page to get the number of all results.
    count: { known: [...RANGE, 'defaults'], rejected: { ...FILTERS, ...GROUPS } },
    sum: { known: [...RANGE, 'defaults'], rejected: { ...FILTERS, ...GROUPS, ...WINDOWS } },
    totals: { known: [...RANGE, 'sum', 'by', 'defaults'], rejected: { ...NOT_IN_LISTINGS, ...GROUPS } },
    report: {
        known: [...RANGE, 'by', 'zone', 'sum', 'avg', 'min', 'max', 'top', 'strings', 'defaults'],
        rejected: {
            ...NOT_IN_LISTINGS,
            ...remedy('use `by`, `zone`, `avg` and `top`', ['groupBy', 'timeZone', 'timezone', 'average', 'limit']),
        },
    },
    live: {
        known: [...STREAM, 'stored', 'inPlace', 'where', 'defaults', 'key', 'sort', 'reverse', 'limit'],
        rejected: NOT_IN_LISTINGS,
    },
    watch: { known: [...STREAM, 'after'], rejected: NOT_IN_LISTINGS },
    store: { known: ['user', 'marks', 'name'] },
    selection: {
        known: ['prefix', 'where'],
        rejected: remedy('filter or sort `snapshot()`', [...Object.keys(NOT_IN_LISTINGS), 'key', 'defaults']),
    },
    localEdit: {
        known: ['default', 'merge'],
        rejected: {
            ...remedy('write with the client instead of the offline store', Object.keys(NOT_IN_WRITES)),
            resolve: 'call `resolve` first',
        },
    },
} satisfies Record<string, OptionNames>;

/** Names can come from a program's input, so their number needs a limit. */
const WARNINGS_MAX = 100;
const warned = new Set<string>();

/**
 * Throws a `TypeError` for a rejected name. Any other unknown name causes one warning. The options of a query can
 * repeat its conditions `where`.
 */
export function checkOptions<T extends object>(options: T, { known, rejected = {} }: OptionNames, where?: object): T {
    // A prefix or a lifetime in their place would be ignored, so that a scan would yield all keys.
    if (typeof options !== 'object' || options === null || Symbol.iterator in options) {
        throw new TypeError('the options must be an object, such as `{ prefix }` or `{ ttl }`');
    }
    for (const name of Object.keys(options)) {
        if (known.includes(name)) continue;
        const value: unknown = options[name as keyof T];
        if (where && (value === where || value === undefined)) continue;
        if (Object.hasOwn(rejected, name) && hasEffect(name, value)) {
            throw new TypeError(`this call has no option \`${name}\`; ${rejected[name]}`);
        }
        if (value !== undefined) warnOfOption(name);
    }
    return options;
}

/** Checks the argument after the last parameter of a call without options. `Array.map` passes an index there. */
export function checkSurplus(argument: unknown, names: OptionNames = OPTIONS.change): void {
    if (isObject(argument)) checkOptions(argument, names);
}

export function checkLimit(limit = Infinity, name = 'limit'): number {
    if (limit !== Infinity && !(Number.isInteger(limit) && limit >= 0)) {
        throw new TypeError(`\`${name}\` must be a whole number that is not negative; found ${String(limit)}`);
    }
    return limit;
}

/** False for a value such as `skip: 0`, which asks for what the call does anyway. */
function hasEffect(name: string, value: unknown): boolean {
    if (name === 'upsert') return value === false;
    if (name === 'order' && value === 'asc') return false;
    if (WRITE_CONCERNS.includes(name) && value === 1) return false;
    // A missing filter is more likely a mistake than a request for all keys.
    return name === 'where' || Boolean(value);
}

/** Warns only the first time for each `cause`. */
export function warnOnce(cause: string, message: string): void {
    if (warned.has(cause) || warned.size >= WARNINGS_MAX) return;
    warned.add(cause);
    console.warn(`polyarch: ${message}`);
}

function warnOfOption(name: string): void {
    const advice = CALL.includes(name) ? '; pass it to `connect` or `withOptions`' : '';
    warnOnce(name, `this call has no option ${JSON.stringify(name)}, and ignores it${advice}`);
}

function remedy(text: string, names: string[]): Record<string, string> {
    return Object.fromEntries(names.map((name) => [name, text]));
}
