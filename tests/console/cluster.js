// A `polyarch dev` cluster in a temporary directory.

import assert from 'node:assert/strict';
import { execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtemp, readFile, rm, writeFile } from 'node:fs/promises';
import { connect } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';
import { isDeepStrictEqual, promisify } from 'node:util';

export const DEADLINE_MS = 90_000;
export const PASSWORD = 'console-test-password';

export class Cluster {
    #binary;
    #directory;
    #process;
    #nodes;
    #token;

    constructor(binary) {
        this.#binary = binary;
    }

    /** Starts one node per name, with the user `admin`. The last of several nodes requires a login. */
    async start(names) {
        this.ids = names.map((_, index) => index + 1);
        this.#directory = await mkdtemp(join(tmpdir(), 'polyarch-console-'));
        // The first run writes the configurations.
        await this.resume('--nodes', names.length);
        await this.stop();
        for (const id of this.ids) {
            const path = join(this.#directory, `node-${id}.toml`);
            const config = `name = ${JSON.stringify(names[id - 1])}\n${await readFile(path, 'utf8')}`;
            const needsLogin = id > 1 && id === names.length;
            await writeFile(path, needsLogin ? config.replace(/^anonymous_role.*/gm, '') : config);
        }
        await this.resume();
        await this.addUser('admin', '--role', 'admin');
        this.#token = (await this.cli(['user', 'token', 'admin'])).trim();
    }

    async resume(...options) {
        const words = ['dev', '--json', '--base-port=0', '--dir', this.#directory, ...options];
        this.#process = spawn(this.#binary, words, { stdio: ['ignore', 'pipe', 'inherit'] });
        const { value: line } = await createInterface(this.#process.stdout)[Symbol.asyncIterator]().next();
        assert.ok(line, 'the cluster did not start');
        this.#nodes = JSON.parse(line).nodes;
    }

    async stop() {
        if (this.#process?.pid && this.#process.kill()) await once(this.#process, 'exit');
    }

    async remove() {
        await this.stop();
        await rm(this.#directory, { recursive: true, force: true });
    }

    url(id) {
        return this.#nodes[id - 1].http_url;
    }

    async cli(words, input) {
        const options = ['--profile', join(this.#directory, 'client.toml'), '--timeout', `${DEADLINE_MS}ms`];
        const running = promisify(execFile)(this.#binary, [...words, ...options]);
        running.child.stdin.end(input);
        return (await running).stdout;
    }

    /** Creates a placement that all nodes hold, with the user `admin`. */
    async createPlacement(name) {
        const options = ['--dir', this.#directory, '--placement', name, '--overwrite'];
        for (const id of this.ids) await this.cli(['certs', 'node', '--server-id', id, ...options]);
        await this.stop();
        await this.resume();
        await this.cli(['placement', 'create', name]);
        await this.cli(['user', 'add', 'admin', '--role', 'admin', '--placement', name]);
        await this.cli(['user', 'password', 'admin', '--placement', name], `${PASSWORD}\n`);
    }

    async addUser(name, ...options) {
        await this.cli(['user', 'add', name, ...options]);
        await this.cli(['user', 'password', name], `${PASSWORD}\n`);
    }

    /** Sends a request to one node, by default as `admin`. */
    async api(id, method, path, body, token = this.#token) {
        const headers = { Authorization: `Bearer ${token}`, 'Content-Type': 'application/json' };
        const response = await fetch(`${this.url(id)}/v1${path}`, { method, headers, body: JSON.stringify(body) });
        const text = await response.text();
        assert.ok(response.ok, `${method} ${path}: ${text}`);
        return text && JSON.parse(text);
    }

    /** Sends inline Redis commands to node 1, and returns their replies. */
    async redis(...commands) {
        const { port } = new URL(this.#nodes[0].redis_url);
        const socket = connect({ host: '127.0.0.1', port, signal: AbortSignal.timeout(DEADLINE_MS) });
        socket.write(`${commands.join('\r\n')}\r\nQUIT\r\n`);
        const lines = Buffer.concat(await socket.toArray()).toString().split('\r\n').values();
        return commands.map(() => parseReply(lines));
    }

    write(id, ...edits) {
        return this.api(id, 'POST', '/batch', { edits });
    }

    async read(id, key) {
        return (await this.api(id, 'POST', '/read', { keys: [key] })).items[0];
    }

    /** Waits until every node returns these values. */
    async expectValues(key, expected) {
        const values = ({ siblings }) => siblings.map((sibling) => sibling.value ?? sibling.value_base64).sort();
        for (const id of this.ids) await eventually(async () => values(await this.read(id, key)), expected);
    }

    /** Runs `action` while node 1 is cut off, and then waits until all nodes have the same writes. */
    async partitioned(action) {
        const links = (verb) => Promise.all(this.ids.slice(1).map((id) => this.api(1, 'POST', `/links/${id}/${verb}`)));
        const status = (id) => this.api(id, 'GET', '/status');
        await links('cut');
        try {
            await eventually(async () => (await status(1)).peers.some((peer) => peer.linked), false);
            await action();
        } finally {
            await links('heal');
        }
        const applied = async (id) => String((await status(id)).applied);
        await eventually(async () => new Set(await Promise.all(this.ids.map(applied))).size, 1);
    }

    /** Writes two values concurrently, at nodes 1 and 2. */
    conflict(key, first, second) {
        return this.partitioned(async () => {
            await this.write(1, { ...key, value: first });
            await this.write(2, { ...key, value: second });
        });
    }
}

/** Waits until `read` returns `expected`. */
export async function eventually(read, expected) {
    const deadline = Date.now() + DEADLINE_MS;
    let actual;
    while (!isDeepStrictEqual((actual = await read()), expected) && Date.now() < deadline) await sleep(100);
    assert.deepEqual(actual, expected);
}

/** Takes one reply of RESP2 whose strings have no line ends. */
function parseReply(lines) {
    const { value: line } = lines.next();
    const rest = line.slice(1);
    assert.notEqual(line[0], '-', rest);
    if (line[0] === '+') return rest;
    if (line[0] === ':') return Number(rest);
    if (rest === '-1') return null;
    return line[0] === '$' ? lines.next().value : Array.from({ length: Number(rest) }, () => parseReply(lines));
}
