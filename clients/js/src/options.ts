// The options of a call.

/** A prefix or a lifetime in their place would be ignored, so that a scan would yield all keys. */
export function checkOptions<T extends object>(options: T): T {
    if (typeof options !== 'object' || options === null || Symbol.iterator in options) {
        throw new TypeError('the options must be an object, such as `{ prefix }` or `{ ttl }`');
    }
    return options;
}
