// The scenarios of BullMQ: `bullmq_jobs.cjs SCENARIO URL COUNT`.

const assert = require('node:assert/strict');
const { randomBytes } = require('node:crypto');
const { Queue, Worker } = require('bullmq');
const { Redis } = require('ioredis');

const LARGE_BYTES = 1 << 20;
const SMALL_BYTES = 1000;
const BATCH = 1000;
const KEPT = 100;
const TOKEN = 'worker';

const [scenario, url, countText] = process.argv.slice(2);
const count = Number(countText);
// A lost connection ends the scenario, instead of being hidden by a retry.
const connection = new Redis(url, { maxRetriesPerRequest: null, retryStrategy: null });
const queue = new Queue('jobs', { connection });

/**
 * A worker whose locks outlast any late reply.
 * @param {import('bullmq').Processor | null} processor `null` if the caller takes each job itself.
 * @param {Partial<import('bullmq').WorkerOptions>} options
 * @returns {Worker}
 */
function startWorker(processor, options = {}) {
    return new Worker(queue.name, processor, { connection, lockDuration: 3_600_000, ...options }).on('error', fail);
}

/**
 * The ids from 1 to `count`, which BullMQ also gives to new jobs.
 * @returns {Generator<number[]>}
 */
function* batches() {
    for (let first = 1; first <= count; first += BATCH) {
        yield Array.from({ length: Math.min(BATCH, count + 1 - first) }, (_, index) => first + index);
    }
}

/**
 * Adds a job, and completes it with the options of a worker.
 * @param {Partial<import('bullmq').WorkerOptions>} options
 * @returns {Promise<string>} The job's id.
 */
async function completeOne(options) {
    await queue.add('job', { payload: 'x'.repeat(SMALL_BYTES) });
    const job = await startWorker(null, options).getNextJob(TOKEN);
    await job.moveToCompleted('done', TOKEN, false);
    return job.id;
}

/**
 * Completes one job, and lets the server copy it, which is much cheaper than running each.
 * @returns {Promise<void>}
 */
async function fillCompleted() {
    const model = await completeOne({});
    const finished = Number(await connection.zscore(queue.keys.completed, model));
    for (const ids of batches()) {
        await Promise.all(ids.map((id) => connection.copy(queue.toKey(model), queue.toKey(`old${id}`))));
        await connection.zadd(queue.keys.completed, ...ids.flatMap((id) => [finished - id, `old${id}`]));
    }
    await queue.remove(model);
    assert.equal(await queue.getCompletedCount(), count);
    assert.equal(await countCopies(), count);
}

/** @returns {Promise<number>} The jobs of `fillCompleted` that still exist. */
async function countCopies() {
    let existing = 0;
    for (const ids of batches()) existing += await connection.exists(ids.map((id) => queue.toKey(`old${id}`)));
    return existing;
}

/** @returns {Promise<void>} */
async function large() {
    const payloads = Array.from({ length: count }, () => randomBytes(LARGE_BYTES / 2).toString('hex'));
    const ids = [];
    for (const payload of payloads) {
        ids.push((await queue.add('job', { payload }, { delay: 100, attempts: 2, backoff: 100 })).id);
    }
    const worker = startWorker(async (job) => {
        if (job.attemptsMade === 0) throw new Error('first attempt');
        return job.data.payload;
    });
    worker.on('failed', (_, error) => error.message === 'first attempt' || fail(error));
    let completed = 0;
    await new Promise((resolve) => worker.on('completed', () => ++completed === count && resolve()));
    for (const [index, id] of ids.entries()) {
        const job = await queue.getJob(id);
        assert.equal(job.attemptsMade, 2);
        assert.ok(job.returnvalue === payloads[index], `job ${id} has another result`);
    }
}

/** @returns {Promise<void>} */
async function due() {
    const data = { payload: 'x'.repeat(SMALL_BYTES) };
    for (const ids of batches()) await queue.addBulk(ids.map(() => ({ name: 'job', data, opts: { delay: 1 } })));
    assert.equal(await queue.getDelayedCount(), count);

    // Whenever a worker takes a job, it moves up to 1,000 due jobs to the queue.
    const worker = startWorker(null);
    while ((await queue.getDelayedCount()) > 0) {
        const job = await worker.getNextJob(TOKEN, { block: false });
        if (!job) continue;
        assert.deepEqual(job.data, data);
        await job.moveToCompleted('done', TOKEN, false);
    }
    const ids = await queue.getRanges(['completed', 'waiting'], 0, -1);
    assert.deepEqual(ids.map(Number).sort((left, right) => left - right), [...batches()].flat());
}

/** @returns {Promise<void>} */
async function clean() {
    await fillCompleted();
    assert.equal(new Set(await queue.clean(0, 0)).size, count);
    assert.equal(await queue.getCompletedCount(), 0);
    assert.equal(await countCopies(), 0);
}

/**
 * The script that completes a job also removes all jobs beyond the limit.
 * @returns {Promise<void>}
 */
async function retention() {
    await fillCompleted();
    const id = await completeOne({ removeOnComplete: { count: KEPT } });
    assert.equal(await queue.getJobState(id), 'completed');
    assert.equal(await queue.getCompletedCount(), KEPT);
    assert.equal(await countCopies(), KEPT - 1);
}

/**
 * @param {Error} error
 * @returns {never}
 */
function fail(error) {
    // An error of ioredis also has the arguments of its command, which can be megabytes.
    console.error(error.stack);
    process.exit(1);
}

// Without this, a scenario that waits on closed connections would end with status 0.
process.exitCode = 1;
({ large, due, clean, retention })[scenario]().then(() => process.exit(0), fail);
