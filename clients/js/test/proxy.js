// A proxy in front of one node, which loses or replaces responses.

import { once } from 'node:events';
import { createServer, request } from 'node:http';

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
