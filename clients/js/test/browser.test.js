// The client in Chromium, with its back/forward cache, on a page of another origin than the node.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { after, before, describe, it } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { build } from 'esbuild';
import { connect } from 'polyarch';
import { launchChromium } from './chromium.js';
import { Cluster, DEADLINE_MS, eventually } from './cluster.js';
import { startNginx } from './nginx.js';
import { sendProblem, startProxy, startRelay } from './proxy.js';

describe('a page', () => {
    const cluster = new Cluster([1]);
    const scripts = new Map();
    /** What the pages have passed to `report`. Playwright cannot look into a page that returns from the cache. */
    let reports;
    let server;
    let browser;
    let docs;

    before(async () => {
        const stdin = { contents: "export * from 'polyarch';", resolveDir: '.' };
        const [bundle] = (await build({ stdin, bundle: true, write: false, format: 'esm' })).outputFiles;
        server = createServer((request, response) => {
            const { pathname, searchParams } = new URL(request.url, 'http://127.0.0.1');
            if (pathname === '/report') reports.push(searchParams.get('text'));
            const isBundle = pathname === '/polyarch.js';
            response.setHeader('Content-Type', isBundle ? 'text/javascript' : 'text/html');
            response.end(isBundle ? bundle.text : scripts.get(pathname));
        });
        await once(server.listen(0, '127.0.0.1'), 'listening');
        await cluster.start();
        docs = connect(cluster.urls, { timeoutMs: DEADLINE_MS }).documents('doc');
        browser = await launchChromium({ ignoreDefaultArgs: ['--disable-back-forward-cache'] });
    });
    after(async () => {
        await browser?.close();
        server.close();
        server.closeAllConnections();
        await cluster.remove();
    });

    /** Opens a tab whose script has `connect`, `report`, and `docs` at the node with this URL. */
    async function visit(context, url, script) {
        const path = `/page-${scripts.size}`;
        scripts.set(path, `<!doctype html><input><script type="module">
            import { connect } from '/polyarch.js';
            let reported;
            const report = (text) => (reported = Promise.resolve(reported).then(() => fetch('/report?text=' + text)));
            const docs = connect('${url}', { timeoutMs: ${DEADLINE_MS} }).documents('doc');
            addEventListener('error', (event) => report(event.message));
            ${script}</script>`);
        reports = [];
        const page = await browser.newPage({ ignoreHTTPSErrors: true });
        context.after(() => page.close());
        await page.goto(`http://127.0.0.1:${server.address().port}${path}`, { waitUntil: 'commit' });
        return page;
    }

    it('completes more slow uploads than it has connections, beyond the timeout', async (context) => {
        const line = { bytesPerSecond: 50_000 };
        const url = await startRelay(context, cluster.urls[0], line);
        await visit(context, url, `
            const photos = connect('${url}', { timeoutMs: 3000 }).documents('doc');
            const put = (_, number) => photos.put('photo/' + number, { text: 'x'.repeat(400000) });
            const uploads = Array.from({ length: 7 }, put);
            await Promise.race(uploads).then(() => report('first'));
            await Promise.all(uploads).then(() => report('all'));`);
        await eventually(() => reports[0], 'first');
        line.bytesPerSecond = undefined;
        await eventually(() => reports, ['first', 'all']);
    });

    it('loads twenty times with a view in one tab, and is live again after the cache', async (context) => {
        await visit(context, cluster.urls[0], `
            const number = Number(location.search.slice(1) || 1);
            const loaded = new Promise((resolve) => addEventListener('load', () => setTimeout(resolve)));
            addEventListener('pageshow', (event) => event.persisted && report('restored ' + number));
            for await (const view of docs.live({ prefix: 'cached' })) {
                if (view.size > 0) await report('changed ' + number);
                if (view.size > 0 || globalThis.hasLeft) continue;
                globalThis.hasLeft = true;
                await Promise.all([report('live ' + number), loaded]);
                if (number < 20) location.search = number + 1;
                else history.back();
            }`);
        const loads = Array.from({ length: 20 }, (_, index) => `live ${index + 1}`);
        await eventually(() => reports, [...loads, 'restored 19']);
        await docs.put('cached', {});
        await eventually(() => reports.at(-1), 'changed 19');
    });

    it('ends with the typed title if it saves each keystroke, and sends no preflight for each', async (context) => {
        const preflights = [];
        const url = await startProxy(context, cluster.urls[0], async (request) => {
            if (request.method === 'OPTIONS') preflights.push(request.url);
            await sleep(100);
        });
        const page = await visit(context, url, `
            document.querySelector('input').oninput = ({ target: { value } }) => {
                docs.edit('typed', (draft) => (draft.title = value)).then(() => report(value), report);
            };
            report('ready');`);
        await eventually(() => reports, ['ready']);
        await page.locator('input').pressSequentially('new tyres', { delay: 80 });
        await eventually(() => reports.length, 10);
        const { value, conflicts } = await docs.get('typed');
        assert.deepEqual([value, conflicts, reports.at(-1)], [{ title: 'new tyres' }, {}, 'new tyres']);
        assert.deepEqual(preflights, [...new Set(preflights)]);
    });

    it('goes live after it opened offline, and shows its stored copy until then', async (context) => {
        await docs.put('offline/1', {});
        const page = await visit(context, cluster.urls[0], `
            for await (const view of docs.live({ prefix: 'offline/' })) {
                localStorage.view = JSON.stringify(view);
                break;
            }
            globalThis.seen = [];
            globalThis.failures = 0;
            globalThis.start = async () => {
                const options = { prefix: 'offline/', stored: localStorage.view, onRetry: () => failures++ };
                const impatient = connect('${cluster.urls[0]}', { timeoutMs: 1 }).documents('doc');
                for await (const view of impatient.live(options)) seen.push([view.size, view.isSynced]);
            };
            report('ready');`);
        await eventually(() => reports, ['ready']);
        await docs.put('offline/2', {});
        await page.context().setOffline(true);
        await page.evaluate('void start()');
        await eventually(() => page.evaluate('failures >= 3 && seen'), [[1, false]]);
        await page.context().setOffline(false);
        await eventually(() => page.evaluate('seen.at(-1)'), [2, true]);
    });

    it('gives up its connection while it is hidden with pauseWhenHidden', async (context) => {
        let streams = 0;
        const url = await startProxy(context, cluster.urls[0], (request, response) => {
            if (request.method !== 'GET') return;
            streams++;
            response.on('close', () => streams--);
        });
        const page = await visit(context, url, `
            // Playwright keeps every page visible.
            globalThis.setVisibility = (value) => {
                Object.defineProperty(document, 'visibilityState', { value, configurable: true });
                document.dispatchEvent(new Event('visibilitychange'));
            };
            for await (const view of docs.live({ prefix: 'hidden', pauseWhenHidden: true })) report(view.size);`);
        await eventually(() => [reports, streams], [['0'], 1]);
        await page.evaluate('setVisibility("hidden")');
        await eventually(() => streams, 0);
        await docs.put('hidden', {});
        await page.evaluate('setVisibility("visible")');
        await eventually(() => [reports.at(-1), streams], ['1', 1]);
    });

    it('writes the key of an edit from within its function', async (context) => {
        await visit(context, cluster.urls[0], `
            const outer = docs.edit('nested', async (draft) => {
                await docs.patch('nested', { inner: 1 });
                draft.outer = 1;
            });
            await Promise.all([outer, docs.edit('nested', (draft) => report(draft.inner + draft.outer))]);`);
        await eventually(() => reports, ['2']);
    });

    it('counts a write once if the browser repeats it, and the second copy fails', async (context) => {
        const admin = connect(cluster.urls, { token: cluster.token, timeoutMs: DEADLINE_MS });
        await admin.createKeyspace('sales', 'doc');
        await admin.addRule('sales', '/stock', '@sum');
        await admin.documents('sales').put('tea', { stock: 10 });
        const firstAttempts = [];
        const url = await startProxy(context, cluster.urls[0], (request, response) => {
            if (request.method !== 'POST' || request.url !== '/v1/batch') return false;
            const count = firstAttempts.push(request.headers['polyarch-first-attempt']);
            response.setHeader('Access-Control-Allow-Origin', '*');
            return count === 1 ? response.destroy() : count === 2 && sendProblem(response, 503, 'stopping');
        });
        const stock = "(await db.documents('sales').get('tea')).value.stock";
        for (const [write, read, expected] of [
            ["counters('counter').add('clicks', 1)", "await db.counters('counter').get('clicks')", '1'],
            ["documents('sales').add('tea', '/stock', -1)", stock, '9'],
            ["documents('sales').edit('tea', (tea) => tea.stock--)", stock, '8'],
        ]) {
            firstAttempts.length = 0;
            await visit(context, url, `
                const db = connect('${url}', { timeoutMs: ${DEADLINE_MS} });
                await db.${write};
                report(${read});`);
            await eventually(() => reports, [expected]);
            assert.deepEqual(firstAttempts.slice(2), [undefined]);
        }
    });

    it('has more than six views behind the nginx of the manual', async (context) => {
        const nginx = await startNginx(cluster);
        context.after(nginx.stop);
        await visit(context, nginx.url, `
            await Promise.all(Array.from({ length: 8 }, () => docs.live({ prefix: 'proxied' }).next()));
            await docs.put('proxied', {});
            report('written');`);
        await eventually(() => reports, ['written']);
    });
});
