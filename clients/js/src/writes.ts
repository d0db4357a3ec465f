// Writes that take effect at most once.

import { REPEATS_REQUESTS } from '#runtime';
import { bodyOf } from './body.js';
import { identity } from './bytes.js';
import {
    ConditionFailedError,
    errorFrom,
    OutcomeUnknownError,
    RejectedError,
    UnavailableError,
    UnreplicatedError,
} from './errors.js';
import { LostAttempt } from './http.js';
import { idempotencyKey } from './idempotency.js';
import { backoff, type Node, type Turn } from './nodes.js';
import type { Claim, Ticket } from './order.js';
import { commitLane, type Queuing } from './queue.js';
import { isTokenFailure, type Request, type Transport } from './transport.js';
import { LARGE_BODY_BYTES } from './uploads.js';
import type { BatchInput, Caller, EditInput } from './wire.js';

/** A write to a node that has died is in doubt until it returns. So a node that was silent this long is asked first. */
const SILENCE_MS_MAX = 1_000;
/** The codes after which no attempt with the same key can succeed. */
const KEY_SPENT = ['retry-too-late', 'idempotency-mismatch'];

/** Writes keys atomically, after the session's earlier writes of those keys and of the keys of its conditions. */
export function commit(transport: Transport, batch: BatchInput): Promise<void> {
    const claims = placesOf(batch).map(claimOf);
    return inOrder(transport, claims, (waitedMs) => commitNow(transport, batch, waitedMs));
}

/** Runs `body` after the session's earlier writes of the keys, and before its later ones. */
export async function inOrder<T>(
    transport: Transport,
    claims: Claim[],
    body: (waitedMs: number, ticket: Ticket) => Promise<T>,
): Promise<T> {
    const ticket = transport.session.order.enter(claims);
    try {
        const waitedMs = ticket.turn ? await transport.waitFor(ticket.turn) : 0;
        return await body(waitedMs, ticket);
    } finally {
        ticket.release();
    }
}

export function claimOf(edit: EditInput): Claim {
    const id = `${edit.keyspace} ${identity(edit)}`;
    if (isIncrement(edit)) return { id, commutes: 'increment' };
    return edit.add_base64 ? { id, commutes: 'add' } : { id };
}

/** Writes keys atomically, with an idempotency key. The caller keeps the order of writes. */
export function commitNow(transport: Transport, batch: BatchInput, waitedMs = 0): Promise<void> {
    return commitReporting(transport, batch, waitedMs).then(() => {});
}

/** Writes the merge of siblings, which a node rejects in a keyspace that hides them. The caller holds the key. */
export async function commitUpdate(transport: Transport, edit: EditInput): Promise<void> {
    await commitReporting(transport, { edits: [edit] }, 0, true);
}

function placesOf({ edits, conditions }: BatchInput): EditInput[] {
    return conditions ? [...edits, ...conditions] : edits;
}

/** Like `commitNow`. Returns false if the write is known to have changed nothing. */
export async function commitReporting(
    transport: Transport,
    batch: BatchInput,
    waitedMs = 0,
    isUpdate = false,
): Promise<boolean> {
    const { writeConcern } = transport.options;
    const lane = commitLane(placesOf(batch), writeConcern);
    const headers: Record<string, string> = {};
    if (writeConcern !== undefined) headers['Polyarch-Write-Concern'] = String(writeConcern);
    // This and the home are headers, because older nodes reject unknown members and parameters.
    if (isUpdate) headers['Polyarch-Update'] = 'true';
    const isLastAttempt = writeConcern !== undefined && writeConcern !== 1;
    const body = bodyOf(batch);
    const plain: Request = { method: 'POST', path: '/v1/batch', body, headers, isLastAttempt };
    const mayCountTwice = REPEATS_REQUESTS && batch.edits.some((edit) => isIncrement(edit) || mayAddToSum(edit));
    // The key stays the same at the next node, because a browser can have repeated a request by itself.
    let key: string | undefined;
    let doubted: Request | undefined;
    let decidingMember: string | undefined;
    let hasEffect = true;
    const attempt = async (turn: Turn) => {
        const serverId = String(recentServerId(turn.node) ?? (await readServerId(transport, turn)));
        const member = decidingMember ?? serverId;
        const { nodes } = transport.connection;
        nodes.home ??= serverId;
        headers['Polyarch-Home'] = nodes.home;
        // Nodes reject a key whose time is far from theirs, and the clock of a user's device can be wrong.
        key ??= idempotencyKey(Date.now() + turn.node.clockAheadMs);
        try {
            const first = withKey(plain, key, member);
            first.headers['Polyarch-First-Attempt'] = 'true';
            const written = await transport.send<{ gtid: string | null } | undefined>(turn, first);
            hasEffect = written?.gtid !== null;
        } catch (error) {
            if (isTokenFailure(error)) throw error;
            const keyed = withKey(plain, key, member);
            if (error instanceof LostAttempt) return repeat(transport, lane, keyed);
            // The 503 can belong to the browser's second copy of a request whose first copy took effect.
            const isUnavailable = error instanceof UnavailableError && error.code !== 'behind';
            if (mayCountTwice && isUnavailable) return repeat(transport, lane, keyed);
            if (REPEATS_REQUESTS && isUnavailable) doubted ??= keyed;
            // So can a 401, if the token has just expired. Only this member is certain to have the receipt.
            if (mayCountTwice && error instanceof RejectedError && error.status === 401) decidingMember = member;
            if (!mayCountTwice && hasCode(error, ['idempotency-unavailable'])) return sendOnce(transport, turn, plain);
            throw hasCode(error, KEY_SPENT) ? new OutcomeUnknownError(error) : error;
        }
    };
    try {
        await transport.call({ lane, waitedMs, isUpload: body.length > LARGE_BODY_BYTES }, attempt);
        return hasEffect;
    } catch (error) {
        const keyed = doubted;
        if (!keyed || isOutcome(error) || error instanceof OutcomeUnknownError) throw error;
        throw new OutcomeUnknownError(errorFrom(error), () => repeat(transport, lane, keyed, true));
    }
}

