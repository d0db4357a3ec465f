// Options that a call does not have. No test here needs a node.

import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { connect } from 'polyarch';

/** A client whose requests are all rejected with status 400. */
function open(options) {
    const fetch = async () => new Response('', { status: 400 });
    return connect('http://127.0.0.1:1', { fetch, ...options });
}

describe('an option that a call does not have', () => {
    const db = open();
    const docs = db.documents('doc');
    const change = () => ({});

    it('is an error if ignoring it would change the result', async () => {
        const all = { writeConcern: 'all' };
        const writes = [
            () => docs.put('k', {}, all),
            () => docs.putMany([['k', {}]], all),
            () => docs.patch('k', {}, all),
            () => docs.edit('k', change, all),
            () => docs.update('k', change, all),
            () => docs.add('k', '/n', 1, all),
            () => docs.set('k', '/n', 1, all),
            () => docs.delete('k', all),
            () => docs.expire('k', 1, all),
            () => db.siblings('mv').update('k', change, all),
            () => db.counters('counter').add('k', 1, all),
            () => db.batch(all),
            () => db.batch().commit(all),
            () => db.transaction(change, all),
        ];
        const cases = [
            ...writes.map((write) => [write, /`writeConcern`.*withOptions/]),
            [() => docs.put('k', {}, { merge: true }), /`merge`.*`patch`/],
            [() => db.values('lww').delete('k', { context: 'AA==' }), /`context`.*`siblings`/],
            [() => db.siblings('mv').putMany([], { context: 'AA==' }), /`context`/],
            [() => docs.patch('k', {}, { upsert: false }), /`upsert`/],
            [() => docs.add('k', '/n', 1, { ttl: 5 }), /`ttl`/],
            [() => db.transaction((transaction) => transaction.put(docs, 'k', {}, { ttl: 5 })), /`ttl`/],
            [() => docs.find({}, { offset: 20 }).next(), /`skip`.*`after`/],
            [() => docs.findPage({}, { orderBy: 'n' }), /`orderBy`/],
            [() => docs.scan({ sort: 'n' }).next(), /`sort`/],
            [() => docs.live({ orderBy: 'n' }), /`sort`/],
            [() => docs.live({ skip: 5 }), /`skip`/],
            [() => docs.totals({}, { groupBy: 'n' }), /`groupBy`/],
            [() => docs.sum({}, 'n', { limit: 5 }), /`limit`/],
        ];
        for (const [call, message] of cases) {
            await assert.rejects(async () => call(), { name: 'TypeError', message }, String(call));
        }
    });

    it('is accepted if it asks for what the call does anyway', async (context) => {
        context.mock.method(console, 'warn', () => {});
        const defaults = { merge: false, upsert: true, writeConcern: undefined, w: 1 };
        await assert.rejects(docs.put('k', {}, defaults), { status: 400 });
        const query = { where: { n: 1 }, skip: 0, order: 'asc' };
        await assert.rejects(docs.count(query.where, query), { status: 400 });
        await assert.rejects(docs.findPage(query.where, query), { status: 400 });
        await assert.rejects(docs.count({}, { sort: 'n', limit: 20 }), { status: 400 });
        await assert.rejects(['k'].map(docs.delete, docs)[0], { status: 400 });
    });

    it('causes one warning otherwise', async (context) => {
        const warn = context.mock.method(console, 'warn', () => {});
        for (const key of ['a', 'b']) await assert.rejects(docs.put(key, {}, { ttl: 5, label: 1 }), { status: 400 });
        open({ timeout: 5, timeoutMs: 5 });
        const names = warn.mock.calls.map((call) => call.arguments[0].match(/"(\w+)"/)[1]);
        assert.deepEqual(names, ['label', 'timeout']);
    });
});
