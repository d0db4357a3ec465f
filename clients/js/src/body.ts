// The body of a write. Documents and patches that are JSON text already need no second escaping and parsing.

import { type Patch, stringify } from './json.js';
import type { BatchInput, EditInput } from './wire.js';

const NOT_VERBATIM = /[^ !#-[\]-~]/;

/** The `patch` of an edit in a batch without conditions. Later changes of the program's object do not affect it. */
export class PrintedPatch {
    readonly text: string;

    constructor(patch: Patch) {
        this.text = stringify(patch);
    }
}

/** The JSON of a batch, in which each `document` is JSON text. */
export function bodyOf(batch: BatchInput): string {
    if (batch.conditions || !batch.edits.some(hasText)) return stringify(batch);
    // Brackets around the joined text would make the engine copy it again.
    const parts = batch.edits.map(print);
    parts[0] = `{"edits":[${parts[0]}`;
    parts[parts.length - 1] += ']}';
    return parts.join(',');
}

function hasText({ document, patch }: EditInput): boolean {
    return document !== undefined || patch instanceof PrintedPatch;
}

function print(edit: EditInput): string {
    if (edit.document !== undefined) return `${openingOf(edit)},"document":${edit.document}}`;
    if (edit.patch instanceof PrintedPatch) return `${openingOf(edit)},"patch":${edit.patch.text}}`;
    return stringify(edit);
}

/** The JSON of an edit without its action and its closing brace. */
function openingOf({ keyspace, key, key_base64, ttl }: EditInput): string {
    if (ttl === undefined && isVerbatim(key) && isVerbatim(keyspace)) return `{"keyspace":"${keyspace}","key":"${key}"`;
    return stringify({ keyspace, key, key_base64, ttl }).slice(0, -1);
}

/** Whether a value is a string of ASCII that JSON prints unchanged between its quotes. */
function isVerbatim(value: unknown): boolean {
    return typeof value === 'string' && !NOT_VERBATIM.test(value);
}
