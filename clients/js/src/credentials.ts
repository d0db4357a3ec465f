// The token of a client, and its renewal.

/** A user's token, or a function that returns it. The function is called again after a node has rejected its token. */
export type Token = string | (() => string | Promise<string>);

export class Credentials {
    readonly #source?: () => string | Promise<string>;
    #authorization?: Promise<string>;

    constructor(token?: Token) {
        if (typeof token === 'function') this.#source = token;
        else if (token !== undefined) this.#authorization = Promise.resolve(bearer(token));
    }

    get isRenewable(): boolean {
        return this.#source !== undefined;
    }

    /** The header's value. Concurrent requests share one call of the function. */
    get authorization(): Promise<string> | undefined {
        const source = this.#source;
        if (source && !this.#authorization) {
            const asked = (async () => bearer(await source()))();
            asked.catch(() => this.discard(asked));
            this.#authorization = asked;
        }
        return this.#authorization;
    }

    /** Lets the next request call the function, unless the rejected token was already replaced. */
    discard(rejected: Promise<string> | undefined): void {
        if (this.#source && this.#authorization === rejected) this.#authorization = undefined;
    }
}

export function headerValue(option: string, value: string): string {
    if (typeof value !== 'string' || !/^[!-~]+$/.test(value.trim())) {
        throw new TypeError(`\`${option}\` must be one word of ASCII characters`);
    }
    return value.trim();
}

function bearer(token: string): string {
    return `Bearer ${headerValue('token', token)}`;
}
