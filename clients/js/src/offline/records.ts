// What the offline store keeps in IndexedDB. Documents are JSON text, and `undefined` is an absent document.

import { type Candidate, candidatesOf } from '../documents.js';
import { parse, stringify } from '../json.js';
import type { Types } from '../numbers.js';
import { Session } from '../session.js';
import type { ListedKey } from '../wire.js';
import type { StoredSchema } from './schema.js';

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
    /** The device's last version of a document that is not in the selection. It is the base of a further edit. */
    isOutside?: boolean;
}

/** The edits of a document that have one place in the outbox. */
export interface Step {
    /** The number of the first edit. The steps of a batch share it. */
    position: number;
    /** The number of the last edit. */
    latest: number;
    isBatch: boolean;
    /** The document that the page shows after the step. */
    value?: string;
    /** The paths of the resolutions to upload. */
    resolved: string[];
    /** The change to upload, if it does not start from the previous step, but from an earlier read. */
    form?: Pick<Draft, 'sent' | 'value' | 'origin' | 'forms' | 'default' | 'isBlind'> & Pick<Hold, 'unheld'>;
    /** Whether it needs a write of its own, because guards must see the document before and after it. */
    isGuarded?: boolean;
    /** The position of the held change that it repeats. */
    retried?: number;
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
    /** Whether the draft creates or deletes a document that can exist without the device knowing it. */
    isBlind?: boolean;
    /** The pending edits, which lead from `sent` to `value`. */
    steps: Step[];
    /** The copies through which the document was edited. They show it even if it does not match their `where`. */
    copies: string[];
    /** The position of the first step. */
    queued?: number;
    /** The revision at which the draft left the outbox. */
    finished?: number;
    /** The declarations at the last upload. */
    forms?: string;
    /** The changes that were not applied. Except for a batch, they are reported when the draft leaves the outbox. */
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
    guard?: string;
    guarded?: Place & { path: string };
    /** The position of its batch. */
    batch?: number;
    default?: string;
    /** The position of its edit, which a retry keeps. Format 1 had none. */
    position?: number;
    /** The document without any held change, if `before` contains earlier ones. */
    unheld?: { document: unknown };
}

/** The change from `sent` to `value` that a draft's steps up to `step` make. */
export interface Pending extends Draft, Pick<Hold, 'unheld'> {
    step: Step;
    /** The document without that change. */
    reverted?: string;
    resolved: string[];
}

/** What changes in a draft when its steps up to `position` are known to be applied. */
export type Upload = Place &
    Pick<Step, 'position' | 'value' | 'resolved'> &
    Pick<Draft, 'forms' | 'holds' | 'result'> & { origin?: Read };

/** The one write whose outcome is not stored yet. */
export interface Flight {
    uploads: Upload[];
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
    /** Where the stream resumes, after the stored parts. */
    cursor?: string;
    /** Whether the stored parts are a listing, which replaces the copy. */
    isListing?: boolean;
    /** The number of stored parts at which their outdated versions are next removed. */
    partsMax?: number;
    /** The revision and the device's time at which the copy was last complete. */
    written?: number;
    syncedAt?: number;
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
    journal: (Place & { revision: number; isDraftOnly?: boolean })[];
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
    /** The number of the last edit. */
    position: number;
    /** By keyspace. */
    schemas: Map<string, StoredSchema>;
}

export function idOf({ keyspace, key }: Place): string {
    return JSON.stringify([keyspace, key]);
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
