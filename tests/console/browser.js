// Headless Chromium, and pages that record what the console must never do.

import { existsSync } from 'node:fs';
import { delimiter, join } from 'node:path';
import { chromium } from 'playwright-core';
import { DEADLINE_MS, PASSWORD } from './cluster.js';

/** The headless shell needs half the CPU time, because it builds no browser window. */
const PROGRAMS = ['chromium-headless-shell', 'chromium'];
const FLAGS = [
    '--disable-background-networking',
    '--disable-component-update',
    '--disable-gpu',
    '--disable-quic',
    '--disable-sync',
    '--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1',
    '--no-first-run',
    '--no-proxy-server',
];

export function launch() {
    const directories = process.env.PATH.split(delimiter);
    const candidates = PROGRAMS.flatMap((program) => directories.map((directory) => join(directory, program)));
    const executablePath = process.env.CHROMIUM || candidates.find(existsSync);
    if (!executablePath) throw new Error('chromium is not on PATH; install it, or set CHROMIUM to its path');
    return chromium.launch({ executablePath, args: FLAGS });
}

/** Opens `url`, and appends script errors, alerts, policy violations and requests to other origins to `problems`. */
export async function openPage(context, url, problems) {
    const page = await context.newPage();
    page.setDefaultTimeout(DEADLINE_MS);
    page.on('pageerror', (error) => problems.push(error.stack));
    page.on('dialog', (dialog) => {
        problems.push(`alert: ${dialog.message()}`);
        return dialog.dismiss();
    });
    page.on('request', (request) => {
        if (new URL(request.url()).origin !== new URL(url).origin) problems.push(`request: ${request.url()}`);
    });
    await page.exposeFunction('reportViolation', (directive) => problems.push(`violation: ${directive}`));
    await page.addInitScript(() => {
        addEventListener('securitypolicyviolation', (event) => window.reportViolation(event.violatedDirective));
    });
    await page.goto(url);
    return page;
}

export const button = (scope, name) => scope.getByRole('button', { name, exact: true });
export const link = (scope, name) => scope.getByRole('link', { name, exact: true });
export const field = (scope, name) => scope.getByRole('textbox', { name, exact: true });
export const region = (scope, name) => scope.getByRole('region', { name, exact: true });

export async function logIn(page, name) {
    await button(page, 'Log in').waitFor();
    if (await page.getByRole('banner').isVisible()) await button(page, 'Log in').click();
    await page.getByLabel('User name').fill(name);
    await page.getByLabel('Password').fill(PASSWORD);
    await button(page, 'Log in').click();
    await button(page, 'Log out').waitFor();
}
