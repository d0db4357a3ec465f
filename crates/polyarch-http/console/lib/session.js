// The state that all views share: the user and the node's status.

/** @import { Status, User } from '../types.js' */
import { get } from './api.js';
import { visible } from './format.js';

/**
 * @typedef {object} View
 * @property {HTMLElement} element
 * @property {(params: URLSearchParams) => boolean} [navigate] Returns whether the view has followed a link itself.
 */

/** @typedef {(session: Session, params: URLSearchParams, signal: AbortSignal) => Promise<View>} OpenView */

/** The origin of certified writes, which the voters commit together. */
const CERTIFIED_SERVER_ID = 0;

/** Dispatches `change` after each `load`. */
export class Session extends EventTarget {
    /**
     * @param {User} user
     * @param {Status} status
     */
    constructor(user, status) {
        super();
        this.user = user;
        this.status = status;
    }

    get isAdmin() {
        return this.user.role === 'admin';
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
        if (serverId === CERTIFIED_SERVER_ID) return 'Certified write';
        const member = [this.status, ...this.status.peers].find((member) => member.server_id === serverId);
        return member ? visible(member.name) : `server ${serverId}`;
    }

    async load() {
        this.status = /** @type {Status} */ (await get('/status'));
        this.dispatchEvent(new Event('change'));
    }
}
