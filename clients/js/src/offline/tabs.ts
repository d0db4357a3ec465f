// The division of work among the tabs of one store. A lock only saves connections: transactions keep the data right.

import { errorFrom } from '../errors.js';
import { retryDelayMs } from '../limits.js';
import { backoffMs, sleep } from '../nodes.js';
import { warnOnce } from '../options.js';
import { StoreError, type WaitingFor } from './problems.js';

/** Spreads the attempts in an outage to at most three seconds. */
const BACKOFF_FACTOR = 3;

type Message = 'changed' | 'erased' | { task: string; code?: WaitingFor; text?: string; cause?: unknown };
type Step = (signal: AbortSignal, report: (error?: unknown) => void) => Promise<void>;

export class Tabs {
    /** The last failure of each task, in whichever tab runs it. */
    readonly problems = new Map<string, StoreError>();
    #channel?: BroadcastChannel;

    constructor(
        private readonly name: string,
        private readonly listener: Record<'changed' | 'erased' | 'reported', () => void>,
        private readonly diagnose: (error: unknown) => Promise<StoreError>,
    ) {
        this.#channel = new BroadcastChannel(name);
        this.#channel.onmessage = ({ data }) => this.#receive(data);
    }

    /** Sends a message to all tabs, including this one. */
    announce(message: Message): void {
        const hasCause = typeof message !== 'string' && message.cause !== undefined;
        this.#channel?.postMessage(hasCause ? { ...message, cause: cloneable(message.cause) } : message);
        this.#receive(message);
    }

    close(): void {
        this.#channel?.close();
        this.#channel = undefined;
    }

    /** Repeats the steps of a task in one tab at a time, or in each tab if the page has no Web Locks. */
    async share(task: string, closed: AbortSignal, step: Step): Promise<void> {
        const locks = globalThis.navigator?.locks;
        const page = globalThis.document as Document | undefined;
        // A hidden tab can be frozen with its lock, so a tab takes over when it is shown.
        let steals = page?.visibilityState === 'visible';
        while (locks && !closed.aborted) {
            const term = new AbortController();
            const { signal } = term;
            let isLeading = false;
            const takeOver = () => {
                if (isLeading || page?.visibilityState !== 'visible') return;
                steals = true;
                term.abort();
            };
            closed.addEventListener('abort', () => term.abort(), { signal });
            page?.addEventListener('visibilitychange', takeOver, { signal });
            page?.defaultView?.addEventListener('focus', takeOver, { signal });
            const options = steals ? { steal: true } : { signal };
            steals = false;
            try {
                await locks.request(`${this.name} ${task}`, options, () => {
                    isLeading = true;
                    return this.#repeat(task, signal, step);
                });
            } catch (error) {
                if ((error as Error).name !== 'AbortError') break;
            } finally {
                term.abort();
            }
        }
        await this.#repeat(task, closed, step);
    }

    async #repeat(task: string, signal: AbortSignal, step: Step): Promise<void> {
        let failures = 0;
        let reports = 0;
        let announced = 0;
        const report = (error?: unknown) => {
            const number = ++reports;
            const announce = (problem?: StoreError) => {
                if (signal.aborted || number < announced) return;
                announced = number;
                this.announce({ task, code: problem?.code, text: problem?.message, cause: problem?.cause });
            };
            if (error !== undefined) return void this.diagnose(error).then(announce);
            failures = 0;
            announce();
        };
        while (!signal.aborted) {
            try {
                await step(signal, report);
            } catch (error) {
                report(error);
                await sleep(retryDelayMs(error, Infinity) ?? BACKOFF_FACTOR * backoffMs(failures++), signal);
            }
        }
    }

    #receive(message: Message): void {
        if (typeof message === 'string') return this.listener[message]();
        const { task, code, text = '', cause } = message;
        const isNew = this.problems.get(task)?.message !== text;
        if (code === undefined) this.problems.delete(task);
        else if (isNew) this.problems.set(task, new StoreError(code, text, { cause }));
        if (code === 'setup' || code === 'reset') warnOnce(text, text);
        this.listener.reported();
    }
}

/** A channel drops the members of an error, such as `status`, and rejects functions. */
function cloneable(cause: unknown): object {
    const { name, message } = errorFrom(cause);
    const members = Object.entries(errorFrom(cause)).filter(([, value]) => ['string', 'number'].includes(typeof value));
    return { name, message, ...Object.fromEntries(members) };
}
