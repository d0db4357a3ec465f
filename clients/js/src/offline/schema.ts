// The checks of a node that a device can make at the edit. In doubt they accept a value, and the node decides.

import { byteLength } from '../bytes.js';
import { difference, isEqual, member } from '../difference.js';
import { RejectedError } from '../errors.js';
import { isObject, pointer, stringify, unescaped } from '../json.js';
import { type Assignment, Declarations, isAmount } from './forms.js';
import { parsed } from './records.js';

const TIME = /^(\d{4}-\d\d-\d\d)(?:[t ](?:[01]\d|2[0-3]):[0-5]\d:[0-6]\d(?:\.\d+)?(?:z|[+-]\d\d:[0-5]\d))?$/i;
/** JSON text has the escape of a surrogate only if that is alone. */
const LONE_SURROGATE = /(?<!\\)(?:\\\\)*\\ud[89a-f]/;
const DEFAULT_LIMITS = {
    key_bytes_max: 4 << 10,
    value_bytes_max: 1 << 20,
    changes_max: 4_096,
    write_set_bytes_max: 4 << 20,
};

export type Limits = typeof DEFAULT_LIMITS;

/** What a node has last reported about a keyspace. */
export interface StoredSchema {
    rules: Assignment[];
    required: string[];
    limits?: Limits;
    /** The prefixes that the login may read. */
    granted: string[];
    /** If it has guards, the paths that their conditions read. */
    guarded?: string[];
}

interface Misfit {
    path: string;
    value: unknown;
    expected: string;
}

export class Schema {
    readonly declarations: Declarations;
    readonly limits: Limits;

    constructor(private readonly stored?: StoredSchema) {
        this.declarations = new Declarations(stored?.rules ?? []);
        this.limits = stored?.limits ?? DEFAULT_LIMITS;
    }

    isGranted(key: string): boolean {
        return this.stored?.granted.some((prefix) => key.startsWith(prefix)) ?? true;
    }

    /** Whether guards can decide differently if this change is combined with the one before or after it. */
    isGuardedStep(beforeText: string | undefined, afterText: string | undefined): boolean {
        const { guarded } = this.stored ?? {};
        if (!guarded) return false;
        if (beforeText === undefined || afterText === undefined) return true;
        const changed = difference(parsed(beforeText), parsed(afterText));
        return changed.some(({ path }) => guarded.some((pattern) => mayOverlap(pattern, path)));
    }

    /** Why a node would reject this change of a document. */
    violation(key: string, beforeText: string | undefined, afterText: string | undefined): string | undefined {
        if (afterText === undefined) return undefined;
        const { declarations, limits } = this;
        const before = parsed(beforeText);
        const after = parsed(afterText);
        const sizes = [
            [beforeText ? Infinity : 0, byteLength(key), limits.key_bytes_max, 'bytes in its key'],
            [byteLength(beforeText ?? ''), byteLength(afterText), limits.value_bytes_max, 'bytes'],
            [this.fieldCount(before), this.fieldCount(after), limits.changes_max, 'fields'],
        ] as const;
        for (const [former, size, max, unit] of sizes) {
            if (size > max && size > former) return `the document has ${size} ${unit}, and the limit is ${max}`;
        }
        if (LONE_SURROGATE.test(afterText)) return 'a string has a lone surrogate, which UTF-8 cannot store';
        const missing = this.stored?.required.find((pattern) => isMissing(pattern.split('/').slice(1), after));
        return missing ? `the required field \`${missing}\` is missing` : newMisfit(declarations, '', before, after);
    }

    fieldCount(value: unknown, path = ''): number {
        const hasMembers = isObject(value) && this.declarations.form(path) !== '@whole';
        const parts = hasMembers ? childrenOf(path, value) : [...(this.declarations.elements(path, value) ?? [])];
        if (this.declarations.form(path) === '@set') return parts.length;
        return parts.reduce((count, [inner, part]) => count + this.fieldCount(part, inner), 0) || 1;
    }
}

export function invalidDocument(detail: string): RejectedError {
    return new RejectedError({ code: 'document', status: 400, detail });
}

/** Describes a value in `after` that does not fit its declaration. Such values of `before` can stay. */
export function newMisfit(declarations: Declarations, path: string, before: unknown, after: unknown) {
    const tolerated = misfits(declarations, path, before);
    const isNew = ({ value, expected }: Misfit) => {
        return !tolerated.some((one) => one.expected === expected && isEqual(one.value, value));
    };
    const found = misfits(declarations, path, after).find(isNew);
    return found && `\`${found.path}\` must ${found.expected}; found ${stringify(found.value).slice(0, 48)}`;
}

function misfits(declarations: Declarations, path: string, value: unknown): Misfit[] {
    if (value === undefined || value === null) return [];
    const type = declarations.type(path);
    if (type) return fits(type, value) ? [] : [{ path, value, expected: `have the type \`${type}\`, or be null` }];
    if (Array.isArray(value) && declarations.form(path)?.startsWith('@list:') && !declarations.elements(path, value)) {
        // An array that was stored before the declaration can still be edited.
        return [{ path, value: 'other elements', expected: 'have objects with distinct ids' }];
    }
    return childrenOf(path, value).flatMap(([inner, child]) => misfits(declarations, inner, child));
}

export function fits(type: string, value: unknown): boolean {
    if (type === 'number') return value !== '' && isAmount(value);
    if (type === 'integer') return fits('number', value) && Number.isInteger(Number(value));
    if (type !== 'time') return typeof value === (type === 'boolean' ? 'boolean' : 'string');
    const day = typeof value === 'string' ? TIME.exec(value)?.[1] : undefined;
    return day !== undefined && new Date(day).toJSON()?.startsWith(day) === true;
}

function mayOverlap(pattern: string, path: string): boolean {
    const parts = path.split('/');
    return pattern.split('/').every((name, index) => index >= parts.length || name === '*' || name === parts[index]);
}

function isMissing([name, ...rest]: string[], value: unknown): boolean {
    if (name === '*') return childrenOf('', value).some(([, child]) => isMissing(rest, child));
    if (!isObject(value)) return false;
    const child = member(value, unescaped(name));
    return rest.length === 0 ? child === undefined : isMissing(rest, child);
}

function childrenOf(path: string, value: unknown): [path: string, child: unknown][] {
    if (typeof value !== 'object' || value === null) return [];
    return Object.entries(value).map(([name, child]) => [pointer(path, name), child]);
}
