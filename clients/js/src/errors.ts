import type { Data } from './bytes.js';
import type { ProblemObject } from './wire.js';

/** The base class of the client's errors. An invalid argument is a `TypeError` instead, and writes nothing. */
export class PolyarchError extends Error {
    override name = 'PolyarchError';
}

/** The request has changed nothing. */
export class NoEffectError extends PolyarchError {
    override name = 'NoEffectError';
}

/** A node rejected the request. A guard and a missing grant both have the code `forbidden`. */
export class RejectedError extends NoEffectError {
    override name = 'RejectedError';
    /** The stable name of the error, such as `unknown-keyspace`. */
    readonly code: string;
    readonly status: number;
    /** Why a node rejected a JWT, such as `expired` or `signature`. */
    readonly reason?: string;
    /** The guard that forbids a write. Only such an error has `keyspace`, `key` and `path`. */
    readonly guard?: string;
    readonly keyspace?: string;
    readonly key?: string;
    /** The protected path that the write changes, which is empty for the whole document. */
    readonly path?: string;

    constructor(problem: ProblemObject) {
        super(problem.detail);
        this.code = problem.code;
        this.status = problem.status;
        if (problem.reason) this.reason = problem.reason;
        const { guard, keyspace, key, path } = problem;
        if (guard !== undefined) Object.assign(this, { guard, keyspace, key, path });
    }
}

/** A condition does not hold, or since the read, a certified key has changed or the edited data was removed. */
export class ConditionFailedError extends RejectedError {
    override name = 'ConditionFailedError';
}

/** No node could serve the request within the timeout. */
export class UnavailableError extends NoEffectError {
    override name = 'UnavailableError';

    /** @param code A node's reason, such as `no-quorum`, or else `unreachable`. */
    constructor(
        readonly code: string,
        message: string,
        options?: ErrorOptions,
    ) {
        super(message, options);
    }
}

/**
 * The reachable nodes are missing writes of the session. `Client.resetSession` continues without them.
 *
 * This error ends a live view. After the reset, start another with the last view as `stored`.
 */
export class SessionBehindError extends UnavailableError {
    override name = 'SessionBehindError';
}

/** The call would discard or hide concurrent values that the program has not considered. */
export class OpenConflictError extends NoEffectError {
    override name = 'OpenConflictError';

    /** @param fields The JSON Pointers of the conflicts. A value that is no document has the empty pointer. */
    constructor(
        readonly fields: string[],
        message: string,
    ) {
        super(message);
    }
}

/** A stored value does not match the handle's type. */
export class InvalidValueError extends NoEffectError {
    override name = 'InvalidValueError';
    /** The values of the key as they are stored. */
    stored: Data[] = [];
}

/** The handle is for another kind of keyspace, so it can read no key. */
export class WrongKind extends InvalidValueError {}

/** The write stands, but has fewer copies so far than its write concern asks for. Do not repeat it. */
export class UnreplicatedError extends PolyarchError {
    override name = 'UnreplicatedError';
}

/** The write was sent, and no node could report its outcome. Making the call again could apply it twice. */
export class OutcomeUnknownError extends PolyarchError {
    override name = 'OutcomeUnknownError';
    readonly #repeat?: () => Promise<void>;

    constructor(cause: Error, repeat?: () => Promise<void>) {
        const action = repeat ? 'call `retry()` of this error' : 'read the current state before you repeat it';
        super(`the write may have taken effect; ${action}. Cause: ${cause.message}`, { cause });
        this.#repeat = repeat;
    }

    /**
     * Whether the write has an idempotency key that is still valid.
     *
     * It is false for resolutions, for changes of keyspaces, rules or links, and if the node has rejected the key. Read
     * the current state before you repeat such a write.
     */
    get canRetry(): boolean {
        return this.#repeat !== undefined;
    }

    /**
     * Sends the same write again, so that it takes effect once. Rejects with this error unless `canRetry`.
     *
     * While the node that decides the outcome is down, it throws again.
     */
    retry(): Promise<void> {
        return this.#repeat?.() ?? Promise.reject(this);
    }
}

/** `putMany` has stopped after a part of its keys. `cause` is the error of the last batch. */
export class PartialWriteError extends PolyarchError {
    override name = 'PartialWriteError';

    /**
     * @param written The keys that were written, in order.
     * @param uncertain The keys of a batch whose outcome is unknown. All other keys are unchanged.
     */
    constructor(
        readonly written: Data[],
        readonly uncertain: Data[],
        cause: Error,
    ) {
        const doubt = uncertain.length > 0 ? `, and ${uncertain.length} more may have been` : '';
        super(`${written.length} keys were written${doubt}. Cause: ${cause.message}`, { cause });
    }
}

const NEEDS_OTHERS = [
    'no-quorum',
    'leader-changed',
    'undecided',
    'owner-unreachable',
    'owner-unavailable',
    'outcome-unknown',
    'members-missing',
    'unconfirmed',
];

/** Whether another node may serve the request. A node that does not hold a placement cannot verify its tokens. */
export function isMisdirected(error: unknown): boolean {
    return error instanceof RejectedError && (error.status === 401 || error.status === 421);
}

/** Whether a healthy node is missing other nodes, which only some calls need. */
export function needsOthers(error: unknown): boolean {
    return error instanceof UnavailableError && NEEDS_OTHERS.includes(error.code);
}

/** Whether a failed batch can have taken effect. An error of the token function shows that it has not. */
export function mayHaveWritten(error: unknown): boolean {
    return error instanceof OutcomeUnknownError || error instanceof UnreplicatedError;
}

/** The error for a node's problem, if the request had no earlier attempt with an unknown outcome. */
export function errorOf(problem: ProblemObject): PolyarchError {
    const { code, status, detail } = problem;
    if (code === 'unreplicated') return new UnreplicatedError(detail);
    if (code === 'behind') return new SessionBehindError(code, `${detail}. \`resetSession()\` continues without them`);
    if (status === 412) return new ConditionFailedError(problem);
    if (status < 400 || status >= 500) return new UnavailableError(code, detail);
    return new RejectedError(problem);
}

/** A program's function can throw any value. */
export function errorFrom(thrown: unknown): Error {
    return thrown instanceof Error ? thrown : new Error(String(thrown), { cause: thrown });
}
