// A new node with both gateways, which can run under callgrind.

const { execFileSync, spawn } = require('node:child_process');
const dgram = require('node:dgram');
const { once } = require('node:events');
const fs = require('node:fs');
const os = require('node:os');
const path = require('node:path');
const { setTimeout: sleep } = require('node:timers/promises');

const START_MS_MAX = 300_000;
const GATEWAY = 'listen = "127.0.0.1:0"\nanonymous_role = "write"\n';
/**
 * Leaves out the thread for background scans. The sweeper's passes follow the clock, so the speed of the machine decides
 * whether one falls among the counted requests. The order matters: the first option alone would count nothing else.
 */
const WITHOUT_SCANS = ['--toggle-collect=*::BackgroundScans::start::{{closure}}', '--collect-atstart=yes'];

/**
 * @typedef {object} Node
 * @property {number} redisPort
 * @property {number} httpPort
 * @property {number} pid
 * @property {string} directory
 * @property {(...words: string[]) => void} command Runs a command of the binary as an administrator.
 * @property {() => Promise<void>} restart Changes the ports and the process id.
 */

/**
 * The requests of a case: a first round that warms the node up, and a second that is counted.
 * @typedef {object} Load
 * @property {number} operations
 * @property {(node: Node) => Promise<void>} prepare
 * @property {(node: Node) => Promise<void>} measured
 */

/** @returns {Promise<number>} */
async function freeUdpPort() {
    const socket = dgram.createSocket('udp4').bind(0, '127.0.0.1');
    await once(socket, 'listening');
    const { port } = socket.address();
    socket.close();
    return port;
}

/**
 * @param {import('node:child_process').ChildProcess} server
 * @param {string} log
 * @param {'redis' | 'http'} gateway
 * @returns {Promise<number>} The gateway's port, once the node has logged it.
 */
async function gatewayPort(server, log, gateway) {
    const deadline = Date.now() + START_MS_MAX;
    for (;;) {
        const text = fs.readFileSync(log, 'utf8');
        const port = new RegExp(`gateway=${gateway} address=127\\.0\\.0\\.1:(\\d+)\\s`).exec(text)?.[1];
        if (port !== undefined) return Number(port);
        const hasEnded = server.exitCode !== null || server.signalCode !== null;
        if (hasEnded || Date.now() > deadline) throw new Error(`the node did not start:\n${text}`);
        await sleep(100);
    }
}

/** `start` rejects a `POLYARCH_` variable that is no setting, such as the seed of the tests. */
function nodeEnvironment() {
    const isPassed = (name) => !name.startsWith('POLYARCH_') || name.startsWith('POLYARCH_STORAGE_');
    const passed = Object.entries(process.env).filter(([name]) => isPassed(name));
    // The files of an older binary name no founder.
    return { ...Object.fromEntries(passed), POLYARCH_BOOTSTRAP_FOUNDER: '1', RUST_LOG: 'info' };
}

/**
 * Starts a node, calls `use`, and removes the node.
 * @template T
 * @param {string} binary
 * @param {string[]} wrapper The command that runs the binary, if any.
 * @param {(node: Node) => Promise<T>} use
 * @returns {Promise<T>}
 */
async function withNode(binary, wrapper, use) {
    const directory = fs.mkdtempSync(path.join(os.tmpdir(), 'polyarch-requests-'));
    const options = { cwd: directory, stdio: 'pipe', env: nodeEnvironment() };
    const config = ['--config', 'node-1.toml'];
    const port = String(await freeUdpPort());
    let stop = async () => {};
    try {
        execFileSync(binary, ['certs', 'dev', '--nodes', '1', '--base-port', port, '--dir', '.'], options);
        fs.appendFileSync(path.join(directory, 'node-1.toml'), `[redis]\n${GATEWAY}[http]\n${GATEWAY}`);
        const log = path.join(directory, 'node.log');
        const [program, ...words] = [...wrapper, binary, 'start', ...config];
        const node = {
            directory,
            command: (...words) => execFileSync(binary, [...words, '--profile', 'client.toml'], options),
            async restart() {
                await stop();
                const output = fs.openSync(log, 'w');
                const server = spawn(program, words, { ...options, stdio: ['ignore', output, output] });
                fs.closeSync(output);
                await once(server, 'spawn');
                const ended = once(server, 'exit');
                stop = async () => {
                    server.kill();
                    await ended;
                };
                node.pid = server.pid;
                node.redisPort = await gatewayPort(server, log, 'redis');
                node.httpPort = await gatewayPort(server, log, 'http');
            },
        };
        await node.restart();
        return await use(node);
    } finally {
        await stop();
        fs.rmSync(directory, { recursive: true });
    }
}

/**
 * Runs a load against a new node under callgrind.
 * @param {string} binary
 * @param {Load} load
 * @returns {Promise<string>} Callgrind's profile during `measured`, of all threads but that for scans.
 */
function profile(binary, { prepare, measured }) {
    const callgrind = ['valgrind', '--tool=callgrind', '--callgrind-out-file=callgrind.out', ...WITHOUT_SCANS];
    return withNode(binary, callgrind, async (node) => {
        // The node's timers wake it soon, so vgdb needs no permission to trace it.
        const target = [`--pid=${node.pid}`, '--max-invoke-ms=0'];
        const control = (command) => execFileSync('vgdb', [...target, command], { stdio: 'pipe' });
        await prepare(node);
        control('zero');
        await measured(node);
        control('dump');
        const dumped = fs.readFileSync(path.join(node.directory, 'callgrind.out.1'), 'utf8');
        // A call that began before `zero` has a count of 0, and callgrind_annotate would add its cost to the caller's own.
        return dumped.replaceAll(/^calls=0 /gm, 'calls=1 ');
    });
}

module.exports = { profile, withNode };
