// Records the scripts that BullMQ calls for a job. A replay of those needs no timers, so it repeats exactly.

const { createHash } = require('node:crypto');
const { once } = require('node:events');
const net = require('node:net');

const { reader } = require('./resp.cjs');

/** @typedef {import('./resp.cjs').Request} Request */

/**
 * Adds jobs, and then completes them one at a time.
 * @param {number} port
 * @param {number} jobs
 * @returns {Promise<void>}
 */
async function runJobs(port, jobs) {
    // The other cases work without the library.
    const { Queue, Worker } = require('bullmq');
    const connection = { host: '127.0.0.1', port };
    const queue = new Queue('jobs', { connection });
    for (let number = 0; number < jobs; number++) {
        await queue.add('note', { number }, { removeOnComplete: true });
    }
    await queue.close();
    // No lock may expire during a slow replay.
    const options = { connection, lockDuration: 3_600_000, skipLockRenewal: true, skipStalledCheck: true };
    const worker = new Worker('jobs', async () => {}, options);
    let completed = 0;
    await new Promise((resolve, reject) => {
        worker.on('error', reject);
        worker.on('completed', () => {
            completed += 1;
            if (completed === jobs) resolve();
        });
    });
    await worker.close();
}

/**
 * Runs jobs through a proxy.
 * @param {number} port
 * @param {number} jobs
 * @returns {Promise<{ loads: Request[], calls: Request[] }>} A `SCRIPT LOAD` for each text, and each call by its hash.
 */
async function recordJobs(port, jobs) {
    const loads = [];
    const calls = [];
    const record = ([name, script, ...rest]) => {
        const command = name.toString().toUpperCase();
        if (command === 'EVAL') {
            loads.push(['SCRIPT', 'LOAD', script]);
            calls.push(['EVALSHA', createHash('sha1').update(script).digest('hex'), ...rest]);
        } else if (command === 'EVALSHA') {
            calls.push(['EVALSHA', script, ...rest]);
        }
    };
    const proxy = net.createServer({ noDelay: true }, (client) => {
        const node = net.connect({ host: '127.0.0.1', port, noDelay: true });
        client.on('data', reader(record));
        client.on('error', () => node.destroy());
        node.on('error', () => client.destroy());
        client.pipe(node).pipe(client);
    });
    await once(proxy.listen(0, '127.0.0.1'), 'listening');
    try {
        await runJobs(proxy.address().port, jobs);
    } finally {
        proxy.close();
    }
    return { loads, calls };
}

module.exports = { recordJobs };
