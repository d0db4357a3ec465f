// The framing of an HTTP/1.1 response (RFC 9112). Whatever is ambiguous is an error.

import { gunzipSync } from 'node:zlib';
import type { Reply } from '../http.js';

/** The limit of a head, and of one line of a chunked body. A session token alone can have 64 KiB. */
const HEAD_BYTES_MAX = 128 << 10;
const HEAD_END = Buffer.from('\r\n\r\n');
const LINE_END = Buffer.from('\r\n');
const HEAD = /^HTTP\/1\.[01] [1-9]\d\d(?: .*)?\r\n(?:[\w!#$%&'*+.^`|~-]+:.*\r\n)*\r\n$/;
const CHUNK_SIZE = /^[\da-f]{1,12}[ \t]*(?:;.*)?\r\n$/i;
const COLON = ':'.charCodeAt(0);
const STATUS_OFFSET = 'HTTP/1.1 '.length;

type Expected = 'head' | 'body' | 'chunk size' | 'chunk' | 'chunk end' | 'trailer' | 'nothing';

/** One response, which is a valid `Reply` when it is complete. */
export class Incoming implements Reply {
    status = 0;
    text = '';
    #head = '';
    /** The position in the head of each header, and of the empty line. */
    readonly #lineStarts: number[] = [];
    #expected: Expected = 'head';
    /** What is missing of the body or the chunk. It is infinite if the body ends with the connection. */
    #leftBytes = 0;
    /** The start of a head or a line. */
    #unparsed?: Buffer;
    readonly #parts: Buffer[] = [];
    #hasSurplus = false;

    get isComplete(): boolean {
        return this.#expected === 'nothing';
    }

    /** Whether the connection can have another request. */
    get isPersistent(): boolean {
        if (this.#hasSurplus || this.#leftBytes > 0) return false;
        return this.#head.startsWith('HTTP/1.1') && !this.header('connection')?.toLowerCase().includes('close');
    }

    /** The values of a repeated header are joined with commas. */
    header(name: string): string | undefined {
        const starts = this.#lineStarts;
        let values: string | undefined;
        // The client reads few headers, so a search costs less than a map of all.
        for (let line = 0; line < starts.length - 1; line++) {
            const colon = starts[line] + name.length;
            if (this.#head.charCodeAt(colon) !== COLON) continue;
            if (this.#head.slice(starts[line], colon).toLowerCase() !== name) continue;
            const value = this.#head.slice(colon + 1, starts[line + 1]).trim();
            values = values === undefined ? value : `${values}, ${value}`;
        }
        return values;
    }

    /** Accepts the next bytes, which the caller can then overwrite. Throws if the response is invalid. */
    push(input: Buffer): void {
        const bytes = this.#unparsed ? Buffer.concat([this.#unparsed, input]) : input;
        this.#unparsed = undefined;
        let at = 0;
        while (at < bytes.length && !this.isComplete) {
            at = this.#leftBytes > 0 ? this.#readData(bytes, at) : this.#readText(bytes, at);
        }
        this.#hasSurplus = at < bytes.length;
    }

    /** Accepts the end of the connection. Throws if that truncates the response. */
    end(): void {
        if (this.#leftBytes !== Infinity) throw new Error('the other side closed the connection');
        this.#complete();
    }

    /** Returns the position after the bytes that it has used, as `#readText` does. */
    #readData(bytes: Buffer, start: number): number {
        const end = Math.min(bytes.length, start + this.#leftBytes);
        const part = bytes.subarray(start, end);
        this.#leftBytes -= part.length;
        const isLast = this.#leftBytes === 0 && this.#expected === 'body';
        this.#parts.push(isLast ? part : Buffer.from(part));
        if (isLast) this.#complete();
        else if (this.#leftBytes === 0) this.#expected = 'chunk end';
        return end;
    }

    #readText(bytes: Buffer, start: number): number {
        const isHead = this.#expected === 'head';
        const delimiter = isHead ? HEAD_END : LINE_END;
        const found = bytes.indexOf(delimiter, start);
        const end = found < 0 ? bytes.length : found + delimiter.length;
        if (end - start > HEAD_BYTES_MAX) throw invalid('its headers are too long');
        const text = bytes.toString('latin1', start, end);
        if (found < 0) {
            // A server of another protocol may never send the delimiter.
            if (isHead && !'HTTP/'.startsWith(text.slice(0, 'HTTP/'.length))) throw invalid('it has no status line');
            this.#unparsed = Buffer.from(text, 'latin1');
        } else if (isHead) {
            this.#acceptHead(text);
        } else {
            this.#acceptLine(text);
        }
        return end;
    }

    #acceptHead(head: string): void {
        if (!HEAD.test(head)) throw invalid('its headers are malformed');
        this.#head = head;
        this.status = Number(head.slice(STATUS_OFFSET, STATUS_OFFSET + 3));
        if (this.status === 101) throw invalid('it switches the protocol');
        // The final response follows.
        if (this.status < 200) return;
        for (let at = head.indexOf('\n') + 1; at < head.length; at = head.indexOf('\n', at) + 1) {
            this.#lineStarts.push(at);
        }
        if (this.status === 204 || this.status === 304) return this.#complete();
        this.#acceptFraming(this.header('content-length'), this.header('transfer-encoding'));
    }

    #acceptFraming(length: string | undefined, coding: string | undefined): void {
        if (coding === undefined && (length === undefined || /^\d{1,15}$/.test(length))) {
            this.#expected = 'body';
            this.#leftBytes = Number(length ?? Infinity);
            if (this.#leftBytes === 0) this.#complete();
        } else if (length === undefined && coding?.toLowerCase() === 'chunked') {
            this.#expected = 'chunk size';
        } else {
            throw invalid('its length is malformed or ambiguous');
        }
    }

    #acceptLine(line: string): void {
        const isEmpty = line.length === LINE_END.length;
        if (this.#expected === 'chunk size') {
            if (!CHUNK_SIZE.test(line)) throw invalid('the size of a chunk is malformed');
            this.#leftBytes = parseInt(line, 16);
            this.#expected = this.#leftBytes > 0 ? 'chunk' : 'trailer';
        } else if (this.#expected === 'chunk end') {
            if (!isEmpty) throw invalid('a chunk exceeds its size');
            this.#expected = 'chunk size';
        } else if (isEmpty) {
            this.#complete();
        }
    }

    #complete(): void {
        const body = this.#parts.length === 1 ? this.#parts[0] : Buffer.concat(this.#parts);
        const isCompressed = body.length > 0 && this.header('content-encoding')?.toLowerCase() === 'gzip';
        this.text = (isCompressed ? gunzipSync(body) : body).toString();
        this.#expected = 'nothing';
    }
}

function invalid(cause: string): Error {
    return new Error(`the response is not valid HTTP/1.1: ${cause}`);
}
