// The text that a page has put into declared numbers. If "10." were shown as 10, an input would lose its point, and the
// next digits would make 1005 of 10.05.

import { type Types, withNumbers } from '../numbers.js';
import type { Declarations } from './forms.js';

/** Decimal strings by their paths. */
export type Typed = Map<string, string>;

/** The declared numbers to which an edit has assigned a string. It has received the stored ones as numbers. */
export function typedIn(declarations: Declarations, document: unknown, types: Types | undefined): Typed {
    const typed: Typed = new Map();
    for (const { path, value } of types ? declarations.leaves(document) : []) {
        if (typeof value === 'string' && withNumbers(value, types, path) !== value) typed.set(path, value);
    }
    return typed;
}

/** Shows each text in the place of its number, and forgets those that are outdated or that a number shows as well. */
export function showTyped(declarations: Declarations, document: unknown, typed: Typed): void {
    const texts = new Map(typed);
    typed.clear();
    for (const { path, value, container, name } of declarations.leaves(document)) {
        const text = texts.get(path);
        if (text === undefined || text === String(value) || Number(text) !== Number(String(value))) continue;
        container[name] = text;
        typed.set(path, text);
    }
}
