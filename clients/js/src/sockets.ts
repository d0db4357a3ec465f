// The connections in undici's pools. A dispatcher can only close all of them, and is then unusable.

import { subscribe } from 'node:diagnostics_channel';
import type { Socket } from 'node:net';

/** A message of the channel `undici:client:sendHeaders`. */
interface Sending {
    request: { origin?: string | URL; completed: boolean; upgrade?: string | null };
    headers: string;
    socket: Socket & { alpnProtocol?: string };
}

const lastRequests = new Map<Sending['socket'], Sending['request']>();
let isTracking = false;

export function trackConnections(): void {
    if (!isTracking) subscribe('undici:client:sendHeaders', (message) => record(message as Sending));
    isTracking = true;
}

/**
 * Closes the connections that a retry at this node could get from a pool. After a failure they may all be dead, as when
 * a NAT has forgotten them, and each would cost an attempt.
 */
export function closeReusableConnections(url: string): void {
    const { origin } = new URL(url);
    for (const [socket, request] of lastRequests) {
        const isReusable = isHttp2(socket) || (request.completed && !request.upgrade);
        if (isReusable && String(request.origin) === origin) socket.destroy();
    }
}

function record({ request, headers, socket }: Sending): void {
    // Closing such a connection ends its running requests, so one that only the program uses must stay open.
    if (isHttp2(socket) && !/^polyarch-/im.test(headers)) return;
    if (!lastRequests.has(socket)) socket.once('close', () => lastRequests.delete(socket));
    lastRequests.set(socket, request);
}

/** A program's own `fetch` or connector can insist on HTTP/2. */
function isHttp2(socket: Sending['socket']): boolean {
    return socket.alpnProtocol === 'h2';
}
