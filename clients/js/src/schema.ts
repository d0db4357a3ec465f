// The declarations that a program adds at its start. The node derives them from the JSON Schema of a model.

import { withConcern } from './concern.js';
import type { Request, Transport } from './transport.js';

/** A schema of zod 4.2 or later, or of another library that implements Standard JSON Schema. */
export interface Model<T> {
    readonly '~standard': {
        readonly types?: { readonly input: T } | undefined;
        readonly jsonSchema: { readonly input: (options: { target: 'draft-2020-12' }) => object };
    };
}

/** The result of `Client.ensureSchema`. */
export interface Ensured {
    /** The settings that were missing. */
    added: string[];
    /** The number of documents that need converting to the added forms. */
    unconverted: number;
    /** What is left to an operator. Each is also passed to `console.warn`. */
    warnings: string[];
}

/** The schema of a model's input, in which a field with a default is not required. */
export function jsonSchemaOf(model: object): object {
    if (Object(model) !== model) throw new TypeError('expected a zod schema or a JSON Schema');
    const standard = (model as Partial<Model<unknown>>)['~standard'];
    if (!standard || '$schema' in model) return model;
    if (!standard.jsonSchema) {
        throw new TypeError("convert this model first, as with `z.toJSONSchema(model, { io: 'input' })`");
    }
    try {
        return standard.jsonSchema.input({ target: 'draft-2020-12' });
    } catch (cause) {
        const advice = 'use `z.iso.datetime()` for a time, and an array with `x-merge: set` for a set';
        throw new TypeError(`the model does not describe JSON (${String(cause)}); ${advice}`, { cause });
    }
}

export async function ensure(transport: Transport, body: object): Promise<Ensured> {
    const request: Request = { method: 'POST', path: '/v1/schema/ensure', body: JSON.stringify(body) };
    // It can be repeated like a read.
    const ensured = await withConcern(transport, () => transport.read<Ensured>(request));
    for (const warning of ensured.warnings) console.warn(`polyarch: ${warning}`);
    return ensured;
}
