// What programs for the released clients can name, and what they have stored.

import assert from 'node:assert/strict';
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { it } from 'node:test';
import * as polyarch from 'polyarch';
import { publicNames } from './names.js';

const FIXTURES = `${process.env.POLYARCH_REPOSITORY}/tests/released/fixtures`;

it('the package has every public name of the released clients', () => {
    const files = readdirSync(FIXTURES).map((release) => `${FIXTURES}/${release}/javascript-names.txt`);
    const released = files.filter(existsSync).flatMap((file) => readFileSync(file, 'utf8').trim().split('\n'));
    assert.ok(released.includes('member ConnectOptions.timeoutMs'));
    const declared = publicNames(createRequire(import.meta.url).resolve('polyarch').replace(/\.js$/, '.d.ts'));
    assert.deepEqual(released.filter((name) => !declared.includes(name)), []);
    const values = released.filter((name) => name.startsWith('value ')).map((name) => name.slice('value '.length));
    assert.deepEqual(values.filter((name) => polyarch[name] === undefined), []);
});

it('the document and the view that a released client stored are restored', async () => {
    const stored = JSON.parse(readFileSync(`${FIXTURES}/0.6.0/javascript-stored.json`, 'utf8'));
    // Neither call sends a request.
    const shop = polyarch.connect('http://127.0.0.1:1').documents('shop');
    const tea = { name: 'Tea', stock: 10, tags: ['green'] };
    assert.deepEqual(shop.restore(stored.document).value, { ...tea, stock: 9 });
    const views = shop.live({ where: { name: 'Tea' }, stored: stored.view });
    const first = await views.next();
    await views.return();
    assert.deepEqual(first.value.get('tea').value, tea);
});
