// The system's Chromium, which can reach only this machine.

import { existsSync } from 'node:fs';
import { delimiter, join } from 'node:path';
import { chromium } from 'playwright-core';

const CHROMIUM_FLAGS = [
    '--disable-background-networking',
    '--disable-component-update',
    '--disable-gpu',
    '--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1',
    '--no-proxy-server',
];

export function launchChromium(options) {
    const candidates = process.env.PATH.split(delimiter).map((directory) => join(directory, 'chromium'));
    const executablePath = process.env.CHROMIUM || candidates.find(existsSync);
    return chromium.launch({ executablePath, args: CHROMIUM_FLAGS, ...options });
}
