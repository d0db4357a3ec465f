// As much of RESP2 as the counts need: encoding, parsing, and a connection that sends batches of requests.

const { once } = require('node:events');
const net = require('node:net');

/** @typedef {Buffer | number | Error | null | Value[]} Value */
/** @typedef {(Buffer | string | number)[]} Request */

const CRLF = Buffer.from('\r\n');

/**
 * @param {Request} request
 * @returns {Buffer}
 */
function encode(request) {
    const parts = [Buffer.from(`*${request.length}\r\n`)];
    for (const word of request) {
        const bytes = Buffer.isBuffer(word) ? word : Buffer.from(String(word));
        parts.push(Buffer.from(`$${bytes.length}\r\n`), bytes, CRLF);
    }
    return Buffer.concat(parts);
}

/**
 * @param {Buffer} input
 * @param {number} start
 * @returns {{ value: Value, end: number } | undefined} Nothing if the value is incomplete.
 */
function parse(input, start) {
    const lineEnd = input.indexOf(CRLF, start);
    if (lineEnd < 0) return undefined;
    const type = input.toString('latin1', start, start + 1);
    const line = input.toString('utf8', start + 1, lineEnd);
    const number = Number(line);
    let end = lineEnd + CRLF.length;
    if (type === '+') return { value: Buffer.from(line), end };
    if (type === '-') return { value: new Error(line), end };
    if (type === ':') return { value: number, end };
    if (type !== '$' && type !== '*') throw new Error(`\`${type}\` is not a type of RESP2`);
    if (number < 0) return { value: null, end };
    if (type === '$') {
        if (input.length < end + number + CRLF.length) return undefined;
        return { value: input.subarray(end, end + number), end: end + number + CRLF.length };
    }
    const items = [];
    while (items.length < number) {
        const item = parse(input, end);
        if (item === undefined) return undefined;
        items.push(item.value);
        end = item.end;
    }
    return { value: items, end };
}

/**
 * @param {(value: Value) => void} receive
 * @returns {(chunk: Buffer) => void} A function that takes input, and calls `receive` with each complete value.
 */
function reader(receive) {
    let input = Buffer.alloc(0);
    return (chunk) => {
        input = Buffer.concat([input, chunk]);
        for (let parsed = parse(input, 0); parsed !== undefined; parsed = parse(input, 0)) {
            input = input.subarray(parsed.end);
            receive(parsed.value);
        }
    };
}

/**
 * Sends requests on a new connection. Each batch waits for the replies to the previous one.
 * @param {number} port
 * @param {Request[]} requests
 * @param {number} batch
 * @returns {Promise<void>} Rejects if a reply is an error or a negative number, which is how BullMQ's scripts fail.
 */
async function send(port, requests, batch) {
    const socket = net.connect({ host: '127.0.0.1', port, noDelay: true });
    await once(socket, 'connect');
    /** @type {Value[]} */
    const replies = [];
    const read = reader((reply) => replies.push(reply));
    const chunks = socket[Symbol.asyncIterator]();
    try {
        for (let sent = 0; sent < requests.length; sent += batch) {
            const group = requests.slice(sent, sent + batch);
            socket.write(Buffer.concat(group.map(encode)));
            while (replies.length < sent + group.length) {
                const { done, value } = await chunks.next();
                if (done) throw new Error('the node closed the connection');
                read(value);
            }
        }
    } finally {
        socket.destroy();
    }
    const failed = replies.findIndex((reply) => reply instanceof Error || (typeof reply === 'number' && reply < 0));
    if (failed >= 0) throw new Error(`${requests[failed][0]} failed: ${replies[failed]}`);
}

module.exports = { reader, send };
