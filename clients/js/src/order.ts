// The order of one session's writes of a key.

import { Scope } from '#runtime';

/** The function of an edit can wait for a later write of its key, in a way that no scope shows. */
const CALLBACK_MS_MAX = 5_000;

/** A key that a write needs. Consecutive writes with the same `commutes` run concurrently. */
export interface Claim {
    id: string;
    commutes?: 'increment' | 'add';
}

/** The writes of a key that can run together. */
interface Group {
    id: string;
    commutes: Claim['commutes'];
    unfinished: number;
    earlier: Promise<void> | undefined;
    /** Lets the next group start. Most groups have none, and so need no promise. */
    finish?: () => void;
    /** Is called when a later write begins to wait for the group. */
    onAwaited?: () => void;
}

/** A running function of an edit. Its own writes of the edited key wait only for each other. */
interface Callback {
    order: Order;
    id: string;
    innerId: string | undefined;
    outer: Callback | undefined;
}

/** The place of a write among those of its keys. */
export interface Ticket {
    /** Resolves when the earlier writes have finished. `undefined` if there are none. */
    turn: Promise<unknown> | undefined;
    /** Lets the later writes start. Further calls do nothing. */
    release(): void;
    /** Calls `action` as soon as a later write waits. */
    whenAwaited(action: () => void): void;
}

const callbacks = new Scope<Callback>();

export class Order {
    readonly #last = new Map<string, Group>();
    #callbackCount = 0;

    /** Takes a place for all keys at once, so that two writes never wait for each other. */
    enter(claims: Claim[]): Ticket {
        const groups = distinct(claims).map(({ id, commutes }) => this.#join(this.#visibleId(id), commutes));
        const earlier = groups.map((group) => group.earlier).filter((finished) => finished !== undefined);
        const release = () => groups.splice(0).forEach((group) => this.#leave(group));
        const whenAwaited = (action: () => void) => {
            if (groups.some((group) => this.#last.get(group.id) !== group)) action();
            else groups.forEach((group) => (group.onAwaited = action));
        };
        return { turn: earlier.length > 0 ? Promise.all(earlier) : undefined, release, whenAwaited };
    }

    /** Runs the program's function while the ticket holds the key `id`. */
    async callBack<T>(ticket: Ticket, id: string, body: () => T | Promise<T>): Promise<T> {
        const innerId = `${++this.#callbackCount}`;
        const callback: Callback = { order: this, id, innerId, outer: callbacks.current };
        const releaseIfRunning = () => {
            if (callback.innerId !== undefined) ticket.release();
        };
        const timer = setTimeout(() => ticket.whenAwaited(releaseIfRunning), CALLBACK_MS_MAX);
        try {
            return await callbacks.run(callback, body);
        } finally {
            clearTimeout(timer);
            callback.innerId = undefined;
            callback.outer = undefined;
        }
    }

    #visibleId(id: string): string {
        for (let callback = callbacks.current; callback; callback = callback.outer) {
            if (callback.order === this && callback.id === id && callback.innerId) return callback.innerId;
        }
        return id;
    }

    #join(id: string, commutes: Claim['commutes']): Group {
        const last = this.#last.get(id);
        if (last && commutes && last.commutes === commutes) {
            last.unfinished++;
            return last;
        }
        const earlier = last && new Promise<void>((resolve) => (last.finish = resolve));
        const group = { id, commutes, unfinished: 1, earlier };
        this.#last.set(id, group);
        last?.onAwaited?.();
        return group;
    }

    #leave(group: Group): void {
        if (--group.unfinished > 0) return;
        if (this.#last.get(group.id) === group) this.#last.delete(group.id);
        group.finish?.();
    }
}

/** A write that claims a key twice would wait for itself. */
function distinct(claims: Claim[]): Claim[] {
    if (claims.length === 1) return claims;
    const byId = new Map<string, Claim>();
    for (const claim of claims) byId.set(claim.id, byId.has(claim.id) ? { id: claim.id } : claim);
    return [...byId.values()];
}
