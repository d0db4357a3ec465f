// The write concern of routes that do not accept one, such as schema changes. An empty batch waits for it instead.

import { errorFrom, UnreplicatedError } from './errors.js';
import { commitLane } from './queue.js';
import type { Request, Transport } from './transport.js';

const EMPTY_BATCH: Request = { method: 'POST', path: '/v1/batch', body: '{"edits":[]}' };

/** Runs `write`, and then waits for the write concern. */
export async function withConcern<T>(transport: Transport, write: () => Promise<T>): Promise<T> {
    await checkConcern(transport);
    const result = await write();
    await awaitConcern(transport);
    return result;
}

/** Waits until enough nodes have the session's writes. */
export async function awaitConcern(transport: Transport): Promise<void> {
    const { writeConcern = 1 } = transport.options;
    if (writeConcern === 1) return;
    const headers = { 'Polyarch-Write-Concern': String(writeConcern) };
    try {
        await transport.read({ ...EMPTY_BATCH, headers, isLastAttempt: true }, commitLane([], writeConcern));
    } catch (cause) {
        if (cause instanceof UnreplicatedError) throw cause;
        // The other errors state that nothing was written.
        const message = `the write stands, but its write concern could not be checked (${errorFrom(cause).message})`;
        throw new UnreplicatedError(message, { cause });
    }
}

/** Lets a node reject a concern that can never be met, before anything is written. */
async function checkConcern(transport: Transport): Promise<void> {
    const { writeConcern = 1 } = transport.options;
    if ([1, 'majority', 'all'].includes(writeConcern)) return;
    const headers = { 'Polyarch-Write-Concern': String(writeConcern), 'Polyarch-Timeout-Ms': '1' };
    await transport.call({ lane: 'check' }, async (turn) => {
        try {
            await transport.send(turn, { ...EMPTY_BATCH, headers, isSessionless: true });
        } catch (error) {
            if (!(error instanceof UnreplicatedError)) throw error;
        }
    });
}
