// An estimate of `where`, for the time until a node has evaluated it.

import { isEqual, member } from '../difference.js';
import { unescaped } from '../json.js';
import type { FilterInput } from '../wire.js';
import type { Transaction } from './database.js';
import type { Declarations } from './forms.js';
import { type CopyState, covers, parsed, type Read, type Scope, type State } from './records.js';
import { fits, Schema } from './schema.js';

/** A year, a month, a date or an hour, with an optional zone. */
const PERIOD = /^(\d{4}(?:-\d\d(?:-\d\d(?:T\d\d)?)?)?)(?:\[.+\])?$/;
const ORDERS: Record<string, number[]> = { eq: [0], lt: [-1], lte: [-1, 0], gt: [1], gte: [0, 1] };

/** Returns a function that tests the text of a document. */
export function matcher({ keyspace, where = '[]' }: Scope, state: State): (text?: string) => boolean {
    const { declarations } = new Schema(state.schemas.get(keyspace));
    const conditions = parsed(where) as FilterInput[];
    return (text) => text !== undefined && meetsAll(conditions, parsed(text), '', declarations);
}

/** The complete copies of a keyspace, the most recent first. */
export function recentCopies({ copies }: State, keyspace: string): CopyState[] {
    const complete = [...copies.values()].filter((copy) => copy.keyspace === keyspace && copy.synced > 0);
    return complete.sort((one, other) => (other.written ?? 0) - (one.written ?? 0));
}

/** The documents of other copies that belong to a new selection. */
export async function borrowedReads(tx: Transaction, scope: Scope): Promise<Map<string, Read>> {
    const isWanted = matcher(scope, tx.state);
    const borrowed = new Map<string, Read>();
    const known = new Set<string>();
    // If a later copy would have a document and does not, that version is outdated.
    const later: ((key: string, read: Read) => boolean)[] = [];
    for (const copy of recentCopies(tx.state, scope.keyspace)) {
        if (!copy.prefix.startsWith(scope.prefix) && !scope.prefix.startsWith(copy.prefix)) continue;
        for (const [key, read] of (await tx.readAll(copy.id)).flatMap((bucket) => [...bucket])) {
            if (known.has(key) || !key.startsWith(scope.prefix)) continue;
            known.add(key);
            if (!isWanted(read.text) || later.some((wouldHave) => wouldHave(key, read))) continue;
            borrowed.set(key, { ...read, isOutside: undefined });
        }
        const isSelected = matcher(copy, tx.state);
        later.push((key, read) => covers(copy, { keyspace: scope.keyspace, key }) && isSelected(read.text));
    }
    return borrowed;
}

function meetsAll(conditions: FilterInput[], document: unknown, root: string, declarations: Declarations): boolean {
    return conditions.every(({ path, op, value: operand }) => {
        const type = declarations.type(root + path);
        const values = valuesAt(document, path);
        const isListed = (value: unknown) => (operand as unknown[]).some((one) => compares('eq', value, one, type));
        switch (op) {
            case 'any':
                return (operand as FilterInput[][]).some((all) => meetsAll(all, document, root, declarations));
            case 'element':
                return valuesAt(document, `${path}/*`).some((element) => {
                    return meetsAll(operand as FilterInput[], element, `${root}${path}/*`, declarations);
                });
            case 'exists':
                return values.length > 0;
            case 'absent':
                return values.length === 0;
            case 'mistyped':
                return values.some((value) => type && value !== null && !fits(type, value));
            case 'in':
                return values.some(isListed);
            case 'nin':
                return !values.some(isListed);
            case 'ne':
                return values.some((value) => !compares('eq', value, operand, type));
            default:
                return values.some((value) => compares(op, value, operand, type));
        }
    });
}

function compares(op: string, stored: unknown, operand: unknown, type?: string): boolean {
    const period = type === 'time' ? PERIOD.exec(String(operand))?.[1] : undefined;
    const wanted = period ?? comparable(operand, type);
    let value = comparable(stored, type);
    if (typeof value === 'string' && typeof wanted === 'string') {
        if (op === 'prefix') return value.startsWith(wanted);
        if (op === 'contains') return value.includes(wanted);
        value = value.slice(0, period?.length);
    }
    if (isEqual(value, wanted)) return ORDERS[op]?.includes(0);
    if (typeof value !== typeof wanted || typeof value === 'object') return false;
    return ORDERS[op]?.includes(value! < wanted! ? -1 : 1);
}

function comparable(value: unknown, type?: string): unknown {
    if (typeof value !== 'string' || !type || !fits(type, value)) return value;
    if (type === 'time') return new Date(value).toJSON();
    if (type === 'text') return value.normalize('NFD').replace(/\p{M}/gu, '').toLowerCase();
    return type === 'string' ? value : Number(value);
}

function valuesAt(document: unknown, path: string): unknown[] {
    let values = [document];
    for (const name of path.split('/').slice(1)) {
        const parents = values.filter((value) => value && typeof value === 'object') as Record<string, unknown>[];
        values = parents.flatMap((one) => (name === '*' ? Object.values(one) : [member(one, unescaped(name))]));
    }
    return values.filter((value) => value !== undefined);
}
