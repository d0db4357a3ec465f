// Real nodes in a temporary directory.

import assert from 'node:assert/strict';
import { execFile, spawn } from 'node:child_process';
import { randomInt } from 'node:crypto';
import { createSocket } from 'node:dgram';
import { once } from 'node:events';
import { mkdtemp, rm } from 'node:fs/promises';
import { createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { isDeepStrictEqual, promisify } from 'node:util';

export const DEADLINE_MS = 90_000;
export const BINARY = process.env.POLYARCH_BINARY;
export const IDS = [1, 2, 3];
export const run = promisify(execFile);

export class Cluster {
    /** The process of `polyarch dev` under 0, or of each node under its server id. */
    #processes = new Map();
    /** The nodes that have started since the last `confirm`. */
    #unconfirmed = new Set();

    #portRange;
    #ids;

    /** Each test file has its own `portRange`, from 0 to 18, so that no other file takes the port of a killed node. */
    constructor(portRange, ids = IDS) {
        this.#portRange = portRange;
        this.#ids = ids;
    }

    /** Starts `polyarch dev`, and creates the administrator whose token is `token`. */
    async start() {
        this.directory = await mkdtemp(join(tmpdir(), 'polyarch-js-'));
        this.profile = join(this.directory, 'client.toml');
        this.basePort = await freePorts(22100 + 100 * this.#portRange, 7);
        const options = ['--dir', this.directory, '--base-port', this.basePort, '--nodes', this.#ids.length];
        const [line] = await this.#spawn(0, ['dev', ...options], /(?<=console ).*(?=[^]*cluster is ready)/);
        this.urls = line.match(/http:\S+/g);
        await this.cli('user', 'add', 'owner', '--role', 'admin');
        this.token = await this.cli('user', 'token', 'owner', '--write-concern', 'all');
        this.#unconfirmed = new Set(this.#ids);
        await this.confirm();
    }

    /** Replaces `polyarch dev` with one process per node, which a test can kill. */
    async separate() {
        await this.kill(0, 'SIGTERM');
        await Promise.all(this.#ids.map((id) => this.serve(id)));
        await this.confirm();
    }

    /**
     * Confirms the processes that have started, for which all nodes must be reachable. Until then, a process that is
     * cut off cannot decide the retry of a write.
     */
    async confirm() {
        for (const id of this.#unconfirmed) {
            await this.cli('confirm', '--node', `127.0.0.1:${this.basePort + id - 1}`);
            this.#unconfirmed.delete(id);
        }
    }

    serve(id) {
        this.#unconfirmed.add(id);
        return this.#spawn(id, ['serve', '--config', join(this.directory, `node-${id}.toml`)], /listening on/);
    }

    async kill(id, signal = 'SIGKILL') {
        await stop(this.#processes.get(id), signal);
    }

    signal(id, signal) {
        this.#processes.get(id).kill(signal);
    }

    isRunning(id) {
        return isRunning(this.#processes.get(id));
    }

    async remove() {
        await Promise.all([...this.#processes.keys()].map((id) => this.kill(id, 'SIGTERM')));
        await rm(this.directory, { recursive: true, force: true });
    }

    async cli(...words) {
        const options = ['--profile', this.profile, '--timeout', `${DEADLINE_MS}ms`];
        return (await run(BINARY, [...words, ...options])).stdout.trim();
    }

    /** Cuts or heals all links of a node, and waits until that has taken effect. A cut begins with `confirm`. */
    async setLinks(id, verb) {
        if (verb === 'cut') await this.confirm();
        const others = IDS.filter((other) => other !== id);
        for (const other of others) assert.equal((await this.#api(id, 'POST', `/links/${other}/${verb}`)).status, 204);
        await this.expectLinks(id, verb === 'cut' ? 0 : others.length);
    }

    async expectLinks(id, count) {
        const status = async () => (await this.#api(id, 'GET', '/status')).json();
        await eventually(async () => (await status()).peers.filter((peer) => peer.linked).length, count);
    }

    #api(id, method, path) {
        const headers = { Authorization: `Bearer ${this.token}` };
        return fetch(`${this.urls[id - 1]}/v1${path}`, { method, headers });
    }

    #spawn(id, words, ready) {
        const child = spawn(BINARY, words);
        this.#processes.set(id, child);
        return printed(child, ready);
    }
}

/** Waits until a process prints a match of the pattern, and returns the match. */
export async function printed(child, pattern) {
    let output = '';
    for (const stream of [child.stdout, child.stderr]) stream.on('data', (text) => (output += text));
    await eventually(() => pattern.test(output) || child.exitCode !== null || output, true);
    assert.equal(child.exitCode, null, output);
    return output.match(pattern);
}

export async function stop(child, signal) {
    if (isRunning(child) && child.kill(signal)) await once(child, 'exit');
}

function isRunning(child) {
    return child?.pid !== undefined && child.exitCode === null && child.signalCode === null;
}

/** Waits until `read` returns `expected`. */
export async function eventually(read, expected) {
    const deadline = Date.now() + DEADLINE_MS;
    let actual;
    while (!isDeepStrictEqual((actual = await read()), expected) && Date.now() < deadline) await sleep(50);
    assert.deepEqual(actual, expected);
}

export async function collect(iterable) {
    const items = [];
    for await (const item of iterable) items.push(item);
    return items;
}

/** The first of `count` free ports, below the range that the kernel assigns to clients. */
export async function freePorts(first, count) {
    for (let attempt = 0; attempt < 20; attempt++) {
        const base = randomInt(first, first + 100 - count);
        const sockets = Array.from({ length: count }, (_, index) => base + index).flatMap((port) => [
            createServer().listen(port, '127.0.0.1'),
            createSocket('udp4').bind(port, '127.0.0.1'),
        ]);
        const results = await Promise.allSettled(sockets.map((socket) => once(socket, 'listening')));
        await Promise.all(sockets.map((socket) => new Promise((closed) => socket.close(closed))));
        if (results.every(({ status }) => status === 'fulfilled')) return base;
    }
    throw new Error(`found no ${count} consecutive free ports`);
}
