// The options of a call.

/** A prefix or a lifetime in their place would be ignored, so that a scan would yield all keys. */
export function checkOptions<T extends object>(options: T): T {
    if (typeof options !== 'object' || options === null || Symbol.iterator in options) {
        throw new TypeError('the options must be an object, such as `{ prefix }` or `{ ttl }`');
    }
    return options;
}

/** For a call that cannot filter by content, and would yield all keys. */
export function checkUnfiltered<T extends object>(options: T): T {
    if ('where' in checkOptions(options)) throw new TypeError('this call has no option `where`; use `find` or `live`');
    return options;
}

export function checkLimit(limit = Infinity): number {
    if (limit !== Infinity && !(Number.isInteger(limit) && limit >= 0)) {
        throw new TypeError(`\`limit\` must be a whole number that is not negative; found ${String(limit)}`);
    }
    return limit;
}
