// Proxies in front of one node, which lose, replace or delay its traffic.

import { once } from 'node:events';
import { createServer, request } from 'node:http';
import { connect, createServer as createTcpServer } from 'node:net';
import { pipeline } from 'node:stream';
import { setTimeout as sleep } from 'node:timers/promises';

/**
 * Starts a proxy for the duration of a test. `intercept(request, response, upstream)` runs when the node has responded.
 * If it returns true, the node's response is not passed on.
 */
export async function startProxy(context, target, intercept) {
    const server = createServer((incoming, response) => {
        const options = { method: incoming.method, headers: incoming.headers, agent: false };
        const outgoing = request(target + incoming.url, options, async (upstream) => {
            upstream.on('error', () => response.destroy());
            if (await intercept(incoming, response, upstream)) return;
            upstream.pipe(response.writeHead(upstream.statusCode, upstream.headers));
        });
        outgoing.on('error', () => response.destroy());
        response.on('close', () => outgoing.destroy());
        incoming.pipe(outgoing);
    });
    await once(server.listen(0, '127.0.0.1'), 'listening');
    context.after(() => {
        server.close();
        server.closeAllConnections();
    });
    return `http://127.0.0.1:${server.address().port}`;
}

/** Responds as a node does. */
export function sendProblem(response, status, code) {
    const problem = { type: `urn:polyarch:problem:${code}`, code, status, detail: code };
    return response.writeHead(status).end(JSON.stringify(problem));
}

/**
 * Starts a TCP relay for the duration of a test. It counts `line.connections`, `line.requestBytes` and
 * `line.responseBytes`. Other fields of `line` cause faults:
 *
 * - `bytesPerSecond` limits the upload of each connection.
 * - `losesResponse` closes the connection instead of passing on the response to the next write.
 * - `dropAfterBytes` ends each connection after that many bytes of responses.
 * - `forgotten` silences that many of the first connections, as a NAT does. The set `tried` receives those in use.
 */
export async function startRelay(context, target, line) {
    const sockets = new Set();
    const server = createTcpServer({ noDelay: true }, async (client) => {
        const node = connect({ host: '127.0.0.1', port: new URL(target).port, noDelay: true });
        const close = () => [client, node].forEach((socket) => socket.destroy());
        let isDoomed = false;
        const number = ++line.connections;
        const isForgotten = () => number <= line.forgotten;
        sockets.add(client);
        client.on('error', close).on('close', close);
        node.on('error', close).on('end', () => client.end());
        let leftBytes = line.dropAfterBytes ?? Infinity;
        node.on('data', (chunk) => {
            if (isDoomed) return close();
            if (isForgotten()) return;
            const passed = chunk.subarray(0, leftBytes);
            leftBytes -= passed.length;
            line.responseBytes += passed.length;
            if (passed.length === 0) return;
            client.write(passed);
            // A line falls silent before its connection ends.
            if (leftBytes === 0) setTimeout(close, 100);
        });
        try {
            for await (const chunk of client) {
                if (isForgotten()) {
                    line.tried.add(number);
                    continue;
                }
                line.requestBytes += chunk.length;
                if (line.losesResponse && chunk.includes('POST /v1/batch')) {
                    line.losesResponse = false;
                    isDoomed = true;
                }
                if (line.bytesPerSecond) await sleep((1000 * chunk.length) / line.bytesPerSecond);
                node.write(chunk);
            }
        } catch {
            close();
        }
    });
    await once(server.listen(0, '127.0.0.1'), 'listening');
    context.after(() => {
        server.close();
        for (const socket of sockets) socket.destroy();
    });
    return `http://127.0.0.1:${server.address().port}`;
}

/** Starts a forward proxy to one target for the duration of a test. It counts `line.tunnels`. */
export async function startTunnels(context, target, line) {
    const server = createServer().on('connect', (request, client) => {
        const upstream = connect({ host: '127.0.0.1', port: new URL(target).port, noDelay: true });
        line.tunnels++;
        client.write('HTTP/1.1 200 OK\r\n\r\n');
        pipeline(client, upstream, client, () => {});
    });
    await once(server.listen(0, '127.0.0.1'), 'listening');
    context.after(() => server.close());
    return `http://127.0.0.1:${server.address().port}`;
}
