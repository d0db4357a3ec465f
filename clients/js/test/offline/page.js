// Empty pages of one origin in Chromium, which have the client and React as globals.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { mkdtemp, rm } from 'node:fs/promises';
import { createServer } from 'node:http';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { build } from 'esbuild';
import { launchChromium } from '../chromium.js';
import { jwtOf } from './fixture.js';

const CURRENT = `
export { connect } from 'polyarch';
export { openStore } from 'polyarch/offline';
export * as hooks from 'polyarch/react';
export * as React from 'react';
export { createRoot } from 'react-dom/client';
export { renderToString } from 'react-dom/server';`;

/** Returns a function that opens a tab with the global `store`. `contents` are the exports of another library. */
export async function startBrowser(context, tokenSeconds) {
    const server = createServer((request, response) => {
        response.end(request.url === '/token' ? jwtOf('ada', tokenSeconds) : '<!doctype html><main></main>');
    });
    await once(server.listen(0, '127.0.0.1'), 'listening');
    const directory = await mkdtemp(join(tmpdir(), 'polyarch-page-'));
    const profile = await launchChromium({}, directory);
    const errors = [];
    context.after(async () => {
        await profile.close();
        server.close();
        await rm(directory, { recursive: true, force: true });
        assert.deepEqual(errors, []);
    });
    return async (nodeUrl, contents = CURRENT) => {
        const nodePaths = ['node_modules', `${process.env.POLYARCH_REPOSITORY}/examples/jobs/node_modules`];
        const stdin = { contents, resolveDir: '.' };
        const { outputFiles } = await build({ stdin, nodePaths, bundle: true, write: false, globalName: 'library' });
        const page = await profile.newPage();
        page.on('pageerror', (error) => errors.push(error));
        await page.goto(`http://127.0.0.1:${server.address().port}/`);
        await page.addScriptTag({ content: outputFiles[0].text });
        await page.evaluate(async (url) => {
            const { connect, openStore } = Object.assign(globalThis, globalThis.library);
            const token = async () => (await fetch('/token')).text();
            globalThis.store = await openStore(connect(url, { token }), { user: 'ada' });
        }, nodeUrl);
        return page;
    };
}
