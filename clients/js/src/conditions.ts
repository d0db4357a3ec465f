// The conditions of queries. Only an object of this library is an operator, so parsed JSON is always data.

import { copyOf, isObject, type Json, pointer } from './json.js';
import type { FilterInput } from './wire.js';

/** A value to compare with. A `Date` stands for its ISO string, as which it is stored. */
export type Operand = Json | Date;

/**
 * Conditions by field, all of which must hold. A plain value means equality. A field is the name of a top-level member,
 * or a JSON Pointer in which `*` is any element or member.
 *
 * `{}` matches all documents. A condition that is `undefined` is a `TypeError`.
 */
export type Where = Readonly<Record<string, Operand | Operator>>;

/** By field: the value that conditions and totals use if an object does not have that member. */
export type Defaults = Readonly<Record<string, Operand>>;

const SPREAD = Symbol('anyOf');

/** Conditions from `anyOf`. */
export class Filter {
    /** @internal */
    readonly conditions: FilterInput[];
    /**
     * A spread copies this, so that it is rejected instead of losing the conditions.
     * @internal
     */
    readonly [SPREAD] = true;

    /** @internal */
    constructor(conditions: FilterInput[]) {
        this.conditions = conditions;
    }

    /** These conditions must hold too. */
    and(where: Where | Filter): Filter {
        return new Filter([...this.conditions, ...conditionsOf(where)]);
    }

    /** Throws a `TypeError`, as for an operator. */
    toJSON(): never {
        throw new TypeError('`anyOf` is not a value; pass it as the conditions, and add others with its method `and`');
    }
}

interface Comparison {
    op: string;
    /** Omitted for an operator without an operand. */
    value?: unknown;
}

/** A condition other than equality, from a function such as `atLeast`. */
export class Operator {
    readonly #comparisons: Comparison[];

    /** @internal */
    constructor(comparisons: Comparison[]) {
        this.#comparisons = comparisons;
    }

    /** @internal */
    get comparisons(): Comparison[] {
        return this.#comparisons;
    }

    /** Throws a `TypeError`. In JSON, an operator would silently become the value `{}`. */
    toJSON(): never {
        throw new TypeError('an operator has no JSON form; send its operand, and create the operator at the query');
    }
}

/** The field exists, and has another value or type. */
export function notEqual(value: Operand): Operator {
    return new Operator([{ op: 'ne', value }]);
}

export function lessThan(value: Operand): Operator {
    return new Operator([{ op: 'lt', value }]);
}

export function atMost(value: Operand): Operator {
    return new Operator([{ op: 'lte', value }]);
}

export function greaterThan(value: Operand): Operator {
    return new Operator([{ op: 'gt', value }]);
}

export function atLeast(value: Operand): Operator {
    return new Operator([{ op: 'gte', value }]);
}

/** The field equals one of at most 1,000 values. To pass an array of them, spread it. */
export function oneOf(...values: Operand[]): Operator {
    return new Operator([{ op: 'in', value: values }]);
}

/** The field equals none of at most 1,000 values, or does not exist. */
export function noneOf(...values: Operand[]): Operator {
    if (values.length === 1 && Array.isArray(values[0])) throw new TypeError('spread the values: `noneOf(...values)`');
    return new Operator([{ op: 'nin', value: values }]);
}

/** The field is a string that contains this one. The type `text` ignores case and accents. */
export function contains(part: string): Operator {
    if (typeof part !== 'string') throw new TypeError(`\`contains\` needs a string; found ${typeof part}`);
    return new Operator([{ op: 'contains', value: part }]);
}

/**
 * All conditions of at least one alternative hold.
 *
 * @example anyOf({ owner: 'ada' }, { author: 'ada' }).and({ stage: 'new' })
 */
export function anyOf(...alternatives: (Where | Filter)[]): Filter {
    if (!alternatives.every((one) => one instanceof Filter || isObject(one))) {
        throw new TypeError('each argument of `anyOf` must be an object of conditions; for values, use `oneOf`');
    }
    return new Filter([{ path: '', op: 'any', value: alternatives.map(conditionsOf) }]);
}

