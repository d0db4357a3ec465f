// Why an upload or a download is waiting.

import { errorFrom, needsOthers, PolyarchError, RejectedError, UnavailableError } from '../errors.js';
import { isTokenFailure } from '../transport.js';

/** `setup` needs an operator, and `reset` needs `Store.reset`. The store keeps trying in every case. */
export type WaitingFor = 'network' | 'node' | 'member' | 'login' | 'share' | 'storage' | 'setup' | 'reset';

/** A failure of the offline store. Its message has the cause and the remedy. */
export class StoreError extends PolyarchError {
    override name = 'StoreError';

    constructor(
        readonly code: WaitingFor,
        message: string,
        options?: ErrorOptions,
    ) {
        super(message, options);
    }
}

/** A keyspace in which the store cannot keep its promises. */
export class UnsupportedKeyspace extends StoreError {}

export const WRONG_LOGIN = 'wrong-login';
/** Rejections that are no fault of a document. `http` is that of a proxy or a captive portal. */
const TEMPORARY: Record<string, WaitingFor> = {
    [WRONG_LOGIN]: 'login',
    blocked: 'login',
    claimed: 'node',
    http: 'network',
    'idempotency-unavailable': 'node',
    'retry-too-late': 'node',
    'upgrade-not-finished': 'node',
    'foreign-origin': 'node',
};

export function problemOf(error: unknown): StoreError {
    if (error instanceof StoreError) return error;
    const cause = isTokenFailure(error) ? (error.cause ?? error) : error;
    return new StoreError(causeOf(error), errorFrom(error).message, { cause });
}

/** Whether the same request would be rejected again. */
export function isPermanent(error: unknown): error is RejectedError | UnsupportedKeyspace {
    return error instanceof UnsupportedKeyspace || (error instanceof RejectedError && causeOf(error) === 'setup');
}

function causeOf(error: unknown): WaitingFor {
    if (needsOthers(error)) return 'member';
    if (error instanceof UnavailableError) {
        if (error.code === 'token-function') return 'login';
        return error.code === 'unreachable' ? 'network' : 'node';
    }
    // The token function can throw anything.
    if (!(error instanceof RejectedError) || error.status === 401) return 'login';
    if (error.status === 429) return 'share';
    if (error.status === 408 || error.status === 421) return 'node';
    if (error.status === 413) return 'setup';
    return TEMPORARY[error.code] ?? 'setup';
}
