// A poor line to one node, as a TCP relay. A test can change the members of `line` at any time.

import { once } from 'node:events';
import { connect, createServer } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';

const PACKET_BYTES = 4_096;

/**
 * All connections share `bytesPerSecond` in each direction, and have `roundTripMs`. After `downloadMax` bytes, the line
 * is down. The result also has `url`, `drop()` and the counts `bytes.up` and `bytes.down`.
 */
export async function startLine(context, target, settings) {
    const sockets = new Set();
    const line = { bytesPerSecond: Infinity, roundTripMs: 0, downloadMax: Infinity, ...settings };
    line.bytes = { up: 0, down: 0 };
    line.drop = () => sockets.forEach((socket) => socket.destroy());
    const freeAtMs = { up: 0, down: 0 };
    const carry = async (from, to, direction) => {
        for await (const chunk of from) {
            for (let at = 0; at < chunk.length && !to.destroyed; at += PACKET_BYTES) {
                if (line.bytes.down >= line.downloadMax) return;
                const packet = chunk.subarray(at, at + PACKET_BYTES);
                const durationMs = (1_000 * packet.length) / line.bytesPerSecond;
                freeAtMs[direction] = Math.max(freeAtMs[direction], performance.now()) + durationMs;
                if (durationMs > 0) await sleep(freeAtMs[direction] - performance.now());
                line.bytes[direction] += packet.length;
                setTimeout(() => to.write(packet), line.roundTripMs / 2);
            }
        }
    };
    const server = createServer({ noDelay: true }, (client) => {
        const node = connect({ host: '127.0.0.1', port: new URL(target).port, noDelay: true });
        for (const [from, to, direction] of [[client, node, 'up'], [node, client, 'down']]) {
            sockets.add(from.on('error', () => {}).on('close', () => sockets.delete(from)));
            const end = () => setTimeout(() => to.destroySoon(), line.roundTripMs / 2);
            carry(from, to, direction).then(end, end);
        }
    });
    await once(server.listen(0, '127.0.0.1'), 'listening');
    context.after(() => {
        server.close();
        line.drop();
    });
    return Object.assign(line, { url: `http://127.0.0.1:${server.address().port}` });
}
