// BullMQ with the settings of docs/reference/redis-certified.md. run.py describes the arguments.

const { existsSync, readFileSync } = require('node:fs');
const { createInterface } = require('node:readline');
const { setTimeout } = require('node:timers/promises');
const { Queue, Worker } = require('bullmq');

const [role, queueName, ports] = process.argv.slice(2);
const { CA } = process.env;
const tls = CA && { ca: readFileSync(CA) };
const connection = {
    sentinels: ports.split(',').map((port) => ({ host: CA ? 'localhost' : '127.0.0.1', port: Number(port) })),
    name: 'polyarch-certified',
    db: 1,
    username: 'app',
    password: process.env.TOKEN,
    sentinelUsername: 'app',
    sentinelPassword: process.env.TOKEN,
    connectTimeout: 2000,
    sentinelCommandTimeout: 2000,
    socketTimeout: 15000,
    reconnectOnError: (error) => error.message.startsWith('READONLY') && 2,
    ...(tls && { tls, sentinelTLS: tls, enableTLSForSentinelMode: true }),
};

/** @param {import('bullmq').Job} job */
async function note({ name }) {
    console.log('started', name);
    while (name.endsWith('held') && !existsSync('released')) {
        await setTimeout(100);
    }
    console.log('finished', name);
}

async function produce() {
    const queues = new Map(['idle', 'busy'].map((name) => [name, new Queue(name, { connection })]));
    queues.forEach((queue) => queue.on('error', console.error));
    for await (const line of createInterface({ input: process.stdin })) {
        const [target, job] = line.split(' ');
        try {
            await queues.get(target).add(job, {});
            console.log('added', job);
        } catch (error) {
            console.error(error);
            console.log('failed', job);
        }
    }
}

if (role === 'work') {
    new Worker(queueName, note, { connection }).on('error', console.error);
} else {
    produce();
}
