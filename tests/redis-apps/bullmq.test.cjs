// BullMQ against the node at REDIS_PORT.

const assert = require('node:assert/strict');
const { test } = require('node:test');
const { FlowProducer, Queue, QueueEvents, Worker } = require('bullmq');

const connection = { host: '127.0.0.1', port: Number(process.env.REDIS_PORT) };
assert.ok(connection.port, 'REDIS_PORT is not set');

/** Returns `part`, and closes it after the test. */
function closing(context, part) {
    context.after(() => part.close());
    return part;
}

test('jobs run by priority, and a failed job runs again after its backoff', async (context) => {
    const queue = closing(context, new Queue('mail', { connection }));
    const events = closing(context, new QueueEvents('mail', { connection, lastEventId: '0' }));
    const jobs = await queue.addBulk([
        { name: 'bounce', opts: { priority: 3, attempts: 2, backoff: 50 } },
        { name: 'digest', opts: { priority: 2 } },
        { name: 'alert', opts: { priority: 1 } },
    ]);
    const started = [];
    const send = async (job) => {
        started.push(job.name);
        if (job.name === 'bounce' && job.attemptsMade === 0) throw new Error('mailbox full');
        return job.attemptsMade;
    };
    closing(context, new Worker('mail', send, { connection }));
    assert.deepEqual(await Promise.all(jobs.map((job) => job.waitUntilFinished(events))), [1, 0, 0]);
    assert.deepEqual(started, ['alert', 'digest', 'bounce', 'bounce']);
    assert.equal(await queue.getCompletedCount(), 3);
});

test('a parent job gets the results of its children', async (context) => {
    const events = closing(context, new QueueEvents('sums', { connection, lastEventId: '0' }));
    const add = async (job) => Object.values(await job.getChildrenValues()).reduce((a, b) => a + b, job.data.amount);
    closing(context, new Worker('sums', add, { connection, concurrency: 3 }));
    const term = (amount, children) => ({ name: 'term', queueName: 'sums', data: { amount }, children });
    const flows = closing(context, new FlowProducer({ connection }));
    const { job } = await flows.add(term(1, [term(20), term(300, [term(4000)])]));
    assert.equal(await job.waitUntilFinished(events), 4321);
});
