// Runs the commands of docs/data/modelling.md against the example, and compares their output with the page.

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { readFile } from 'node:fs/promises';
import { test } from 'node:test';
import { promisify } from 'node:util';
import { Demo } from './demo.js';

const ROOT = new URL('../../', import.meta.url);
const PRELUDE = 'exec 2>&1; polyarch() { "$POLYARCH_BINARY" "$@"; }';

test('the commands of the page on modelling print what it shows', async (context) => {
    const demo = new Demo();
    context.after(() => demo.stop());
    await demo.start();
    const page = await readFile(new URL('docs/data/modelling.md', ROOT), 'utf8');
    const blocks = [...page.matchAll(/^```console\n(.*?)^```/gms)].map(([, block]) => block);
    const transcript = blocks
        .join('')
        .replace('127.0.0.1:7601', demo.nodeAddress('north'))
        .replace('127.0.0.1:7603', demo.nodeAddress('south'));
    const prompts = transcript.split('\n').filter((line) => line.startsWith('$ '));
    assert.notEqual(prompts.length, 0);

    // The script prints each prompt line, which it receives as an argument, and then runs its command.
    const steps = prompts.map((line) => `printf '\\n%s\\n' "$1"; shift; ${line.slice(2)}`);
    const script = [PRELUDE, ...steps, 'true'].join('\n');
    const options = { cwd: ROOT, env: { ...process.env, POLYARCH_PROFILE: demo.profile } };
    const { stdout } = await promisify(execFile)('bash', ['-c', script, 'bash', ...prompts], options);
    assert.deepEqual(linesOf(stdout), linesOf(transcript));
});

/** GTIDs differ in each run, and `get` ends a value with a newline only on a terminal. */
function linesOf(text) {
    return text.replaceAll(/\d+-[0-9a-f]{8}:\d+/g, 'GTID').split('\n').filter(Boolean);
}
