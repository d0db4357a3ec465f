// Times and decimals that the three clients exchange. The command line stands for the Rust client.

import assert from 'node:assert/strict';
import { after, before, describe, it } from 'node:test';
import { atLeast, connect } from 'polyarch';
import { Cluster, collect, DEADLINE_MS, run } from './cluster.js';

const PYTHON = `
import sys, polyarch
from dataclasses import make_dataclass
from datetime import UTC, datetime
from decimal import Decimal
Payment = make_dataclass("Payment", [("paid", datetime), ("amount", Decimal)])
payments = polyarch.connect(sys.argv[1]).documents("doc", Payment)
march = datetime(2026, 3, 1, tzinfo=UTC)
payments.put("python", Payment(march.replace(microsecond=250000), Decimal("12.00")))
for field, least in [("paid", march), ("amount", Decimal("9.50"))]:
    print(*(key for key, _ in payments.find({field: polyarch.at_least(least)}, sort=field)))
`;

describe('types of paths', () => {
    const cluster = new Cluster([1]);
    before(() => cluster.start());
    after(() => cluster.remove());

    it('let each client find and sort the times and decimals of the others', async (context) => {
        const db = connect(cluster.urls, { token: cluster.token, timeoutMs: DEADLINE_MS });
        const payments = db.documents('doc');
        const march = new Date('2026-03-01');
        await payments.put('script', { paid: march, amount: 9.5 });
        await cluster.cli('put', 'doc', 'command', '{"paid": "2026-02-28T19:00:01-05:00", "amount": "100"}');
        const warn = context.mock.method(console, 'warn', () => {});
        assert.deepEqual([await payments.sum({}, 'amount'), await payments.sum({}, 'amount')], [9.5, 9.5]);
        assert.deepEqual(warn.mock.calls.map((call) => call.arguments[0].includes('/amount=number')), [true]);

        await db.setType('doc', 'paid', 'time');
        assert.deepEqual(await db.setType('doc', 'amount', 'integer'), { count: 1, keys: ['script'], complete: true });
        await db.setType('doc', 'amount', 'number');
        assert.deepEqual(await db.types('doc'), { '/amount': 'number', '/paid': 'time' });
        await assert.rejects(payments.patch('script', { paid: 'today' }), /`\/paid` has the type time/);
        const order = ['script', 'python', 'command'];
        for (const indexes of [[], ['/paid', '/amount']]) {
            for (const path of indexes) await cluster.cli('index', 'add', 'doc', path);
            const { stdout } = await run(process.env.POLYARCH_PYTHON, ['-c', PYTHON, cluster.urls[0]]);
            assert.equal(stdout, `${order.join(' ')}\n`.repeat(2));
            for (const [sort, least] of [['/paid', march], ['/amount', 9.5]]) {
                const found = await collect(payments.find({ [sort]: atLeast(least) }, { sort }));
                assert.deepEqual(found.map(([key]) => key), order);
                const condition = `${sort}>=${JSON.stringify(least)}`;
                const listed = await cluster.cli('find', 'doc', condition, '--sort', sort, '--keys-only');
                assert.equal(listed, order.join('\n'));
            }
        }
    });
});
