// The modules that the package does not export.

import { createRequire } from 'node:module';
import { pathToFileURL } from 'node:url';

const INDEX = pathToFileURL(createRequire(import.meta.url).resolve('polyarch'));

/** @param {string} path Such as `session.js`. */
export function importInternal(path) {
    return import(new URL(path, INDEX).href);
}
