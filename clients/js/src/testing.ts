// A temporary cluster for an application's tests, in Node.js.

import { type ChildProcess, execFile, spawn } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { createRequire } from 'node:module';
import type { Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { resolve } from 'node:path';
import { createInterface } from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { type Client, connect, type ConnectOptions } from './index.js';

const TIMEOUT_MS = 120_000;
/** Cleans up at the end of the input. The input also ends when the test process is killed. */
const SUPERVISOR = `
directory=$1; shift
"$@" --dir "$directory" 2>&1 &
trap '' HUP INT TERM
exec > /dev/null 2>&1
read -r line; kill $!; wait; command -p rm -rf "$directory"
`;

const execute = promisify(execFile);

export interface TestClusterOptions {
    /** The path or `file:` URL of a schema file. */
    schema?: string | URL;
}

/** A node as `polyarch dev --json` reports it. `address` is for `--node`; `log` and `config` are paths. */
export interface ClusterNode {
    readonly serverId: number;
    readonly address: string;
    readonly pid: number;
    readonly log: string;
    readonly config: string;
    readonly redisUrl: string;
    readonly httpUrl: string;
}

interface Status {
    server_id: number;
    applied: string[];
    peers: { server_id: number; reachable: boolean; linked: boolean; planned: boolean }[];
}

/**
 * Nodes with the server ids 1, 2 and so on, in a temporary directory and on free ports.
 *
 * The cluster is a new `polyarch dev`, with its keyspaces and its anonymous access on loopback. The server is the
 * binary that `POLYARCH_BINARY` names, or else that of the package `polyarch-server`, or else `polyarch` on `PATH`.
 *
 * @example
 * const cluster = await TestCluster.start(2);
 * await cluster.cut(2);
 * await cluster.client(2).counters('counter').add('visits', 1);
 * await cluster.heal(2);
 * await cluster.stop();
 */
export class TestCluster {
    readonly #binary: string;
    readonly #directory = resolve(tmpdir(), `polyarch-${randomUUID()}`);
    readonly #ids: number[];
    readonly #connected: Set<number>;
    #nodes: ClusterNode[] = [];
    #token = '';
    #supervisor?: ChildProcess;
    #exited?: Promise<unknown>;

    private constructor(binary: string, nodes: number) {
        this.#binary = binary;
        this.#ids = Array.from({ length: nodes }, (_, index) => index + 1);
        this.#connected = new Set(this.#ids);
    }

    /** Starts this many nodes. Rejects if the server is not installed, and with its output if it does not start. */
    static async start(nodes = 3, options: TestClusterOptions = {}): Promise<TestCluster> {
        const { schema, ...rest } = options;
        if (!Number.isInteger(nodes)) throw new TypeError('the first argument is the number of nodes');
        if (Object.keys(rest).length > 0) throw new TypeError(`unknown options: ${Object.keys(rest).join(', ')}`);
        const flags = [`--nodes=${nodes}`];
        if (schema !== undefined) flags.push(`--schema=${typeof schema === 'string' ? schema : fileURLToPath(schema)}`);
        const cluster = new TestCluster(await findServer(), nodes);
        try {
            await cluster.#start(flags);
            await cluster.run(1, 'user', 'add', 'test-cluster', '--role=admin');
            cluster.#token = (await cluster.run(1, 'user', 'token', 'test-cluster')).trim();
            await cluster.sync();
            return cluster;
        } catch (error) {
            await cluster.stop();
            throw error;
        }
    }

    /** The HTTP addresses, in the order of the server ids. */
    get urls(): string[] {
        return this.#nodes.map((node) => node.httpUrl);
    }

    /** The nodes, in the order of the server ids. */
    get nodes(): readonly ClusterNode[] {
        return this.#nodes;
    }

    /** The directory with the nodes' files and the profile `client.toml`. */
    get directory(): string {
        return this.#directory;
    }

    /** The token of an administrator. */
    get token(): string {
        return this.#token;
    }

    /** A new client of only this node, by default as an administrator. */
    client(serverId: number, options: ConnectOptions = {}): Client {
        this.#check(serverId);
        return connect(this.urls[serverId - 1], { token: this.#token, ...options });
    }

    /** Waits for a `sync`, and then cuts a node off from all others. It still serves its clients. */
    async cut(serverId: number): Promise<void> {
        await this.sync();
        await this.#setLinks(serverId, 'cut');
        this.#connected.delete(serverId);
    }

    /** Connects a node to all that are not cut off, and waits for a `sync`. */
    async heal(serverId: number): Promise<void> {
        this.#check(serverId);
        // First, so that two concurrent calls also connect their two nodes.
        this.#connected.add(serverId);
        await this.#setLinks(serverId, 'heal');
        await this.sync();
    }

    /**
     * Waits until the nodes that are not cut off have their links, and each other's earlier writes. Rejects after two
     * minutes.
     */
    async sync(): Promise<void> {
        const deadline = AbortSignal.timeout(TIMEOUT_MS);
        const statuses = await Promise.all([...this.#connected].map((id) => this.#status(id)));
        const wanted = statuses.flatMap(appliedDots);
        for (let status of statuses) {
            const id = status.server_id;
            while (this.#connected.has(id) && !this.#hasCaughtUp(status, wanted)) {
                if (deadline.aborted) {
                    throw new Error(`node ${id} has not caught up; check its links:\n${await this.run(id, 'status')}`);
                }
                await sleep(20);
                status = await this.#status(id);
            }
        }
    }

    /** Runs a `polyarch` command at a node, and returns its output. Rejects if it fails. */
    async run(serverId: number, ...args: string[]): Promise<string> {
        this.#check(serverId);
        const flags = [`--profile=${this.#directory}/client.toml`, `--node=${this.#nodes[serverId - 1].address}`];
        const running = execute(this.#binary, [...flags, ...args], { maxBuffer: Infinity });
        running.child.stdin?.end();
        return (await running).stdout;
    }

    /**
     * Stops the nodes, and removes their files.
     *
     * If the test process ends without `stop`, even by SIGKILL, a supervising shell does both. Files remain only if
     * that shell is killed too. If you have restarted a node with `polyarch start`, stop that process yourself.
     */
    async stop(): Promise<void> {
        this.#supervisor?.ref();
        this.#supervisor?.stdin?.destroy();
        this.#supervisor = undefined;
        await this.#exited;
    }

    async #start(flags: string[]): Promise<void> {
        const command = [this.#binary, 'dev', '--json', '--base-port=0', ...flags];
        const args = ['-c', SUPERVISOR, 'sh', this.#directory, ...command];
        const supervisor = spawn('/bin/sh', args, { detached: true, stdio: ['pipe', 'pipe', 'ignore'] });
        await once(supervisor, 'spawn');
        this.#supervisor = supervisor;
        this.#exited = once(supervisor, 'exit');
        let output = '';
        for await (const line of createInterface(supervisor.stdout)) {
            if (line.startsWith('{"')) {
                for (const { server_id, address, pid, log, config, redis_url, http_url } of JSON.parse(line).nodes) {
                    const urls = { redisUrl: redis_url, httpUrl: http_url };
                    this.#nodes.push({ serverId: server_id, address, pid, log, config, ...urls });
                }
                break;
            }
            output += `${line}\n`;
        }
        // A test that omits `stop` must still end.
        supervisor.unref();
        (supervisor.stdout as Socket).resume().unref();
        if (this.#nodes.length > 0) return;
        throw new Error(`the test cluster did not start; ${this.#binary} printed:\n${output}`);
    }

    #check(serverId: number): void {
        if (!this.#supervisor) throw new Error('the test cluster has stopped; start a new one');
        if (!this.#ids.includes(serverId)) {
            throw new RangeError(`the cluster has the server ids 1 to ${this.#ids.length}, and not ${serverId}`);
        }
    }

    async #setLinks(serverId: number, action: 'cut' | 'heal'): Promise<void> {
        this.#check(serverId);
        for (const other of [...this.#connected].filter((id) => id !== serverId)) {
            await this.client(serverId)[`${action}Link`](other);
            await this.client(other)[`${action}Link`](serverId);
        }
    }

    async #status(serverId: number): Promise<Status> {
        return JSON.parse(await this.run(serverId, 'status', '--json'));
    }

    #hasCaughtUp(status: Status, wanted: [string, number][]): boolean {
        const applied = new Map(appliedDots(status));
        const peers = status.peers.filter((peer) => this.#connected.has(peer.server_id));
        const hasLinks = peers.every((peer) => peer.reachable && (peer.linked || !peer.planned));
        return hasLinks && wanted.every(([origin, sequence]) => (applied.get(origin) ?? 0) >= sequence);
    }
}

function appliedDots(status: Status): [string, number][] {
    return status.applied.map((gtid) => gtid.split(':')).map(([origin, sequence]) => [origin, Number(sequence)]);
}

function packagedServer(): string | undefined {
    // A linked client is outside the project, so the search also starts in the current directory.
    for (const base of [import.meta.url, resolve('package.json')]) {
        try {
            return createRequire(base)('polyarch-server').binaryPath();
        } catch (error) {
            if ((error as NodeJS.ErrnoException).code !== 'MODULE_NOT_FOUND') throw error;
        }
    }
}

async function findServer(): Promise<string> {
    const name = process.env.POLYARCH_BINARY || packagedServer() || 'polyarch';
    try {
        await execute(name, ['--version']);
    } catch (cause) {
        const action = 'install the packages of polyarch-server, or set POLYARCH_BINARY to the path of a binary';
        throw new Error(`the server \`${name}\` is missing or does not run; ${action}`, { cause });
    }
    return name.includes('/') ? resolve(name) : name;
}
