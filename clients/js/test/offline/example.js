// examples/jobs with its own nodes, and profiles of Chromium that a test can kill.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { connect } from 'polyarch';
import { launchChromium } from '../chromium.js';
import { BINARY, DEADLINE_MS, eventually, printed, stop } from '../cluster.js';

export const SAVED = 'All changes saved';

export class Example {
    #profiles = new Map();
    #errors = [];

    async start() {
        this.directory ??= await mkdtemp(join(tmpdir(), 'polyarch-jobs-'));
        const words = ['--port', 0, '--dir', this.directory, BINARY];
        this.server = spawn(`${process.env.POLYARCH_REPOSITORY}/examples/jobs/run`, words);
        const [, nodes, url] = await printed(this.server, /The nodes are at (.*)\nOpen (\S+)/);
        this.nodeUrls = nodes.split(' ');
        this.url = url;
    }

    jobsAt(site) {
        return connect(this.nodeUrls[site - 1], { timeoutMs: DEADLINE_MS }).documents('jobs');
    }

    stop() {
        return stop(this.server, 'SIGINT');
    }

    async remove() {
        await Promise.all([...this.#profiles.values()].map((profile) => profile.close()));
        await this.stop();
        await rm(this.directory, { recursive: true, force: true });
        assert.deepEqual(this.#errors, []);
    }

    /** Opens a tab in the user's profile. */
    async visit(user, site = 1) {
        if (!this.#profiles.has(user)) this.#profiles.set(user, await launchChromium({}, join(this.directory, user)));
        const page = await this.#profiles.get(user).newPage();
        page.setDefaultTimeout(DEADLINE_MS);
        page.on('pageerror', (error) => this.#errors.push(error));
        await page.goto(`${this.url}?user=${user}&site=${site}`);
        return page;
    }

    /** Kills the process group of the user's browser. */
    async kill(user) {
        const profile = this.#profiles.get(user);
        const session = await profile.browser().newBrowserCDPSession();
        const { processInfo } = await session.send('SystemInfo.getProcessInfo');
        const closed = profile.waitForEvent('close');
        process.kill(-processInfo.find(({ type }) => type === 'browser').id, 'SIGKILL');
        await closed;
        this.#profiles.delete(user);
    }
}

export function expectStatus(page, text) {
    return eventually(() => page.locator('#status').textContent(), text);
}
