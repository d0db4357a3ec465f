// The comparison of an edited document with its versions.

import assert from 'node:assert/strict';
import { it } from 'node:test';
import { changedFields, fieldEdits, overlap } from '../../crates/polyarch-http/console/lib/changes.js';

it('edits only the fields that differ, and none twice', () => {
    const before = '{"a": {"b": 1, "c": 2}, "d": 3, "e": [1, 2], "f": 9007199254740993}';
    assert.deepEqual(fieldEdits(before, '{"a": {}, "e": [1,2], "f": 9007199254740992}'),
        [{ path: '/a', value: '{}' }, { path: '/f', value: '9007199254740992' }, { path: '/d' }]);
    assert.deepEqual(fieldEdits('{"a": 1}', '{"a": {"b": 1}}'), [{ path: '/a/b', value: '1' }]);
    for (const other of ['[1]', '{}', '{"a":']) assert.equal(fieldEdits(before, other), null);
});

it('finds a new conflict behind an unchanged value, and the deletion of a document', () => {
    const read = (...values) => ({
        siblings: [{ value: '{"a":1,"b":2}' }],
        fields: [{ path: '/a', siblings: values.map((value) => ({ value })) }],
    });
    assert.deepEqual(changedFields(read('1'), read('1'), true), []);
    assert.deepEqual(changedFields(read('1'), read('0', '1'), true), ['/a']);
    assert.ok(changedFields(read('1'), { siblings: [] }, true).includes(''));
});

it('relates a path to those above and below it', () => {
    assert.deepEqual(['', '/a', '/a/b', '/ab'].map((path) => overlap('/a', path)), [true, true, true, false]);
});
