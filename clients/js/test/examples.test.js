// The exchange with the Python client and the resolution of a conflict, against `polyarch dev`.

import assert from 'node:assert/strict';
import { after, before, describe, it } from 'node:test';
import { connect, json } from 'polyarch';
import { Cluster, collect, DEADLINE_MS, run } from './cluster.js';

describe('the examples', () => {
    const cluster = new Cluster();
    before(() => cluster.start());
    after(() => cluster.remove());

    it('exchange large integers, null, keys with a slash and bytes with Python', async () => {
        const db = connect(cluster.urls, { timeoutMs: DEADLINE_MS });
        const document = { big: 2n ** 53n + 1n, list: [2n ** 64n - 1n, -(2n ** 63n), 1e18, 0.1], 'a/~': { no: null } };
        const binary = Uint8Array.from({ length: 256 }, (_, byte) => byte);
        const binaryKey = (name) => Uint8Array.of(...Buffer.from(`${name}/`), 0xff);
        await db.documents('doc').update('js/a/../é', () => document);
        await db.values('lww').put(binaryKey('js'), binary);
        await db.siblings('mv', json()).put('js/null', null);
        await db.sets('set').add('js/tags', 'a/b', '🙂');
        await db.counters('counter').add('js/count', 2n ** 62n + 1n);

        const python = await run(process.env.POLYARCH_PYTHON, ['test/round_trip.py', cluster.urls[1], db.sessionToken]);
        const again = connect(cluster.urls, { timeoutMs: DEADLINE_MS, session: python.stdout.trim() });
        assert.deepEqual((await again.documents('doc').get('py/a/../é')).value, document);
        assert.deepEqual((await again.documents('doc').get('js/a/../é')).value, { ...document, big: 2n ** 53n + 3n });
        assert.deepEqual(await collect(again.values('lww').scan({ prefix: 'py/' })), [[binaryKey('py'), binary]]);
        assert.deepEqual(await again.siblings('mv', json()).get('py/null'), [null]);
        assert.deepEqual(await again.sets('set').get('py/tags'), new Set(['a/b', '🙂']));
        assert.equal(await again.counters('counter').get('py/count'), 2n ** 62n + 1n);
    });

    it('of a conflict resolve it from a live view, with the site of each value', async (context) => {
        const open = (id) => connect(cluster.urls[id - 1], { timeoutMs: DEADLINE_MS });
        const [paris, rome] = [1, 3].map((id) => open(id).documents('doc'));
        await open(1).withOptions({ writeConcern: 'all' }).documents('doc').put('list/1', { text: 'Milk' });
        const views = rome.live({ prefix: 'list/' });
        context.after(() => views.return());
        const next = async (isWanted) => {
            for (;;) {
                const item = (await views.next()).value.get('list/1');
                if (isWanted(item)) return item;
            }
        };
        const shown = await next(() => true);
        await cluster.setLinks(3, 'cut');
        await paris.patch('list/1', { text: 'Oat milk', done: true });
        await rome.save(shown, { text: 'Goat milk' });
        await cluster.setLinks(3, 'heal');

        const merged = await next((item) => '/text' in item.conflicts);
        const fromParis = (candidates) => candidates.find((one) => one.serverId === 1);
        await rome.resolve(merged, { '/text': fromParis });
        assert.deepEqual((await next((item) => !('/text' in item.conflicts))).value, { text: 'Oat milk', done: true });
    });
});
