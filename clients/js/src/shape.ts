// What a JSON Schema states about one value, through its references and unions.

import { isEqual, member } from './difference.js';
import { valueAt } from './elements.js';
import { isObject, type JsonObject } from './json.js';

/** References can form a circle. */
const DEPTH_MAX = 16;

export class Shape {
    /** One for each variant of a union, with the keywords of all schemas that apply to it. */
    readonly #variants: JsonObject[];

    private constructor(
        private readonly root: object,
        private readonly known: Map<unknown, Shape>,
        schema: unknown,
    ) {
        this.#variants = variantsOf(root, schema, 0);
        known.set(schema, this);
    }

    static of(root: object): Shape {
        return new Shape(root, new Map(), root);
    }

    get default(): unknown {
        return this.#variants.find((variant) => 'default' in variant)?.default;
    }

    /** Whether it allows a string, and no number. */
    get isString(): boolean {
        const allows = (type: string) => this.#variants.some((variant) => typesOf(variant).includes(type));
        return allows('string') && !allows('number') && !allows('integer');
    }

    has(keyword: string, value: string): boolean {
        return this.#variants.some((variant) => variant[keyword] === value);
    }

    /** The member that identifies its elements. */
    get idName(): string {
        const form = this.#variants.map((variant) => String(variant['x-merge'])).find((one) => one.startsWith('list:'));
        return form?.slice('list:'.length) ?? 'id';
    }

    /** The variant that describes a value best. */
    variant(value: object): Shape {
        if (this.#variants.length === 1) return this;
        const [best] = this.#variants
            .map((variant) => ({ variant, score: scoreOf(variant, value) }))
            .sort((one, other) => other.score - one.score);
        return this.#shapeOf(best?.score >= 0 ? best.variant : undefined);
    }

    /** The fields of a variant. */
    get names(): string[] {
        return Object.keys(propertiesOf(this.#variants[0] ?? {}));
    }

    /** Whether a variant has a field of this name, or allows any. */
    knows(name: string): boolean {
        const [variant = {}] = this.#variants;
        const isOpen = !variant.properties || Boolean(variant.additionalProperties || variant.patternProperties);
        return isOpen || Object.hasOwn(propertiesOf(variant), name);
    }

    /** The shape of a member or an element. In a union, it is that of the first variant with such a part. */
    child(name: string): Shape {
        const partOf = (variant: JsonObject) => {
            const position = Array.isArray(variant.prefixItems) ? variant.prefixItems[Number(name)] : undefined;
            const entry = variant.additionalProperties || Object.values(variant.patternProperties ?? {})[0];
            return member(propertiesOf(variant), name) ?? position ?? variant.items ?? entry;
        };
        return this.#shapeOf(this.#variants.map(partOf).find(isObject));
    }

    #shapeOf(schema: unknown): Shape {
        return this.known.get(schema) ?? new Shape(this.root, this.known, schema);
    }
}

function variantsOf(root: object, schema: unknown, depth: number): JsonObject[] {
    if (!isObject(schema) || depth > DEPTH_MAX) return [{}];
    const { $ref, allOf = [], anyOf, oneOf, ...own } = schema;
    const resolved = (inner: unknown) => variantsOf(root, inner, depth + 1);
    const parts = (allOf as unknown[]).map(resolved);
    if (typeof $ref === 'string') parts.push(resolved(valueAt(root, decodeURIComponent($ref.slice(1)))));
    for (const union of [anyOf, oneOf]) {
        if (Array.isArray(union)) parts.push(union.flatMap(resolved));
    }
    return parts.reduce((all, part) => all.flatMap((outer) => part.map((inner) => joined(outer, inner))), [own]);
}

function joined(outer: JsonObject, inner: JsonObject): JsonObject {
    const properties = outer.properties && inner.properties && { ...propertiesOf(inner), ...propertiesOf(outer) };
    return { ...inner, ...outer, ...(properties ? { properties } : {}) };
}

/** How well a variant describes a value. It is negative if the value has another type or tag. */
function scoreOf(variant: JsonObject, value: object): number {
    if (!hasType(variant, value)) return -1;
    if (!isObject(value)) return 0;
    const present = Object.entries(propertiesOf(variant)).filter(([name]) => member(value, name) !== undefined);
    const contradicts = (keyword: 'const' | 'enum') => {
        return present.some(([name, schema]) => {
            const allowed = isObject(schema) && keyword in schema && [schema[keyword]].flat();
            return allowed && !allowed.some((one) => isEqual(one, value[name]));
        });
    };
    if (contradicts('const')) return -1;
    const required = Array.isArray(variant.required) ? variant.required : [];
    const isComplete = required.every((name) => member(value, String(name)) !== undefined);
    const isValid = isComplete && !contradicts('enum') && present.every(([name, one]) => hasType(one, value[name]));
    // A newer version can have written an invalid value. Any valid variant is better.
    return isValid ? present.length + 1 : present.length / (present.length + 1);
}

function hasType(schema: unknown, value: unknown): boolean {
    const types = isObject(schema) ? typesOf(schema).map((type) => (type === 'integer' ? 'number' : type)) : [];
    const own = typeof value === 'bigint' ? 'number' : typeof value;
    return types.length === 0 || types.includes(value === null ? 'null' : Array.isArray(value) ? 'array' : own);
}

function typesOf({ type = [] }: JsonObject): unknown[] {
    return Array.isArray(type) ? type : [type];
}

function propertiesOf({ properties }: JsonObject): JsonObject {
    return isObject(properties) ? properties : {};
}
