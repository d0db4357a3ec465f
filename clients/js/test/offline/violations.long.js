// The histories must fail if the store breaks one of its rules. Each case patches a copy of the installed package.

import assert from 'node:assert/strict';
import { cp, mkdtemp, readFile, rm, writeFile } from 'node:fs/promises';
import { createRequire } from 'node:module';
import { dirname, join } from 'node:path';
import { describe, it } from 'node:test';
import { Cluster, IDS } from '../cluster.js';
import { startWithSchema } from './fixture.js';
import { runHistories } from './history.js';

const DIST = dirname(createRequire(import.meta.url).resolve('polyarch'));
const SEEDS_MAX = 60;
/** The file, a part of its text, the replacement, and the nodes if one is not enough. */
const VIOLATIONS = {
    'writes without the condition on its mark': ['outbox', '[{ ...place, ...condition }]', '[]'],
    'repeats a write instead of a fence': [
        'outbox',
        'edits), member, true)',
        '$&.catch(() => node.write({ edits: this.#batch(state, mark, edits).edits }, member, true))',
    ],
    'overwrites sums': ['plan', 'shifted(remote, base, local)', 'local'],
    'uses a new context for contested values': ['plan', 'context: draft.origin.context', 'context: read.context'],
    'takes its own values for those of others': ['plan', '|| this.isUnchanged(path, base, remote)', '|| !remote'],
    'drops the edit of a deleted object': ['plan', "this.#hold(path, base, local, 'deleted');", ''],
    'hides a draft before the copy has it': ['records', 'draft.finished > (copy?.synced ?? 0)', 'false'],
    'forgets a document that leaves': ['download', 'tx.putReads(copy.id, outside)', 'undefined'],
    'saves a form over later changes': ['batch', '{ value: textOf(shown), form, typed }', '{ value: form.value }'],
    'lets a delete replace earlier edits': ['drafts', 'continues(draft, step, schema.declarations)', '!value || $&'],
    'holds a part of a batch': ['outcomes', 'pendingOf([entry])', 'pendingOf([entry.slice(-1)])'],
    'restores a dismissed change': ['outcomes', 'isAlone ? undefined : { document }', 'undefined'],
    'sends no stored session token': ['remote', 'sessionOf(token)', 'sessionOf()', IDS],
};

describe('the histories detect a store that', () => {
    for (const [name, [module, original, replacement, ids = [1]]] of Object.entries(VIOLATIONS)) {
        it(name, async (context) => {
            const cluster = new Cluster(ids);
            context.after(() => cluster.remove());
            await startWithSchema(cluster);
            const copy = await mkdtemp(join(DIST, '../polyarch-patched-'));
            context.after(() => rm(copy, { recursive: true }));
            await cp(DIST, copy, { recursive: true });
            const file = join(copy, `offline/${module}.js`);
            const text = await readFile(file, 'utf8');
            assert.equal(text.split(original).length, 2, `the text to replace must occur once in ${module}.js`);
            await writeFile(file, text.replace(original, replacement));
            const library = { ...(await import(`${copy}/index.js`)), ...(await import(`${copy}/offline/index.js`)) };
            const runAll = async () => {
                for (let seed = 1; seed < SEEDS_MAX; seed++) await runHistories(library, cluster, [seed]);
            };
            await assert.rejects(runAll, ({ message }) => {
                context.diagnostic(message.split('\n')[0]);
                return message.includes('breaks the promise');
            });
        });
    }
});
