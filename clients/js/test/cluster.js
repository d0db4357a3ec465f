// Real nodes in a temporary directory.

import assert from 'node:assert/strict';
import { execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { isDeepStrictEqual, promisify } from 'node:util';
import { TestCluster } from 'polyarch/testing';

export const DEADLINE_MS = 90_000;
export const BINARY = process.env.POLYARCH_BINARY;
export const IDS = [1, 2, 3];
export const run = promisify(execFile);

/** `start` rejects a `POLYARCH_` variable that is no setting, such as those of these tests. */
const NODE_ENVIRONMENT = Object.fromEntries(
    Object.entries(process.env).filter(([name]) => !name.startsWith('POLYARCH_')),
);

export class Cluster {
    /** The process of each node under its server id, after `separate`. */
    #processes = new Map();
    /** The nodes that have started since the last `confirm`. */
    #unconfirmed = new Set();

    #dev;
    #ids;

    constructor(ids = IDS) {
        this.#ids = ids;
    }

    /** Starts `polyarch dev`, and creates the administrator whose token is `token`. */
    async start() {
        this.#dev = await TestCluster.start(this.#ids.length);
        this.directory = this.#dev.directory;
        this.profile = join(this.directory, 'client.toml');
        this.basePort = Number(this.#dev.nodes[0].address.split(':')[1]);
        this.urls = this.#dev.urls;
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
            await this.cli('confirm', '--node', this.#dev.nodes[id - 1].address);
            this.#unconfirmed.delete(id);
        }
    }

    serve(id) {
        this.#unconfirmed.add(id);
        const words = ['start', '--config', this.#dev.nodes[id - 1].config];
        this.#processes.set(id, spawn(BINARY, words, { env: NODE_ENVIRONMENT }));
        return printed(this.#processes.get(id), /listening on/);
    }

    /** The id 0 stands for all nodes of `polyarch dev`. */
    async kill(id, signal = 'SIGKILL') {
        if (id !== 0) return stop(this.#processes.get(id), signal);
        for (const { pid } of this.#dev.nodes) process.kill(pid, signal);
        await eventually(() => this.#dev.nodes.some(({ pid }) => exists(pid)), false);
    }

    signal(id, signal) {
        this.#processes.get(id).kill(signal);
    }

    /** The threads of a process run until one of them has received the signal, so this waits for all. */
    async pause(id) {
        this.signal(id, 'SIGSTOP');
        const pid = String(this.#processes.get(id).pid);
        const states = async () => (await run('ps', ['-L', '-o', 'state=', '-p', pid])).stdout;
        await eventually(async () => /^(T\n)+$/.test(await states()), true);
    }

    isRunning(id) {
        return isRunning(this.#processes.get(id));
    }

    async remove() {
        await Promise.all([...this.#processes.keys()].map((id) => this.kill(id, 'SIGTERM')));
        await this.#dev?.stop();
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

function exists(pid) {
    try {
        return process.kill(pid, 0);
    } catch {
        return false;
    }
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
