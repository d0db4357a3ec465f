// Seeded histories against three nodes. `POLYARCH_HISTORIES` sets their number, and `POLYARCH_SEED` the first seed.

import { after, before, describe, it } from 'node:test';
import { connect } from 'polyarch';
import { openStore } from 'polyarch/offline';
import { Cluster } from '../cluster.js';
import { startWithSchema } from './fixture.js';
import { runHistories } from './history.js';

const FIRST = Number(process.env.POLYARCH_SEED ?? 1);
const COUNT = Number(process.env.POLYARCH_HISTORIES ?? 2);

describe('the offline store', () => {
    const cluster = new Cluster();
    before(() => startWithSchema(cluster));
    after(() => cluster.remove());

    it('keeps its promises through lost responses, crashes and cuts', async (context) => {
        const counts = {};
        for (let seed = FIRST; seed < FIRST + COUNT; seed += 2) {
            await runHistories({ connect, openStore }, cluster, [seed, seed + 1], counts);
        }
        context.diagnostic(JSON.stringify(counts));
    });
});
