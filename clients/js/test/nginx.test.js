// Programs in Node.js behind the nginx of the manual, which offers HTTP/2.

import assert from 'node:assert/strict';
import { fork } from 'node:child_process';
import { on } from 'node:events';
import { after, before, describe, it } from 'node:test';
import { Cluster, DEADLINE_MS, eventually, stop } from './cluster.js';
import { startNginx } from './nginx.js';
import { startRelay, startTunnels } from './proxy.js';

/** How each program sets up its connections. nginx-program.js reads these fields. */
const SETUPS = {
    'the default dispatcher': {},
    '`ca`': { ca: true },
    '`ca` and an Agent': { ca: true, undici: 'undici', agent: 'Agent' },
    '`ca` and an Agent of undici 6.29': { ca: true, undici: 'undici-6.29', agent: 'Agent' },
    'an Agent': { undici: 'undici', agent: 'Agent' },
    'a ProxyAgent': { isProxied: true, undici: 'undici', agent: 'ProxyAgent' },
    'an EnvHttpProxyAgent': { isProxied: true, undici: 'undici', agent: 'EnvHttpProxyAgent' },
    'NODE_USE_ENV_PROXY': { isProxied: true, env: { NODE_USE_ENV_PROXY: '1' } },
    'a ProxyAgent of undici 6.29': { isProxied: true, undici: 'undici-6.29', agent: 'ProxyAgent' },
    'the same after a fetch': { isProxied: true, undici: 'undici-6.29', agent: 'ProxyAgent', hasFetched: true },
    'a ProxyAgent of undici 7.16': { isProxied: true, undici: 'undici-7.16', agent: 'ProxyAgent' },
    'a ProxyAgent of undici 7.30': { isProxied: true, undici: 'undici-7.30', agent: 'ProxyAgent' },
    'a replaced fetch': { globalFetch: 'copying' },
    'a replaced fetch that has a proxy': { isProxied: true, undici: 'undici', globalFetch: 'proxying', hasHttp2: true },
    'a replaced fetch that awaits': { globalFetch: 'awaiting', hasHttp2: true },
    'the option `fetch`': { fetch: 'copying' },
};

describe('behind the nginx of the manual', { concurrency: 8 }, () => {
    const cluster = new Cluster([1]);
    let nginx;
    before(async () => {
        await cluster.start();
        nginx = await startNginx(cluster);
    });
    after(() => Promise.all([nginx?.stop(), cluster.remove()]));

    /** Returns the program's line to nginx, and a function that runs one of its steps. */
    async function startProgram(context, setup) {
        const line = { connections: 0, tunnels: 0 };
        const url = (await startRelay(context, nginx.url, line)).replace('http:', 'https:');
        const proxy = await startTunnels(context, url, line);
        const { certificate } = nginx;
        const agentOptions = { uri: proxy, keepAliveTimeout: DEADLINE_MS };
        const env = { https_proxy: proxy, ...(!setup.ca && { NODE_EXTRA_CA_CERTS: certificate }), ...setup.env };
        const words = [JSON.stringify({ ...setup, url, proxy, certificate, agentOptions })];
        const program = fork(new URL('nginx-program.js', import.meta.url), words, { env, execArgv: [] });
        context.after(() => stop(program, 'SIGKILL'));
        const ended = async (step) => {
            for await (const [message] of on(program, 'message', { signal: AbortSignal.timeout(DEADLINE_MS) })) {
                if (message.step === step) return assert.equal(message.error, undefined);
            }
        };
        await ended('start');
        const run = (step) => {
            program.send(step);
            return ended(step);
        };
        return { line, run };
    }

    for (const [name, setup] of Object.entries(SETUPS)) {
        it(`a program with ${name}`, { concurrency: 1 }, async (context) => {
            const { line, run } = await startProgram(context, setup);

            await context.test('writes and watches', () => run('watch'));

            for (const step of ['get', 'view']) {
                await context.test(`tries at most one dead connection for a ${step}`, async () => {
                    await run('fillPool');
                    Object.assign(line, { forgotten: line.connections, tried: new Set() });
                    await run(step);
                    assert.ok(line.tried.size <= 1, `it tried ${line.tried.size}`);
                });
            }

            if (!setup.hasHttp2) {
                await context.test('uploads for longer than the timeout, and reads meanwhile', async () => {
                    await run('get');
                    Object.assign(line, { bytesPerSecond: 90_000, requestBytes: 0 });
                    const started = eventually(() => line.requestBytes > 10_000, true);
                    await Promise.all([run('upload'), started.then(() => run('getAndView'))]);
                });
            }

            await context.test('keeps its dispatcher and its proxy', async () => {
                await run('checkDispatcher');
                await eventually(() => line.tunnels - (setup.isProxied ? line.connections : 0), 0);
            });
        });
    }

    for (const name of ['a ProxyAgent', 'NODE_USE_ENV_PROXY', 'a ProxyAgent of undici 6.29']) {
        it(`\`ca\` does not bypass ${name}`, async (context) => {
            const { line, run } = await startProgram(context, { ...SETUPS[name], ca: true });
            for (const step of ['get', 'view']) await assert.rejects(run(step), /TypeError: `ca` would bypass/);
            assert.equal(line.connections, 0);
        });
    }
});
