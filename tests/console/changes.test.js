// The comparison of an edited document with its versions.

import assert from 'node:assert/strict';
import { it } from 'node:test';
import { changedFields, clashPath, fieldEdits, overlap } from '../../crates/polyarch-http/console/lib/changes.js';
import { fieldText } from '../../crates/polyarch-http/console/lib/format.js';
import { textsAlong } from '../../crates/polyarch-http/console/lib/json.js';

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

it('finds and shows elements by their ids', () => {
    const path = '/items/~[i~2d]"a~1~0]"/tags/~[]7';
    const document = '{"items": [3, {"i]d": "b"}, {"i]d": "a/~]", "tags": [6, 7]}]}';
    assert.deepEqual(textsAlong(document, path).slice(3), ['[6, 7]', '7']);
    assert.equal(textsAlong(document, '/items/~[i~2d]"c"/tags').length, 2);
    assert.equal(fieldText(path), '/items[i]d="a/~]"]/tags[7]');
    assert.equal(fieldText('/a~1b/~[id]'), '/a~1b[]');
});

it('finds the value whose forms exclude each other', () => {
    const others = ['/a', '/a/x', '/a/~[]1', '/a/~[id]2/n', '/a/~[id]1/m', '/b'];
    assert.deepEqual(others.map((path) => clashPath('/a/~[id]1/n', path)), ['/a', '/a', '/a', null, null, null]);
});

it('relates a path to those above and below it', () => {
    assert.deepEqual(['', '/a', '/a/b', '/ab'].map((path) => overlap('/a', path)), [true, true, true, false]);
});
