// The console's syntax of filters.

import assert from 'node:assert/strict';
import { readFile } from 'node:fs/promises';
import { test } from 'node:test';

// Node.js would load the file as CommonJS, because its folder has no package.json.
const file = new URL('../../crates/polyarch-http/console/lib/conditions.js', import.meta.url);
const { conditionsJson } = await import(`data:text/javascript;base64,${await readFile(file, 'base64')}`);

test('a value is JSON if it parses, and otherwise a string', () => {
    for (const [text, path, op, value] of [
        ['/a=ada', '/a', 'eq', 'ada'],
        ['/a/*/b>=1.5', '/a/*/b', 'gte', 1.5],
        ['/a!=null', '/a', 'ne', null],
        ['/a<"7"', '/a', 'lt', '7'],
        ['/a=b=c', '/a', 'eq', 'b=c'],
        ['/a="it\'s \\" o\'clock"', '/a', 'eq', 'it\'s " o\'clock'],
        ["'/first name=Ada L'", '/first name', 'eq', 'Ada L'],
        ['/a=1,"op":"ne"', '/a', 'eq', '1,"op":"ne"'],
        ['/a^=12', '/a', 'prefix', '12'],
        ['/a@=["b c",1]', '/a', 'in', ['b c', 1]],
        ["'/a one-of new,2'", '/a', 'in', ['new', 2]],
        ["'/a starts-with 1 b'", '/a', 'prefix', '1 b'],
    ]) {
        assert.deepEqual(JSON.parse(conditionsJson(text)), [{ path, op, value }], text);
    }
});

test('a filter has any number of conditions, whose numbers stay exact', () => {
    assert.equal(conditionsJson(' '), '[]');
    const expected = [{ path: '/a', op: 'exists' }, { path: '/b', op: 'absent' }];
    assert.deepEqual(JSON.parse(conditionsJson('/a  !/b')), expected);
    assert.deepEqual(JSON.parse(conditionsJson("'/a exists' '/b absent'")), expected);
    assert.match(conditionsJson('/id=9007199254740993'), /:9007199254740993\}/);
});

test('an error names the invalid condition', () => {
    for (const word of ['customer=ada', '>=', '/a=', '/a="open', '/a@=b', '!/a=1']) {
        assert.throws(() => conditionsJson(`/b=1 ${word}`), (error) => error.message.startsWith(`\`${word}\``));
    }
});
