// The BullMQ side of run.sh: `bullmq_jobs.cjs produce|work|is-empty URL`.

const { createInterface } = require('node:readline');
const { Queue, Worker } = require('bullmq');

const CONCURRENCY = 8;
const [role, url] = process.argv.slice(2);
const connection = { url };

/**
 * Adds a job for each number on standard input, and prints the number when the job is acknowledged.
 * @returns {Promise<void>}
 */
async function produce() {
    const queue = new Queue('jobs', { connection });
    const lines = createInterface({ input: process.stdin })[Symbol.asyncIterator]();
    const add = async () => {
        for await (const number of lines) {
            await queue.add('note', { number }, { removeOnComplete: true });
            console.log(number);
        }
    };
    await Promise.all(Array.from({ length: CONCURRENCY }, add));
    await queue.close();
}

/**
 * Prints the number of each job that it starts, until the process is stopped.
 * @returns {void}
 */
function work() {
    /** @type {(job: import('bullmq').Job<{ number: string }>) => Promise<void>} */
    const note = async (job) => console.log(job.data.number);
    new Worker('jobs', note, { connection, concurrency: CONCURRENCY }).on('error', console.error);
}

/**
 * Sets the exit status to 1 if a job is unfinished.
 * @returns {Promise<void>}
 */
async function checkEmpty() {
    const queue = new Queue('jobs', { connection });
    const unfinished = await queue.getJobCountByTypes('waiting', 'active', 'failed');
    process.exitCode = unfinished === 0 ? 0 : 1;
    await queue.close();
}

({ produce, work, 'is-empty': checkEmpty })[role]();
