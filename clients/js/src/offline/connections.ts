// The limit on streams. A browser has six HTTP/1.1 connections to a node for all tabs, and uploads need one.

export class Connections {
    readonly #taken = new Set<number>();
    #lastPoll: Promise<unknown> = Promise.resolve();

    constructor(
        private readonly name: string,
        private readonly streamsMax: number,
    ) {}

    /** Runs `follow` with a connection of its own. If none is free, it takes turns with the tab's other polls. */
    async use(follow: (isPoll: boolean) => Promise<void>): Promise<'stream' | 'poll'> {
        for (let slot = 0; slot < this.streamsMax; slot++) {
            if (this.#taken.has(slot)) continue;
            this.#taken.add(slot);
            const release = await this.#lock(slot);
            try {
                if (!release) continue;
                await follow(false);
                return 'stream';
            } finally {
                release?.();
                this.#taken.delete(slot);
            }
        }
        const poll = this.#lastPoll.then(() => follow(true));
        this.#lastPoll = poll.catch(() => {});
        await poll;
        return 'poll';
    }

    /** Returns the function that releases the slot, unless another tab has it. Without locks, each tab counts alone. */
    #lock(slot: number): Promise<(() => void) | undefined> {
        return new Promise((resolve) => {
            const grant = () => new Promise<void>((release) => resolve(release));
            const onResult = (lock: Lock | null) => (lock ? grant() : resolve(undefined));
            const locks = globalThis.navigator?.locks;
            if (locks) locks.request(`${this.name} stream ${slot}`, { ifAvailable: true }, onResult).catch(grant);
            else void grant();
        });
    }
}
