// The pages of a listing or a query. The node prepares the next page while the client parses the present one.

import { afterInput } from '#runtime';
import type { Request } from './transport.js';

/** The most items that a node returns in one page. */
export const PAGE_ITEMS_MAX = 1_000;

interface Paged {
    next: string | null;
}

type ReadPage<P> = (after: string | undefined, beforeParse: Request['beforeParse']) => Promise<P>;

/** Yields each page. If `readsAhead`, it requests one page in advance, once the caller has asked for a second one. */
export async function* pages<P extends Paged>(
    read: ReadPage<P>,
    after: string | undefined,
    readsAhead: boolean,
): AsyncGenerator<P> {
    const reader = new ReadAhead(read);
    let page = await read(after, undefined);
    yield page;
    while (page.next) {
        page = await (readsAhead ? reader.take(page.next) : read(page.next, undefined));
        yield page;
    }
}

class ReadAhead<P extends Paged> {
    /** The request for a page that the caller has not asked for yet. */
    #early?: { after: string; page: Promise<P>; hasFailed: boolean };
    /** The cursor that the caller has asked for last. */
    #wanted?: string;

    constructor(private readonly read: ReadPage<P>) {}

    async take(after: string): Promise<P> {
        const early = this.#early;
        this.#early = undefined;
        this.#wanted = after;
        // After an early failure, the node can be up again by now.
        const page = await (early?.after === after && !early.hasFailed ? early.page : this.#request(after));
        if (page.next) this.#start(page.next);
        return page;
    }

    #request(after: string): Promise<P> {
        return this.read(after, async (text) => {
            const next = after === this.#wanted ? guessNext(text) : undefined;
            if (next === undefined) return;
            this.#start(next);
            // The request must leave before the thread is busy.
            await afterInput();
        });
    }

    #start(after: string): void {
        if (this.#early?.after === after) return;
        const early = { after, page: this.#request(after), hasFailed: false };
        early.page.catch(() => (early.hasFailed = true));
        this.#early = early;
    }
}

/** The cursor follows the items. A wrong guess only wastes a request, because `take` receives the parsed cursor. */
function guessNext(text: string): string | undefined {
    const member = /"next":"([^"\\]+)"/y;
    member.lastIndex = Math.max(0, text.lastIndexOf('"next":'));
    return member.exec(text)?.[1];
}
