// The declared forms of a keyspace, and the arithmetic of sums, sets and lists.

import { elementPath, matches } from '../elements.js';
import { isObject, parse, pointer, stringify } from '../json.js';
import { TYPE_RULE, type Types, typesOfRules } from '../numbers.js';

const FORM = /^@(sum$|set$|whole$|list:)/;
const DECIMAL = /^([+-]?(?=\.?\d)\d*)\.?(\d*)(?:e([+-]?\d{1,3}))?$/i;

export interface Assignment {
    fields: string;
    rule: string;
}

interface Leaf {
    path: string;
    value: unknown;
    container: Record<string, unknown>;
    name: string;
}

export class Declarations {
    readonly #forms: Assignment[];
    readonly #types: Assignment[];
    readonly #rules: Assignment[];
    readonly #numberTypes: Types;

    constructor(assignments: Assignment[]) {
        this.#forms = assignments.filter(({ rule }) => FORM.test(rule));
        this.#types = assignments.filter(({ rule }) => TYPE_RULE.test(rule));
        this.#rules = assignments.filter(({ rule }) => !rule.startsWith('@'));
        this.#numberTypes = typesOfRules(assignments);
    }

    /** The types for an edited document. Its read has only those of the strings that it had, but can be newer. */
    typesWith(ofRead: Types = []): Types | undefined {
        const types = [...ofRead, ...this.#numberTypes];
        return types.length > 0 ? types : undefined;
    }

    /** Equal for equal forms. */
    get text(): string {
        return stringify(this.#forms.map(({ fields, rule }) => [fields, rule]));
    }

    form(path: string): string | undefined {
        return this.#forms.find(({ fields }) => matches(fields, path))?.rule;
    }

    type(path: string): string | undefined {
        return this.#types.find(({ fields }) => matches(fields, path))?.rule.slice(1);
    }

    rule(path: string): string | undefined {
        return this.#rules.find(({ fields }) => matches(fields, path))?.rule;
    }

    /** Whether a value at this path is a sum, or contains one. */
    hasSum(path: string, value: unknown): boolean {
        if (typeof value !== 'object' || value === null) return this.form(path) === '@sum' && isAmount(value ?? false);
        const depth = path.split('/').length;
        return this.#forms.some(({ fields, rule }) => {
            return rule === '@sum' && matches(fields.split('/').slice(0, depth).join('/'), path);
        });
    }

    /** The elements by their paths, if the value is a valid set or list. */
    elements(path: string, value: unknown): Map<string, unknown> | undefined {
        if (!Array.isArray(value)) return undefined;
        const form = this.form(path);
        if (form === '@set') return new Map(value.map((item) => [elementPath(path, '', canonical(item)), item]));
        if (!form?.startsWith('@list:')) return undefined;
        const name = form.slice('@list:'.length);
        const hasId = (item: unknown) => isObject(item) && ['string', 'number', 'bigint'].includes(typeof item[name]);
        const elements = new Map(value.filter(hasId).map((item) => [elementPath(path, name, item[name]), item]));
        return elements.size === value.length ? elements : undefined;
    }

    /** Yields each scalar with its path and its container. An element of a set or a list is named by its id. */
    *leaves(value: unknown, path = ''): Generator<Leaf> {
        if (typeof value !== 'object' || value === null) return;
        const ids = [...(this.elements(path, value)?.keys() ?? [])];
        for (const [index, [name, child]] of Object.entries(value).entries()) {
            const inner = ids[index] ?? pointer(path, name);
            if (typeof child === 'object' && child !== null) yield* this.leaves(child, inner);
            else yield { path: inner, value: child, container: value as Record<string, unknown>, name };
        }
    }
}

/** Whether a sum can start from this value. An absent or blank value counts as 0. */
export function isAmount(value: unknown): boolean {
    return decimalOf(value) !== undefined;
}

/** `start + after - before` in exact decimals, rounded once. It is a string if `after` is one. */
export function shifted(start: unknown, before: unknown, after: unknown): unknown {
    const terms = [start, before, after].map((value) => decimalOf(value)!);
    const scale = Math.max(0, ...terms.map((term) => term.scale));
    const [first, subtracted, added] = terms.map((term) => term.digits * 10n ** BigInt(scale - term.scale));
    const sum = first - subtracted + added;
    const digits = String(sum < 0n ? -sum : sum).padStart(scale + 1, '0');
    const magnitude = scale === 0 ? digits : `${digits.slice(0, -scale)}.${digits.slice(-scale)}`;
    const text = sum < 0n ? `-${magnitude}` : magnitude;
    return typeof after === 'string' ? text : parse(text);
}

/** The order of `remote`, in which each element that `local` has added or moved follows its local predecessor. */
export function mergedOrder(base: string[], local: string[], remote: string[]): string[] {
    const unmoved = longestRun(base, local);
    const placed = new Set(local.filter((id) => !unmoved.has(id)));
    const order = remote.filter((id) => !placed.has(id));
    let position = 0;
    for (const id of local) {
        if (!order.includes(id)) order.splice(position, 0, id);
        position = order.indexOf(id) + 1;
    }
    return order;
}

/** The most elements of `local` that are still in the order of `base`. */
function longestRun(base: string[], local: string[]): Set<string> {
    const positions = new Map(base.map((id, index) => [id, index]));
    // For each length, the run that ends earliest in `base`.
    const ends: string[] = [];
    const predecessors = new Map<string, string | undefined>();
    for (const id of local.filter((one) => positions.has(one))) {
        let length = ends.length;
        while (length > 0 && positions.get(ends[length - 1])! > positions.get(id)!) length--;
        predecessors.set(id, ends[length - 1]);
        ends[length] = id;
    }
    const run = new Set<string>();
    for (let id = ends.at(-1); id !== undefined; id = predecessors.get(id)) run.add(id);
    return run;
}

function decimalOf(value: unknown): { digits: bigint; scale: number } | undefined {
    if (value === undefined || value === null || value === '') return { digits: 0n, scale: 0 };
    const match = typeof value === 'object' ? null : DECIMAL.exec(String(value).trim());
    if (!match) return undefined;
    const [, whole, fraction, exponent = '0'] = match;
    return { digits: BigInt(whole + fraction), scale: fraction.length - Number(exponent) };
}

/** A text that does not depend on the order of members. */
function canonical(value: unknown): string {
    if (Array.isArray(value)) return `[${value.map(canonical).join()}]`;
    if (!isObject(value)) return stringify(value);
    const members = Object.entries(value).map(([name, member]) => `${stringify(name)}:${canonical(member)}`);
    return `{${members.sort().join()}}`;
}
