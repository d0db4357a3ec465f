// A session's token and its order of writes, compared with plain models.

import assert from 'node:assert/strict';
import { it } from 'node:test';
import { setImmediate as nextIteration } from 'node:timers/promises';
import * as fc from 'fast-check';
import { importInternal } from './internal.js';

const { Order } = await importInternal('order.js');
const { Session } = await importInternal('session.js');

/** Server ids and epochs, in the order of a token. */
const ORIGINS = [[1n, 1n], [1n, 2n ** 31n], [2n ** 32n - 1n, 200n]];

const leb128 = (number) => (number < 128n ? [Number(number)] : [Number(number % 128n) + 128, ...leb128(number / 128n)]);

/** @param {bigint[]} sequences One for each origin, where 0 omits it. */
function tokenOf(sequences) {
    const entries = ORIGINS.map((origin, at) => [...origin, sequences[at]]).filter(([, , last]) => last > 0n);
    return Buffer.from([1n, BigInt(entries.length), ...entries.flat()].flatMap(leb128)).toString('base64');
}

it('a token has the greatest sequence of each origin in concurrent responses', async () => {
    const sequence = fc.oneof(...[1n, 29n, 33n, 64n].map((bits) => fc.bigInt({ min: 0n, max: 2n ** bits - 1n })));
    const property = fc.property(fc.array(fc.tuple(sequence, sequence, sequence)), (responses) => {
        const session = new Session();
        const { carried } = session;
        let greatest = [0n, 0n, 0n];
        for (const sequences of responses) {
            session.advance(carried, tokenOf(sequences), true);
            greatest = greatest.map((last, at) => (sequences[at] > last ? sequences[at] : last));
            assert.equal(session.token, tokenOf(greatest));
        }
    });
    await fc.assert(property, { numRuns: 500, seed: 1 });
});

it('a write starts exactly when no earlier write of its keys is unfinished', async () => {
    const keys = fc.array(fc.constantFrom('a', 'b', 'c'), { minLength: 1, maxLength: 3 });
    // A step has the keys of a new write, or selects a running write to finish.
    const property = fc.property(fc.array(fc.oneof(keys, fc.nat()), { minLength: 10 }), async (steps) => {
        const order = new Order();
        let writes = [];
        for (const step of steps) {
            if (Array.isArray(step)) {
                const write = { keys: step, ticket: order.enter(step.map((id) => ({ id }))), isRunning: false };
                void Promise.resolve(write.ticket.turn).then(() => (write.isRunning = true));
                writes.push(write);
            } else {
                const running = writes.filter((write) => write.isRunning);
                const finished = running[step % running.length];
                finished?.ticket.release();
                writes = writes.filter((write) => write !== finished);
            }
            await nextIteration();
            for (const [at, write] of writes.entries()) {
                const held = writes.slice(0, at).flatMap((earlier) => earlier.keys);
                assert.equal(write.isRunning, !write.keys.some((key) => held.includes(key)));
            }
        }
    });
    await fc.assert(property, { numRuns: 200, seed: 1 });
});
