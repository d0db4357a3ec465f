// The model of a handle: its defaults, its strings, and the stored members that it does not have.

import { isEqual, member } from './difference.js';
import { withWildcards } from './elements.js';
import { InvalidValueError } from './errors.js';
import { copyOf, isObject, type JsonObject, parse, pointer, stringify, unescaped } from './json.js';
import type { Types } from './numbers.js';
import { jsonSchemaOf } from './schema.js';
import { Shape } from './shape.js';

/** A default with one of these formats can come from a clock. */
const TIME_FORMATS = ['date', 'date-time', 'time'];
/** In a read, a default from a clock is at most this old. */
const SCHEMA_AGE_MS_MAX = 100;

/** One value during a save. */
interface Versions {
    stored: unknown;
    /** As the handle has returned it. */
    before: unknown;
    /** A copy of `own`, with its defaults. */
    after: unknown;
    /** The program's new value. */
    own: unknown;
}

/** Leads from a shape to an inner one, in any version of the model's JSON Schema. */
type Locate = (outer: Shape) => Shape;

export class DocumentModel {
    readonly #shape: Shape;
    /** A JSON Schema has one result of each function that generates a default, so those differ in a later one. */
    #later?: { shape: Shape; atMs: number };
    /** The objects that reads have returned with unknown members. Only the program can remove a member from those. */
    readonly #returned = new WeakSet<object>();

    constructor(private readonly source: object) {
        this.#shape = Shape.of(jsonSchemaOf(source));
    }

