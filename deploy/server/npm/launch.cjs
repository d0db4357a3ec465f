'use strict';
// Runs the binary as a child process, for package managers that start every command with Node.js.

// Yarn 2 does not resolve the prefix `node:`.
const { spawn } = require('child_process');
const { signals } = require('os').constants;
const { binaryPath } = require('./index.cjs');

/** @param {unknown} error */
function fail(error) {
    console.error('error:', error instanceof Error ? error.message : error);
    process.exit(127);
}

try {
    const child = spawn(binaryPath(), process.argv.slice(2), { argv0: 'polyarch', stdio: 'inherit' });
    // The terminal also sends Ctrl-C to the child, and a second one would abort its graceful stop.
    process.on('SIGINT', () => {});
    process.on('SIGTERM', (signal) => child.kill(signal));
    process.on('SIGHUP', (signal) => child.kill(signal));
    child.on('error', fail);
    child.on('exit', (status, signal) => process.exit(signal ? 128 + signals[signal] : status));
} catch (error) {
    fail(error);
}
