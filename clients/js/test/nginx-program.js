// A program for nginx.test.js, which runs the steps that its parent sends. A global dispatcher needs its own process.

import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { readFileSync } from 'node:fs';

const DEADLINE_MS = 60_000;
const setup = JSON.parse(process.argv[2]);

if (setup.hasFetched) await fetch('data:,');
const undici = setup.undici && (await import(setup.undici));
const dispatcher = setup.agent && new undici[setup.agent](setup.agentOptions);
if (dispatcher) undici.setGlobalDispatcher(dispatcher);

const original = fetch;
let proxy;
const FETCHES = {
    copying: (url, init) => original(url, { ...init }),
    awaiting: async (url, init) => original(url, await init),
    proxying: (url, init) => original(url, { dispatcher: (proxy ??= new undici.ProxyAgent(setup.proxy)), ...init }),
};
if (setup.globalFetch) globalThis.fetch = FETCHES[setup.globalFetch];

const { connect, UnavailableError } = await import('polyarch');
// The proxy is listed twice, so that a call has a second attempt after a silence.
const db = connect([setup.url, setup.url], {
    ca: setup.ca && readFileSync(setup.certificate, 'utf8'),
    fetch: FETCHES[setup.fetch],
});
const open = (timeoutMs) => db.withOptions({ timeoutMs }).documents('doc');
const key = `program/${process.pid}`;

/** Waits for a live view. It can fail to connect this often. */
async function view(timeoutMs, failuresMax) {
    const onRetry = (error) => assert.ok(failuresMax-- > 0, error);
    const views = open(timeoutMs).live({ prefix: 'none', onRetry });
    await views.next();
    await views.return();
}

const STEPS = {
    fillPool: () => Promise.all(Array.from({ length: 8 }, () => open(DEADLINE_MS).get(key))),
    view: () => view(1_000, 4),
    async get() {
        // On a busy machine, a new connection can miss this timeout too.
        for (let failures = 0; ; failures++) {
            try {
                return await open(1_000).get(key);
            } catch (error) {
                if (!(error instanceof UnavailableError) || failures === 2) throw error;
            }
        }
    },
    upload: () => open(2_000).put(key, { text: 'x'.repeat(900_000) }),
    getAndView: () => Promise.all([open(2_000).get('none'), view(2_000, 1)]),
    async watch() {
        // The response is compressed, and larger than the buffers of `fetch`.
        const text = randomBytes(200_000).toString('hex');
        const events = open(DEADLINE_MS).watch({ prefix: `${key}/` });
        await events.next();
        await open(DEADLINE_MS).put(`${key}/watched`, { text });
        assert.ok((await events.next()).value.changes.some(({ value }) => value?.includes(text)));
        await events.return();
    },
    checkDispatcher: () => assert.ok(!dispatcher || undici.getGlobalDispatcher() === dispatcher, 'it was replaced'),
};

process.on('message', async (step) => {
    try {
        await STEPS[step]();
        process.send({ step });
    } catch (error) {
        process.send({ step, error: String(error) });
    }
});
process.send({ step: 'start' });
