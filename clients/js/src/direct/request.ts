// The head of an HTTP/1.1 request.

import type { Outgoing } from '../http.js';

/** Some firewalls reject a request without an agent, and a proxy can compress responses. */
const COMMON_HEADERS = 'User-Agent: polyarch-js\r\nAccept-Encoding: gzip\r\n';
const NOT_IN_PATH = /[^!-~]/;
const NOT_IN_HEADER = /[^ -~]/;

/** Throws if the path or the value of a header could change the structure of the request. */
export function requestHead({ host, pathname }: URL, path: string, { method, headers, body = '' }: Outgoing): string {
    if (NOT_IN_PATH.test(path)) throw new TypeError('invalid request path');
    let head = `${method} ${pathname === '/' ? path : pathname + path} HTTP/1.1\r\nHost: ${host}\r\n${COMMON_HEADERS}`;
    for (const name of Object.keys(headers)) {
        const value = headers[name];
        if (NOT_IN_HEADER.test(value)) throw new TypeError(`invalid ${name} header`);
        head += `${name}: ${value}\r\n`;
    }
    const hasLength = body !== '' || method === 'POST' || method === 'PUT';
    return hasLength ? `${head}Content-Length: ${Buffer.byteLength(body)}\r\n\r\n` : `${head}\r\n`;
}
