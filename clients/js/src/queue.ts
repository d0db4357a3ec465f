// The limit on concurrent calls, and so on connections.

const CALLS_MAX = 32;

interface Waiter {
    start: () => void;
    next?: Waiter;
}

/** Lets a few calls run at a time, and starts the others in order. */
export class Queue {
    #running = 0;
    #first?: Waiter;
    #last?: Waiter;

    /** Takes a slot. Returns a promise if the caller must wait for it. */
    enter(): Promise<void> | undefined {
        if (this.#running < CALLS_MAX) {
            this.#running++;
            return undefined;
        }
        return new Promise((start) => {
            const waiter = { start };
            if (this.#last) this.#last.next = waiter;
            this.#first ??= waiter;
            this.#last = waiter;
        });
    }

    leave(): void {
        const waiter = this.#first;
        if (!waiter) {
            this.#running--;
            return;
        }
        this.#first = waiter.next;
        if (!this.#first) this.#last = undefined;
        waiter.start();
    }
}