/** Sends a write to a route without idempotency keys. It is repeated only after attempts that had no effect. */
export function writeOnce<T = void>(transport: Transport, queuing: Queuing, request: Request): Promise<T> {
    return transport.call(queuing, async (turn) => {
        if (recentServerId(turn.node) === undefined) await readServerId(transport, turn);
        return sendOnce<T>(transport, turn, request);
    });
}

/** Runs a read and its write again while another write comes first, until the timeout. */
export async function untilUnchanged<T>(transport: Transport, attempt: () => Promise<T>): Promise<T> {
    const deadlineMs = performance.now() + transport.timeoutMs;
    for (let failures = 0; ; failures++) {
        try {
            return await attempt();
        } catch (error) {
            if (!(error instanceof ConditionFailedError) || performance.now() >= deadlineMs) throw error;
        }
        await backoff(failures);
    }
}

/** Whether a node rejected a request with one of these codes. */
export function hasCode(error: unknown, codes: string[]): error is RejectedError {
    return error instanceof RejectedError && codes.includes(error.code);
}

function isIncrement({ increment, fields = [] }: EditInput): boolean {
    return increment !== undefined || fields.some((field) => field.add !== undefined);
}

/** With a context, a changed number adds its difference. Only the node knows which numbers are sums. */
function mayAddToSum({ context, value, fields = [] }: EditInput): boolean {
    const texts = [value, ...fields.map((field) => field.value)];
    return context !== undefined && texts.some((text) => /\d/.test(text ?? ''));
}

/** Repeats a write whose outcome is unknown. That a later attempt had no effect says nothing about the first. */
async function repeat(transport: Transport, lane: string, keyed: Request, isNewCall = false): Promise<void> {
    const attempt = (turn: Turn) => transport.send(turn, { ...keyed, isRepeated: true });
    try {
        await (isNewCall ? transport.call({ lane }, attempt) : transport.failOver(lane, attempt));
    } catch (error) {
        if (isOutcome(error)) throw error;
        const again = hasCode(error, KEY_SPENT) ? undefined : () => repeat(transport, lane, keyed, true);
        throw new OutcomeUnknownError(errorFrom(error), again);
    }
}

/** Whether an error ends the doubt. The deciding member evaluates conditions only if it has no receipt of the write. */
function isOutcome(error: unknown): boolean {
    if (hasCode(error, ['already-saved'])) return true;
    return error instanceof ConditionFailedError || error instanceof UnreplicatedError;
}

async function sendOnce<T = void>(transport: Transport, turn: Turn, request: Request): Promise<T> {
    try {
        return await transport.send<T>(turn, { ...request, isLastAttempt: true });
    } catch (error) {
        throw error instanceof LostAttempt ? new OutcomeUnknownError(error) : error;
    }
}

function recentServerId(node: Node): number | undefined {
    return performance.now() - node.respondedMs > SILENCE_MS_MAX ? undefined : node.serverId;
}

async function readServerId(transport: Transport, turn: Turn): Promise<number> {
    const caller = await transport.send<Caller>(turn, { method: 'GET', path: '/v1/me', isSessionless: true });
    turn.node.serverId = caller.server_id;
    return caller.server_id;
}

function withKey(request: Request, key: string, member: string): Request & Required<Pick<Request, 'headers'>> {
    const identifying = { 'Idempotency-Key': key, 'Polyarch-Deciding-Member': member };
    return { ...request, headers: Object.assign(identifying, request.headers) };
}
