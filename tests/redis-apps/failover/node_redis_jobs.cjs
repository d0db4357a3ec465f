// A queue on node-redis, with the settings of docs/reference/redis-certified.md. run.py describes the arguments.

const { existsSync, readFileSync } = require('node:fs');
const { createInterface } = require('node:readline');
const { setTimeout } = require('node:timers/promises');
const { createSentinel } = require('redis');

const [role, queue, ports] = process.argv.slice(2);
// Celery's lists have the bare names of the queues.
const PREFIX = 'node-redis:';
const list = PREFIX + queue;
const { CA, TOKEN } = process.env;
const login = { username: 'app', password: TOKEN };
const tls = CA ? { tls: true, ca: readFileSync(CA) } : {};
const client = createSentinel({
    name: 'polyarch-certified',
    sentinelRootNodes: ports.split(',').map((port) => ({ host: CA ? 'localhost' : '127.0.0.1', port: Number(port) })),
    sentinelClientOptions: { ...login, pingInterval: 1000, socket: { connectTimeout: 2000, socketTimeout: 3000, ...tls } },
    nodeClientOptions: { ...login, database: 1, socket: { connectTimeout: 2000, ...tls } },
});
client.on('error', console.error);

async function produce() {
    for await (const line of createInterface({ input: process.stdin })) {
        const [target, job] = line.split(' ');
        try {
            await client.lPush(PREFIX + target, job);
            console.log('added', job);
        } catch (error) {
            console.error(error);
            console.log('failed', job);
        }
    }
}

/** The job stays in its list until it has run. */
async function runNextJob() {
    const job = await client.blMove(list, list, 'RIGHT', 'RIGHT', 0);
    console.log('started', job);
    while (job.endsWith('held') && !existsSync('released')) {
        await setTimeout(100);
    }
    console.log('finished', job);
    await client.lRem(list, 0, job);
}

async function work() {
    for (;;) {
        try {
            await runNextJob();
        } catch (error) {
            console.error(error);
            await setTimeout(1000);
        }
    }
}

client.connect().then(role === 'work' ? work : produce);
