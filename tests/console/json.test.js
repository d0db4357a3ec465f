// The console's JSON layout and comparison.

import assert from 'node:assert/strict';
import { readFile } from 'node:fs/promises';
import { test } from 'node:test';

// Node.js would load the file as CommonJS, because its folder has no package.json.
const source = await readFile(new URL('../../crates/polyarch-http/console/lib/json.js', import.meta.url), 'base64');
const { indented, leaves, parts } = await import(`data:text/javascript;base64,${source}`);

test('indentation matches JSON.stringify', () => {
    for (const value of [{ a: [1, [], {}, { b: null }], '"}': '\\', c: { d: ', : [' } }, [], 'a b', -1e-7]) {
        assert.equal(indented(JSON.stringify(value)), JSON.stringify(value, null, 2));
    }
});

test('leaves have escaped pointers, whole arrays and exact numbers', () => {
    const text = '{"a/~": {"b": [{"c": 1}, []], "d": {}}, "": 9007199254740993}';
    assert.deepEqual([...leaves(text)], [['/a~1~0/b', '[{"c":1},[]]'], ['/a~1~0/d', '{}'], ['/', '9007199254740993']]);
});

test('the parts of an object or array keep their text', () => {
    const text = ' { "a:\\"": {"b": [1, {}]}, "": 9007199254740993 , "c": [ ], "d": "}," }';
    const members = [['a:"', '{"b": [1, {}]}'], ['', '9007199254740993'], ['c', '[ ]'], ['d', '"},"']];
    assert.deepEqual([...parts(text)], members);
    assert.deepEqual([...parts('[{}, [2, 3], null]')], [['0', '{}'], ['1', '[2, 3]'], ['2', 'null']]);
    assert.equal(parts('[]').size, 0);
});

test('invalid and very deep JSON stays plain text', () => {
    for (const text of ['', '{"a":', `${'{"a":'.repeat(5000)}1${'}'.repeat(5000)}`]) {
        assert.equal(indented(text), text);
        assert.equal(leaves(text), null);
    }
});