    /** The types of a read, without the numbers that the model keeps as strings. */
    types(types: Types | undefined): Types | undefined {
        return types?.map(([pattern, type]) => [pattern, shapeAt(this.#shape, pattern).isString ? 'string' : type]);
    }

    /** Makes a parsed document what the model says, in place. */
    read<T>(document: T): T {
        this.#read(this.#shape, document);
        return lacksDefault(this.#shape, document) ? this.#filled(document, this.#laterShape()) : document;
    }

    /** Adds the missing defaults to a document that will be stored, in place. Their functions run again. */
    completed<T>(document: T): T {
        if (!lacksDefault(this.#shape, document)) return document;
        return this.#filled(document, Shape.of(jsonSchemaOf(this.source)));
    }

    /** Adds to `assumed` the numeric defaults of the objects that an edit creates, so that a sum counts them once. */
    withNewObjects(assumed: unknown, edited: unknown): unknown {
        return withNumbers(this.#shape, assumed, edited);
    }

    #filled<T>(document: T, later: Shape): T {
        return fill(this.#shape, document, (locate) => {
            const recent = locate(later).default;
            const isGenerated = !isEqual(recent, locate(this.#shape).default);
            return isGenerated ? locate(Shape.of(jsonSchemaOf(this.source))).default : recent;
        });
    }

    /** Like `read`, with the defaults of the JSON Schema. A generated one differs from those, and is thus stored. */
    assumed(document: unknown): unknown {
        this.#read(this.#shape, document);
        return fill(this.#shape, document, (locate) => locate(this.#shape).default);
    }

    /** The stored document with the program's changes. `before` is its result of `assumed`. */
    edited(stored: unknown, before: unknown, own: unknown): unknown {
        return this.#edited(this.#shape, '', { stored, before, after: this.completed(copyOf(own)), own });
    }

    /** The constant defaults of some JSON Pointers, and of the members above them. */
    defaultsAt(paths: string[]): JsonObject {
        const defaults: JsonObject = {};
        for (const parts of paths.map((path) => path.split('/'))) {
            for (let end = 2; end <= parts.length; end++) {
                const path = parts.slice(0, end).join('/');
                const shape = shapeAt(this.#shape, path);
                if (shape.default === undefined || parts[end - 1] === '*') continue;
                const isTime = TIME_FORMATS.some((format) => shape.has('format', format));
                if (isTime || !isEqual(shape.default, shapeAt(this.#laterShape(), path).default)) continue;
                defaults[path] = shape.default as JsonObject;
            }
        }
        return defaults;
    }

    /** The JSON text of those defaults of the objects above a field that their own fields do not imply. */
    objectDefaults(path: string): Record<string, string> | undefined {
        const parts = path.split('/');
        let defaults: Record<string, string> | undefined;
        for (let end = 2; end < parts.length; end++) {
            const outer = parts.slice(0, end).join('/');
            const shape = shapeAt(this.#shape, withWildcards(outer));
            if (!isObject(shape.default)) continue;
            if (Object.entries(shape.default).every(([name, one]) => isEqual(one, shape.child(name).default))) continue;
            // A generated default must be new for each call.
            const fresh = shapeAt(Shape.of(jsonSchemaOf(this.source)), withWildcards(outer));
            defaults = { ...defaults, [outer]: stringify(fresh.default) };
        }
        return defaults;
    }

    #laterShape(): Shape {
        const atMs = Date.now();
        if (!this.#later || Math.abs(atMs - this.#later.atMs) > SCHEMA_AGE_MS_MAX) {
            this.#later = { shape: Shape.of(jsonSchemaOf(this.source)), atMs };
        }
        return this.#later.shape;
    }

    /** Returns whether the value has unknown members. A node returns a changed sum of strings as a number. */
    #read(union: Shape, value: unknown): boolean {
        if (!isContainer(value)) return false;
        const shape = union.variant(value);
        let hasUnknown = false;
        for (const [name, child] of Object.entries(value)) {
            const isNumber = typeof child === 'number' || typeof child === 'bigint';
            if (!Array.isArray(value) && !shape.knows(name)) hasUnknown = true;
            else if (isNumber && isDecimalString(shape.child(name))) value[name] = String(child);
            else hasUnknown = this.#read(shape.child(name), child) || hasUnknown;
        }
        if (hasUnknown) this.#returned.add(value);
        return hasUnknown;
    }

    #edited(shape: Shape, path: string, versions: Versions): unknown {
        const { stored, before, after } = versions;
        if (isEqual(before, after)) return stored;
        if ([stored, before, after].every(Array.isArray)) return this.#editedArray(shape, path, versions);
        if (!isObject(stored) || !isObject(before) || !isObject(after)) return after;
        const former = shape.variant(before);
        const variant = shape.variant(after);
        if (variant !== former) {
            const isInherited = (name: string) => !variant.knows(name) && isEqual(member(before, name), after[name]);
            return Object.fromEntries(Object.entries(after).filter(([name]) => !isInherited(name)));
        }
        const isReturned = this.#returned.has(versions.own as object);
        const hidden = Object.entries(stored).filter(([name]) => !isReturned && !variant.knows(name));
        const members = Object.keys(after).map((name) => {
            return [name, this.#edited(variant.child(name), pointer(path, name), versionsAt(versions, name, name))];
        });
        return Object.fromEntries([...hidden, ...members].filter(([, value]) => value !== undefined));
    }

    /** Pairs elements by their ids, or else by their known members. */
    #editedArray(union: Shape, path: string, versions: Versions): unknown[] {
        const { before, after, own } = versions as Record<keyof Versions, unknown[]>;
        const shape = union.variant(after);
        const knownOf = (element: unknown, index: number) => known(shape.child(String(index)), element);
        const hasUnknown = (element: unknown, index: number) => !isEqual(knownOf(element, index), element);
        const isIntact = (element: unknown, index: number) => {
            return hasUnknown(element, index) || this.#returned.has(own?.[index] as object);
        };
        // If the program has not dropped the unknown members, they show which element is which.
        const isStripped = !after.some(isIntact);
        const idOf = (element: unknown, index: number) => {
            const id = isObject(element) ? member(element, shape.idName) : undefined;
            if (id !== undefined) return `id ${stringify(id)}`;
            return stringify(isStripped ? knownOf(element, index) : element);
        };
        const unpaired = new Map<string, number[]>();
        for (const [index, id] of before.map(idOf).entries()) {
            if (!unpaired.has(id)) unpaired.set(id, []);
            unpaired.get(id)!.push(index);
        }
        const added = { withUnknown: 0, others: 0 };
        const paired = new Map<string, number>();
        const result = after.map((element, index) => {
            const former = unpaired.get(idOf(element, index))?.shift();
            if (former !== undefined) {
                paired.set(idOf(element, index), former);
                const inner = versionsAt(versions, String(former), String(index));
                return this.#edited(shape.child(String(index)), `${path}/${index}`, inner);
            }
            if (isIntact(element, index)) added.withUnknown++;
            else if (isContainer(element)) added.others++;
            return element;
        });
        // A new element may be a changed copy of one that is gone, or may be unrelated. A guess could corrupt it.
        const lost = [...unpaired.values()].flat().filter((index) => hasUnknown(before[index], index));
        // Of several elements that look equal, it is not known which one remains.
        const isGuess = [...paired].some(([id, kept]) => {
            return isStripped && unpaired.get(id)!.some((gone) => !isEqual(before[gone], before[kept]));
        });
        if (isGuess || (lost.length > added.withUnknown && added.others > 0)) {
            const cause = `the edit replaces elements of ${stringify(path)} with members that the model does not have`;
            const remedy = 'change the elements in place, or remove and add them in separate edits';
            throw new InvalidValueError(`nothing was written, because ${cause}; ${remedy}`);
        }
        return result;
    }
}

function versionsAt({ stored, before, after, own }: Versions, former: string, name: string): Versions {
    return { stored: at(stored, former), before: at(before, former), after: at(after, name), own: at(own, name) };
}

function fill<T>(union: Shape, value: T, defaultOf: (locate: Locate) => unknown): T {
    if (!isContainer(value)) return value;
    const shape = union.variant(value);
    const defaultIn = (name: string) => {
        return (locate: Locate) => defaultOf((outer) => locate(outer.variant(value).child(name)));
    };
    for (const name of missingNames(shape, value)) {
        const isBare = Object.getPrototypeOf(value) === null;
        (value as Record<string, unknown>)[name] = parse(stringify(defaultIn(name)((own) => own)), isBare);
    }
    for (const [name, child] of Object.entries(value)) fill(shape.child(name), child, defaultIn(name));
    return value;
}

function withNumbers(union: Shape, assumed: unknown, edited: unknown): unknown {
    if (!isObject(edited)) return assumed;
    const shape = union.variant(edited);
    const members = Object.entries(edited).map(([name, child]) => {
        const inner = shape.child(name);
        if (isObject(assumed) || isObject(child)) return [name, withNumbers(inner, at(assumed, name), child)];
        return [name, inner.has('x-merge', 'sum') ? inner.default : undefined];
    });
    const known = members.filter(([, value]) => value !== undefined);
    if (known.length === 0) return assumed;
    return { ...(isObject(assumed) ? assumed : {}), ...Object.fromEntries(known) };
}

function lacksDefault(union: Shape, value: unknown): boolean {
    if (!isContainer(value)) return false;
    const shape = union.variant(value);
    const isIncomplete = ([name, child]: [string, unknown]) => lacksDefault(shape.child(name), child);
    return missingNames(shape, value).length > 0 || Object.entries(value).some(isIncomplete);
}

function missingNames(variant: Shape, value: object): string[] {
    if (!isObject(value)) return [];
    const absent = variant.names.filter((name) => member(value, name) === undefined);
    return absent.filter((name) => variant.child(name).default !== undefined);
}

/** A copy without unknown members, and with sorted names. */
function known(union: Shape, value: unknown): unknown {
    if (!isContainer(value)) return value;
    const shape = union.variant(value);
    if (Array.isArray(value)) return value.map((element, index) => known(shape.child(String(index)), element));
    const names = Object.keys(value).filter((name) => shape.knows(name));
    return Object.fromEntries(names.sort().map((name) => [name, known(shape.child(name), value[name])]));
}

function isDecimalString(shape: Shape): boolean {
    const isNumber = shape.has('x-merge', 'sum') || shape.has('format', 'decimal') || shape.has('x-type', 'number');
    return isNumber && shape.isString;
}

function shapeAt(root: Shape, path: string): Shape {
    return path.split('/').slice(1).reduce((shape, part) => shape.child(unescaped(part)), root);
}

function at(value: unknown, name: string): unknown {
    return isContainer(value) ? member(value, name) : undefined;
}

function isContainer(value: unknown): value is Record<string, unknown> {
    return Array.isArray(value) || isObject(value);
}
