export { Batch, type BatchOptions } from './batch.js';
export type { Bytes, Data } from './bytes.js';
export { Client, connect } from './client.js';
export type { ConnectOptions, Conversion, KeyspaceKind, KeyspaceOptions, RequireOptions } from './client.js';
export { bytes, type Codec, json, text } from './codecs.js';
export {
    absent,
    allOf,
    anyOf,
    atLeast,
    atMost,
    contains,
    element,
    exists,
    greaterThan,
    lessThan,
    mistyped,
    notEqual,
    noneOf,
    oneOf,
    startsWith,
} from './conditions.js';
export type { Defaults, Filter, Operand, Operator, Where } from './conditions.js';
export type { StoredView, View } from './copy.js';
export type { Token } from './credentials.js';
export { Document, Documents, REMOVE } from './documents.js';
export type {
    Candidate,
    DocumentScanOptions,
    EditOptions,
    Page,
    Remnant,
    Resolvers,
    UpdateOptions,
} from './documents.js';
export { elementPath } from './elements.js';
export {
    ConditionFailedError,
    InvalidValueError,
    NoEffectError,
    OpenConflictError,
    OutcomeUnknownError,
    PartialWriteError,
    PolyarchError,
    RejectedError,
    SessionBehindError,
    UnavailableError,
    UnreplicatedError,
} from './errors.js';
export { Handle, Register, type ReplaceOptions, type ScanOptions, type WriteOptions } from './handle.js';
export type { Json, JsonInput, JsonObject, Patch } from './json.js';
export { Counters, Sets, Siblings, Values } from './kinds.js';
export type { ConcurrentDelete, SiblingsOptions, SiblingsRead } from './kinds.js';
export type { DocumentLiveOptions, LiveOptions, LiveQueryOptions } from './live.js';
export type {
    FindOptions,
    Index,
    KeyRange,
    Misfits,
    Plan,
    QueryOptions,
    Total,
    TotalsOptions,
    ValueType,
} from './queries.js';
export type { ReportOptions, ReportRow } from './reports.js';
export type { Ensured, Model } from './schema.js';
export type { StreamOptions } from './streams.js';
export { Transaction } from './transaction.js';
export type { CallOptions } from './transport.js';
export type { Change, Current, WatchEvent, WatchOptions } from './watch.js';
