// The client's idempotency keys, compared with the UUIDs of a library.

import assert from 'node:assert/strict';
import { it } from 'node:test';
import * as fc from 'fast-check';
import { v7 as uuid7, version } from 'uuid';
import { importInternal } from './internal.js';

const { idempotencyKey } = await importInternal('idempotency.js');

it('an idempotency key is a new UUID of version 7 with the given time', async () => {
    const property = fc.property(fc.integer({ min: 0, max: 2 ** 48 - 1 }), (msecs) => {
        const key = idempotencyKey(msecs);
        assert.deepEqual([version(key), key.slice(0, 15)], [7, uuid7({ msecs }).slice(0, 15)]);
        assert.notEqual(idempotencyKey(msecs), key);
    });
    await fc.assert(property, { numRuns: 500, seed: 1 });
});
