// Runs jobs through BullMQ: `jobs.cjs PORT CLIENTS JOBS`. Prints the jobs per second, and the p99 of adding one in ms.

const { Queue, Worker } = require('bullmq');

const [port, clients, jobs] = process.argv.slice(2).map(Number);
const connection = { host: '127.0.0.1', port };

/**
 * Adds the jobs from concurrent producers.
 * @param {import('bullmq').Queue} queue
 * @returns {Promise<number[]>} The time of each addition, in milliseconds.
 */
async function produce(queue) {
    /** @type {number[]} */
    const times = [];
    let added = 0;
    const add = async () => {
        while (added < jobs) {
            const since = performance.now();
            await queue.add('note', { number: added++ }, { removeOnComplete: true });
            times.push(performance.now() - since);
        }
    };
    await Promise.all(Array.from({ length: clients }, add));
    return times;
}

/**
 * @param {import('bullmq').Worker} worker
 * @returns {Promise<void>} Resolves when the worker has completed all jobs.
 */
function completion(worker) {
    let completed = 0;
    return new Promise((resolve, reject) => {
        worker.on('error', reject);
        worker.on('completed', () => {
            completed += 1;
            if (completed === jobs) resolve();
        });
    });
}

/** @returns {Promise<void>} */
async function measure() {
    const queue = new Queue('jobs', { connection });
    const worker = new Worker('jobs', async () => {}, { connection, concurrency: clients });
    await Promise.all([queue.waitUntilReady(), worker.waitUntilReady()]);
    const since = performance.now();
    const [times] = await Promise.all([produce(queue), completion(worker)]);
    const seconds = (performance.now() - since) / 1000;
    times.sort((one, other) => one - other);
    console.log((jobs / seconds).toFixed(1), times[Math.floor(times.length * 0.99)].toFixed(2));
    await Promise.all([queue.close(), worker.close()]);
}

measure();