/** One element of the array meets all conditions, which name its fields, or are an operator for its value. */
export function element(where: Where | Filter | Operator): Operator {
    const isOfValue = where instanceof Operator;
    const value = isOfValue ? where.comparisons.map((one) => conditionAt('', one)) : conditionsOf(where);
    return new Operator([{ op: 'element', value }]);
}

/** The field is a string that begins with this one. */
export function startsWith(prefix: string): Operator {
    if (typeof prefix !== 'string') throw new TypeError(`\`startsWith\` needs a string; found ${typeof prefix}`);
    return new Operator([{ op: 'prefix', value: prefix }]);
}

/** The field has any value, including `null`. */
export function exists(...none: never[]): Operator {
    if (none.length > 0) throw new TypeError('`exists` has no argument; its opposite is `absent()`');
    return new Operator([{ op: 'exists' }]);
}

export function absent(...none: never[]): Operator {
    if (none.length > 0) throw new TypeError('`absent` has no argument; its opposite is `exists()`');
    return new Operator([{ op: 'absent' }]);
}

/** The field has a value that does not fit its declared type. */
export function mistyped(): Operator {
    return new Operator([{ op: 'mistyped' }]);
}

/** Several conditions on one field, such as both ends of a range. Under `*`, each can hold for another element. */
export function allOf(...conditions: (Operand | Operator)[]): Operator {
    if (conditions.length === 0) throw new TypeError('`allOf` needs at least one condition');
    return new Operator(conditions.flatMap(comparisonsOf));
}

/** Throws a `TypeError` for whatever would otherwise drop a condition, and so match more documents. */
export function conditionsOf(where: Where | Filter | undefined): FilterInput[] {
    if (where instanceof Filter) return where.conditions;
    if (isObject(where) && SPREAD in where) throw new TypeError('do not spread `anyOf`; use its method `and`');
    if (!isObject(where) || Object.getOwnPropertySymbols(where).length > 0) {
        throw new TypeError('`where` must be a plain object of conditions by field; `{}` matches all documents');
    }
    const conditions: FilterInput[] = [];
    for (const field of Object.keys(where)) {
        const path = pathOf(field);
        for (const comparison of comparisonsOf(where[field])) conditions.push(conditionAt(path, comparison));
    }
    return conditions;
}

/** The complete JSON Pointer of each condition. */
export function comparedPaths(conditions: FilterInput[], base = ''): string[] {
    return conditions.flatMap(({ path, op, value }) => {
        if (op === 'any') return comparedPaths((value as FilterInput[][]).flat(), base);
        if (op === 'element') return comparedPaths(value as FilterInput[], `${base}${path.replace(/\/\*$/, '')}/*`);
        return [base + path];
    });
}

/** The JSON Pointer of a field. */
export function pathOf(field: string): string {
    if (typeof field !== 'string') throw new TypeError(`a field must be a name or a path; found ${typeof field}`);
    if (field.startsWith('/')) return field;
    if (field === '*') throw new TypeError('a query cannot name a member "*"; the path "/*" means any member');
    return pointer('', field);
}

/** The member `sort` or `order` of a request. */
export function sortOf(sort: string | readonly string[] | undefined): { sort?: string; order?: string[] } {
    const signed = (field: string) => (/^-/.test(field) ? `-${pathOf(field.slice(1))}` : pathOf(field));
    if (sort === undefined) return {};
    return Array.isArray(sort) ? { order: sort.map(signed) } : { sort: signed(sort as string) };
}

/** The member `defaults` of a request. */
export function defaultsOf(defaults: Defaults | undefined): Defaults | undefined {
    return defaults && Object.fromEntries(Object.entries(defaults).map(([field, value]) => [pathOf(field), value]));
}

function comparisonsOf(condition: unknown): Comparison[] {
    return condition instanceof Operator ? condition.comparisons : [{ op: 'eq', value: condition }];
}

function conditionAt(path: string, comparison: Comparison): FilterInput {
    const { op, value } = comparison;
    if (!('value' in comparison)) return { path, op };
    if (value === undefined) {
        throw new TypeError(`the condition on ${JSON.stringify(path)} is undefined; leave it out, or use \`absent()\``);
    }
    return { path, op, value: copyOf(value, path) };
}
