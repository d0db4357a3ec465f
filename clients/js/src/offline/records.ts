// What the offline store keeps in IndexedDB. Documents are JSON text, and `undefined` is an absent document.

import { type Candidate, candidatesOf } from '../documents.js';
import { parse, stringify } from '../json.js';
import type { Types } from '../numbers.js';
import { Session } from '../session.js';
import type { ListedKey } from '../wire.js';

export interface Place {
    keyspace: string;
    key: string;
}

/** A document as a node has returned it. */
export interface Read {
    text?: string;
    types?: Types;
    context?: string;
    conflicts?: Record<string, Candidate[]>;
}

/** A document with local edits. It hides the copy's version until that has the edits. */
export interface Draft extends Place {
    /** A read without any value that the page has not shown. A write with its context keeps other writers' values. */
    origin: Read;
    /** The value up to which the changes are uploaded or held. */
    sent?: string;
    value?: string;
    /** The value from which an absent document has started. */
    default?: string;
    /** The conflicts that the page still shows. */
    conflicts: Record<string, Candidate[]>;
    /** The paths of the resolutions to upload. */
    resolved: string[];
    /** The copies through which the document was edited. They show it even if it does not match their `where`. */
    copies: string[];
    /** The position in the outbox, as a revision. */
    queued?: number;
    /** The revision at which the draft left the outbox. */
    finished?: number;
    /** The declarations at the last upload. */
    forms?: string;
    /** The changes that were not applied. They are reported when the draft leaves the outbox. */
    holds: Hold[];
    /** The document at the node after the last upload. It is kept only with `holds`. */
    result?: string;
    /** The rejected writes since the last upload. */
    rejections: number;
}

export interface Hold {
    path: string;
    before: unknown;
    after: unknown;
    reason: 'deleted' | 'contested' | 'rejected' | 'unknown';
    message: string;
}

/** What changes in the database when a write is known to be applied. */
export type Upload = Place & Pick<Draft, 'origin' | 'value' | 'resolved' | 'forms' | 'holds' | 'result'>;

/** The one write whose outcome is not stored yet. */
export interface Flight extends Upload {
    /** The value of the mark if the write is applied. */
    mark: string;
    member: number;
}

/** The keys that a copy has. */
export interface Scope {
    id: string;
    keyspace: string;
    prefix: string;
    where?: string;
}

export interface CopyState extends Scope {
    cursor?: string;
    /** Changes with each write of the copy, so that only one stream can continue it. */
    version: string;
    /** The copy has all drafts that were finished at this revision. 0 until its first download is complete. */
    synced: number;
}

export interface State {
    /** Changes if the browser deletes the database. */
    id: string;
    /** The number of write transactions. */
    revision: number;
    /** The documents that have changed after the revision `journalStart`, for the other tabs. */
    journal: (Place & { revision: number })[];
    journalStart: number;
    token: string;
    /** The last part of the mark's key. */
    device: string;
    mark?: string;
    flight?: Flight;
    /** Changes with each step of the outbox, so that only one tab can take the next one. */
    step: string;
    /** By keyspace, the last revision at which a draft was finished. */
    finished: Map<string, number>;
    copies: Map<string, CopyState>;
}

export function readOf({ document, types, context, conflicts }: ListedKey): Read {
    const text = textOf(document);
    return { text, types, context: context ?? undefined, conflicts: conflicts && candidatesOf(conflicts, types) };
}

export function textOf(value: unknown): string | undefined {
    return value === undefined ? undefined : stringify(value);
}

export function parsed(text: string | undefined, isBare = false): unknown {
    return text === undefined ? undefined : parse(text, isBare);
}

export function covers(scope: Scope, { keyspace, key }: Place): boolean {
    return scope.keyspace === keyspace && key.startsWith(scope.prefix);
}

/** Whether a draft has edits that a copy may be missing. */
export function isAhead(draft: Draft, copy: CopyState | undefined): boolean {
    return draft.finished === undefined || draft.finished > (copy?.synced ?? 0);
}

export function sessionOf(...tokens: string[]): Session {
    const session = new Session();
    for (const token of tokens) session.join(token);
    return session;
}
