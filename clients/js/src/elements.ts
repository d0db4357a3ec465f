// Paths into arrays that are stored by their elements, such as `/items/~[id]"a"/note` and `/tags/~[]"sale"`.

import { isEqual, member } from './difference.js';
import { isObject, parse, pointer, stringify, unescaped } from './json.js';

/**
 * The path of an element of the list at the JSON Pointer `array`, which is declared as `@list:` and `idMember`.
 * `elementPath('/items', 'id', 'a') + '/qty'` is the quantity of the item whose id is "a".
 *
 * An element of a `@set` is named by its value instead, as in `/tags/~[]"sale"`.
 */
export function elementPath(array: string, idMember: string, id: string | number | bigint): string {
    if (!['string', 'number', 'bigint'].includes(typeof id)) {
        throw new TypeError(`an id must be a string or a number; found ${String(id)}`);
    }
    const name = pointer('', idMember).slice(1).replaceAll(']', '~2');
    return `${array}/~[${name}]${pointer('', stringify(id)).slice(1)}`;
}

/** The path with `*` for each element. */
export function withWildcards(path: string): string {
    return path.replace(/\/~\[[^/]*/g, '/*');
}

export function isInArray(path: string): boolean {
    return path.includes('/~[');
}

/** Whether two documents differ at a path, or else at the innermost value above it that `before` has. */
export function differsAt(before: unknown, after: unknown, path: string): boolean {
    for (const part of path.split('/').slice(1)) {
        const inner = child(before, part);
        if (inner === undefined) break;
        before = inner;
        after = child(after, part);
    }
    return !isEqual(before, after);
}

export function valueAt(document: unknown, path: string): unknown {
    return path.split('/').slice(1).reduce(child, document);
}

export function parentOf(path: string): string {
    return path.slice(0, path.lastIndexOf('/'));
}

/** Sets or removes the value at a path of a document whose objects have no prototype. Returns the document. */
export function setAt(document: unknown, path: string, value: unknown): unknown {
    if (path === '') return value;
    const parent = valueAt(document, parentOf(path));
    const part = path.slice(path.lastIndexOf('/') + 1);
    const index = Array.isArray(parent) ? parent.indexOf(child(parent, part)) : -1;
    if (index >= 0) (parent as unknown[]).splice(index, 1, ...(value === undefined ? [] : [value]));
    else if (isObject(parent)) (parent as Record<string, unknown>)[unescaped(part)] = value;
    else throw new TypeError(`the document has no object that contains ${JSON.stringify(path)}; use the outer path`);
    return document;
}

/** The member or the element that a part of a path names. */
function child(value: unknown, part: string): unknown {
    const element = /^~\[([^\]]*)\](.*)$/s.exec(part);
    if (!element) return isObject(value) ? member(value, unescaped(part)) : undefined;
    const [, name, idText] = element;
    if (!Array.isArray(value) || idText === '') return undefined;
    const id = parse(unescaped(idText));
    const idPart = name.replaceAll('~2', ']');
    return value.find((item) => isEqual(name === '' ? item : child(item, idPart), id));
}

/** Whether the pattern of a declaration or a rule applies to a JSON Pointer. */
export function matches(pattern: string, path: string): boolean {
    const wanted = pattern.split('/');
    const parts = path.split('/');
    const isOpen = wanted.at(-1) === '**';
    if (isOpen) wanted.pop();
    if (isOpen ? parts.length < wanted.length : parts.length !== wanted.length) return false;
    return wanted.every((name, index) => name === '*' || name === parts[index]);
}
