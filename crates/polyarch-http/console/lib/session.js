// The state that all views share: the user, the node's status and the history of the charts.

/** @import { ConflictRate, Status, User } from '../types.js' */
import { get, itemsIfPermitted } from './api.js';
import { visible } from './format.js';

/**
 * @typedef {object} Sample
 * @property {number} timeMs
 * @property {number} local Write sets per second from this node's clients.
 * @property {number} replicated Write sets per second from peers.
 * @property {number} percent The highest conflict rate of any keyspace.
 */

/**
 * @typedef {object} View
 * @property {HTMLElement} element
 * @property {(params: URLSearchParams) => boolean} [navigate] Returns whether the view has followed a link itself.
 */

/** @typedef {(session: Session, params: URLSearchParams, signal: AbortSignal) => Promise<View>} OpenView */

const HISTORY_MS = 300_000;
const SAMPLE_MS_MIN = 900;

/** Dispatches `change` after each `load`. */
export class Session extends EventTarget {
    /** @type {Sample[]} */
    samples = [];
    /** @type {{ keyspace: string, percent: number } | undefined} */
    highestRate;
    #sampled;

    /**
     * @param {User} user
     * @param {Status} status
     */
    constructor(user, status) {
        super();
        this.user = user;
        this.status = status;
        this.#sampled = { timeMs: Date.now(), ...status.counters };
    }

    get mayOperate() {
        return this.user.role === 'operate' || this.user.role === 'admin';
    }

    /** Whether the user may write any key. The node checks each write. */
    get mayWrite() {
        return this.user.grants.some((grant) => grant.access === 'write');
    }

    get peers() {
        return this.status.peers.filter((peer) => peer.status !== 'removed');
    }

    /** @param {number} serverId */
    nameOf(serverId) {
        const member = [this.status, ...this.status.peers].find((member) => member.server_id === serverId);
        return member ? visible(member.name) : `server ${serverId}`;
    }

    async load() {
        /** @type {ConflictRate[]} */
        const rates = (await itemsIfPermitted('/conflict-rates')) ?? [];
        this.highestRate = rates
            .filter(({ minute }) => minute.conflicts > 0)
            .map(({ keyspace, minute }) => ({ keyspace, percent: 100 * minute.conflicts / Math.max(minute.writes, 1) }))
            .sort((a, b) => b.percent - a.percent)[0];
        this.status = /** @type {Status} */ (await get('/status'));
        this.#sample();
        this.dispatchEvent(new Event('change'));
    }

    #sample() {
        const before = this.#sampled;
        const now = { timeMs: Date.now(), ...this.status.counters };
        const elapsedMs = now.timeMs - before.timeMs;
        if (elapsedMs < SAMPLE_MS_MIN) return;
        this.#sampled = now;
        this.samples = this.samples.filter((sample) => sample.timeMs >= now.timeMs - HISTORY_MS);
        this.samples.push({
            timeMs: now.timeMs,
            // The counters return to zero when the node restarts.
            local: 1000 * Math.max(now.written - before.written, 0) / elapsedMs,
            replicated: 1000 * Math.max(now.received - before.received, 0) / elapsedMs,
            percent: this.highestRate?.percent ?? 0,
        });
    }
}
