// `polyarch/testing`. tests/deployment/server_packages.py runs the example of its page.

import assert from 'node:assert/strict';
import { mkdtemp, readdir, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { after, it } from 'node:test';
import { TestCluster } from 'polyarch/testing';
import { DEADLINE_MS, eventually, run } from './cluster.js';

const directory = await mkdtemp(`${tmpdir()}/with space-`);
process.env.TMPDIR = directory;
after(() => rm(directory, { recursive: true }));

async function leftovers() {
    const processes = (await run('ps', ['-Awwo', 'args'])).stdout.split('\n');
    return [...(await readdir(directory)), ...processes.filter((line) => line.includes(directory))];
}

/** Starts a cluster in another process, which then runs `ending`. */
function runTest(ending, env) {
    const program = `import { TestCluster } from 'polyarch/testing'; await TestCluster.start(1); ${ending}`;
    const options = { env: { ...process.env, ...env }, timeout: DEADLINE_MS };
    return run(process.execPath, ['--input-type=module', '--eval', program], options);
}

it('a healed node exchanges writes only with nodes that are not cut off', async () => {
    const cluster = await TestCluster.start(2);
    const sites = [1, 2].map((id) => cluster.client(id, { timeoutMs: DEADLINE_MS }).counters('counter'));
    const counts = () => Promise.all(sites.map((site) => site.get('home')));
    await Promise.all([cluster.cut(1), cluster.cut(2)]);
    await Promise.all(sites.map((site, index) => site.add('home', 10 ** index)));
    await cluster.heal(1);
    assert.deepEqual(await counts(), [1n, 10n]);
    await cluster.heal(2);
    assert.deepEqual(await counts(), [11n, 11n]);
    await assert.rejects(cluster.heal(0), /server ids 1 to 2, and not 0/);
    await Promise.all([cluster.stop(), cluster.stop()]);
    assert.deepEqual(await leftovers(), []);
    await assert.rejects(cluster.sync(), /has stopped/);
});

it('two concurrent test clusters get different ports', async () => {
    const clusters = await Promise.all([TestCluster.start(1), TestCluster.start(1)]);
    assert.notDeepEqual(clusters[0].urls, clusters[1].urls);
    await Promise.all(clusters.map((cluster) => cluster.stop()));
    assert.deepEqual(await leftovers(), []);
});

it('a test cluster reports an invalid schema, a wrong option and a missing server', async () => {
    await assert.rejects(TestCluster.start(1, { schema: new URL(import.meta.url) }), /did not start.*testing\.test/s);
    await assert.rejects(TestCluster.start(1, { shema: 'a.toml' }), /unknown options: shema/);
    await assert.rejects(runTest('', { POLYARCH_BINARY: '/missing' }), /`\/missing` is missing.*install the packages/);
    assert.deepEqual(await leftovers(), []);
});

it('a test that is killed or omits `stop` leaves nothing', async () => {
    const killed = assert.rejects(runTest('process.kill(process.pid, "SIGKILL")'), { signal: 'SIGKILL' });
    await Promise.all([killed, runTest('')]);
    await eventually(leftovers, []);
});
