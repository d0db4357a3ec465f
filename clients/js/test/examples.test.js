// The manual, the example page and the exchange with the Python client, against `polyarch dev`.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { mkdir, readFile, symlink, writeFile } from 'node:fs/promises';
import { delimiter, join } from 'node:path';
import { after, before, describe, it } from 'node:test';
import { build } from 'esbuild';
import { connect, json } from 'polyarch';
import { launchChromium } from './chromium.js';
import { BINARY, Cluster, collect, DEADLINE_MS, eventually, printed, run, stop } from './cluster.js';
import { sendProblem, startProxy } from './proxy.js';

const INCREMENT = `
    import { connect } from 'polyarch';
    globalThis.increment = async (urls) => {
        const counters = connect(urls, { timeoutMs: ${DEADLINE_MS} }).counters('counter');
        await counters.add('clicks', 1);
        return String(await counters.get('clicks'));
    };
    globalThis.sell = async (urls, method) => {
        const shop = connect(urls, { timeoutMs: ${DEADLINE_MS} }).documents('sales');
        await (method === 'add' ? shop.add('tea', '/stock', -1) : shop.edit('tea', (tea) => tea.stock--));
        return (await shop.get('tea')).value.stock;
    };`;

describe('the examples', () => {
    const cluster = new Cluster(2);
    before(() => cluster.start());
    after(() => cluster.remove());

    it('of the manual print what it says', async () => {
        const manual = await readFile(`${process.env.POLYARCH_REPOSITORY}/docs/clients/javascript.md`, 'utf8');
        const source = [...manual.matchAll(/^```js\n([^]*?)^```/gm)].map((match) => match[1]).join('\n');
        const expected = [...source.matchAll(/\/\/ Prints: (.*)/g)].map((match) => match[1]);
        const program = source.replace(/http:\/\/127\.0\.0\.1:(\d+)/g, (_, port) => cluster.urls[port - 7405]);
        const options = `connect(NODES, { timeoutMs: ${DEADLINE_MS}, $1})`;
        await writeFile('manual.js', program.replace(/connect\(NODES(?:, \{(.*)\})?\)/g, options));
        const env = { ...process.env, POLYARCH_TOKEN: cluster.token, FORCE_COLOR: '0' };
        const { stdout } = await run(process.execPath, ['manual.js'], { env });
        assert.deepEqual(stdout.trimEnd().split('\n'), expected);
    });

    it('exchange large integers, null, keys with a slash and bytes with Python', async () => {
        const db = connect(cluster.urls, { timeoutMs: DEADLINE_MS });
        const document = { big: 2n ** 53n + 1n, list: [2n ** 64n - 1n, -(2n ** 63n), 1e18, 0.1], 'a/~': { no: null } };
        const binary = Uint8Array.from({ length: 256 }, (_, byte) => byte);
        const binaryKey = (name) => Uint8Array.of(...Buffer.from(`${name}/`), 0xff);
        await db.documents('doc').update('js/a/../é', () => document);
        await db.values('lww').put(binaryKey('js'), binary);
        await db.siblings('mv', json()).put('js/null', null);
        await db.sets('set').add('js/tags', 'a/b', '🙂');
        await db.counters('counter').add('js/count', 2n ** 62n + 1n);

        const python = await run(process.env.POLYARCH_PYTHON, ['test/round_trip.py', cluster.urls[1], db.sessionToken]);
        const again = connect(cluster.urls, { timeoutMs: DEADLINE_MS, session: python.stdout.trim() });
        assert.deepEqual((await again.documents('doc').get('py/a/../é')).value, document);
        assert.deepEqual((await again.documents('doc').get('js/a/../é')).value, { ...document, big: 2n ** 53n + 3n });
        assert.deepEqual(await collect(again.values('lww').scan({ prefix: 'py/' })), [[binaryKey('py'), binary]]);
        assert.deepEqual(await again.siblings('mv', json()).get('py/null'), [null]);
        assert.deepEqual(await again.sets('set').get('py/tags'), new Set(['a/b', '🙂']));
        assert.equal(await again.counters('counter').get('py/count'), 2n ** 62n + 1n);
    });

    it('include a page whose list merges after a cut, and whose conflict a click resolves', async (context) => {
        const server = await startExample();
        context.after(() => stop(server, 'SIGTERM'));
        const [url] = await printed(server, /http:\S+/);
        const browser = await launchChromium();
        context.after(() => browser.close());
        const page = await browser.newPage();
        page.setDefaultTimeout(DEADLINE_MS);
        const problems = [];
        page.on('pageerror', (error) => problems.push(error.stack));
        await page.goto(url);

        const [paris, rome] = ['Paris', 'Rome'].map((name) => page.getByRole('region', { name }));
        const button = (scope, name) => scope.getByRole('button', { name });
        const items = (site) => site.getByRole('textbox', { name: 'Item', exact: true });
        const texts = (site) => items(site).evaluateAll((inputs) => inputs.map((input) => input.value));
        const expectTexts = async (sites, expected) => {
            for (const site of sites) await eventually(() => texts(site), expected);
        };
        const type = async (input, text) => {
            await input.fill(text);
            await input.press('Enter');
        };
        await type(paris.getByLabel('New item'), 'Milk');
        await expectTexts([paris, rome], ['Milk']);
        await type(rome.getByLabel('New item'), '<b>Bread</b>');
        await expectTexts([paris, rome], ['Milk', '<b>Bread</b>']);

        await button(page, 'Cut the link').click();
        await button(page, 'Heal the link').waitFor();
        await cluster.expectLinks(3, 0);
        await type(items(paris).nth(0), 'Oat milk');
        await type(items(rome).nth(0), 'Goat milk');
        await paris.getByRole('checkbox').nth(1).click();
        await type(items(rome).nth(1), 'Focaccia');
        await type(rome.getByLabel('New item'), 'Basil');
        await expectTexts([rome], ['Goat milk', 'Focaccia', 'Basil']);
        await expectTexts([paris], ['Oat milk', '<b>Bread</b>']);

        await button(page, 'Heal the link').click();
        for (const site of [paris, rome]) await button(site, 'Goat milk Rome').waitFor();
        await eventually(() => rome.getByRole('checkbox').nth(1).isChecked(), true);
        await button(rome, 'Oat milk Paris').click();
        await eventually(() => page.getByRole('group', { name: 'Conflict' }).count(), 0);
        await expectTexts([paris, rome], ['Oat milk', 'Focaccia', 'Basil']);
        await button(paris, 'Remove').nth(2).click();
        await expectTexts([paris, rome], ['Oat milk', 'Focaccia']);

        // The browser repeats this write by itself, so the client sees only the 503 of the second copy.
        const firstAttempts = [];
        const lossy = await startProxy(context, cluster.urls[0], (request, response) => {
            if (request.method !== 'POST' || request.url !== '/v1/batch') return false;
            const count = firstAttempts.push(request.headers['polyarch-first-attempt']);
            response.setHeader('Access-Control-Allow-Origin', '*');
            return count === 1 ? response.destroy() : count === 2 && sendProblem(response, 503, 'stopping');
        });
        const bundle = await build({ stdin: { contents: INCREMENT, resolveDir: '.' }, bundle: true, write: false });
        await page.addScriptTag({ content: bundle.outputFiles[0].text });
        assert.equal(await page.evaluate((urls) => globalThis.increment(urls), [lossy]), '1');
        assert.deepEqual(firstAttempts.slice(2), [undefined]);
        const admin = connect(cluster.urls, { token: cluster.token, timeoutMs: DEADLINE_MS });
        await admin.createKeyspace('sales', 'doc');
        await admin.addRule('sales', '/stock', '@sum');
        await admin.withOptions({ writeConcern: 'all' }).documents('sales').put('tea', { stock: 10 });
        for (const [method, stock] of [['add', 9], ['edit', 8]]) {
            firstAttempts.length = 0;
            assert.equal(await page.evaluate((words) => globalThis.sell(...words), [[lossy], method]), stock);
            assert.deepEqual(firstAttempts.slice(2), [undefined]);
        }
        assert.deepEqual([...problems, ...(await page.getByRole('alert').allTextContents())], []);

        await stop(server, 'SIGINT');
        assert.equal(server.exitCode, 0);
    });

    async function startExample() {
        const programs = join(cluster.directory, 'bin');
        await mkdir(programs);
        await symlink(BINARY, join(programs, 'polyarch'));
        const PATH = programs + delimiter + process.env.PATH;
        const env = { ...process.env, PATH, POLYARCH_PROFILE: cluster.profile };
        const options = ['--port', '0', '--paris', cluster.urls[0], '--rome', cluster.urls[2]];
        return spawn(process.execPath, ['example/serve.js', ...options], { env });
    }
});
