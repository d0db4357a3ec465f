// What differs between Node.js and browsers.

/** Whether `fetch` can send a POST twice. */
export const REPEATS_REQUESTS: boolean = false;

/** A `fetch` that trusts only these certificates. The built-in one has no option for that. */
export function fetchTrusting(ca: string): typeof fetch {
    let loaded: Promise<typeof fetch> | undefined;
    const load = async () => {
        const undici = await import('undici');
        const dispatcher = new undici.Agent({ connect: { ca } });
        const send = (url: string, init: object) => undici.fetch(url, { ...init, dispatcher });
        return send as unknown as typeof fetch;
    };
    return async (url, init) => (await (loaded ??= load()))(url, init);
}
