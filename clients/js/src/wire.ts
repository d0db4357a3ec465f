// The JSON objects of the HTTP API. A test compares each with the schema of the same name in the OpenAPI document.

export interface KeyText {
    key?: string;
    key_base64?: string;
}

export interface ValueText {
    value?: string;
    value_base64?: string;
}

export interface SiblingObject extends ValueText {
    expires_ms?: number | null;
    gtid: string;
    hlc: string;
    server_id: number;
}

export interface DeleteObject {
    gtid: string;
    hlc: string;
    server_id: number;
}

export interface CandidateObject {
    value: unknown;
    gtid: string;
    hlc: string;
    server_id: number;
}

export interface RemnantObject {
    path: string;
    missing: string;
    value: unknown;
    fields: { [path: string]: CandidateObject[] };
}

export interface ExplainedFieldObject {
    path: string;
    siblings: SiblingObject[];
}

export interface ListedKey extends KeyText {
    siblings?: SiblingObject[];
    document?: unknown;
    context?: string | null;
    conflicts?: { [path: string]: CandidateObject[] };
    types?: string[][];
}

export interface Record extends ListedKey {
    expires_ms?: number | null;
    deletes?: DeleteObject[];
    remnants?: RemnantObject[];
    fields?: ExplainedFieldObject[];
}

export interface KeyPage {
    items: ListedKey[];
    next: string | null;
}

export interface FilterInput {
    path: string;
    op: string;
    value?: unknown;
}

export interface WarningObject {
    path: string;
    code: string;
    message: string;
}

export interface QueryProgress {
    warnings?: WarningObject[];
}

export interface FoundPage {
    items: ListedKey[];
    next: string | null;
    index: string[] | null;
    examined: number;
}

export interface ReportRowObject {
    group: unknown[];
    count: number;
    sum: unknown[];
    avg: unknown[];
    min: unknown[];
    max: unknown[];
}

export interface ReportPage {
    rows: ReportRowObject[] | null;
}

export interface TotalsPage {
    totals: unknown[] | null;
    next: string | null;
}

export interface FieldInput {
    path: string;
    value?: string;
    add?: number | bigint;
    default?: string;
    object_defaults?: { [path: string]: string };
}

export interface EditInput extends KeyText, ValueText {
    keyspace: string;
    context?: string;
    read_id?: string;
    fields?: FieldInput[];
    document?: unknown;
    patch?: unknown;
    delete?: boolean;
    increment?: number | bigint;
    add_base64?: string[];
    remove_base64?: string[];
    ttl?: number;
    persist?: boolean;
    keep_ttl?: boolean;
}

export interface ConditionInput extends KeyText, ValueText {
    keyspace: string;
    absent?: boolean;
    context?: string;
}

export interface BatchInput {
    edits: EditInput[];
    conditions?: ConditionInput[];
    local?: boolean;
}

export interface Caller {
    server_id: number;
    limits: { key_bytes_max: number; value_bytes_max: number; changes_max: number; write_set_bytes_max: number };
}

export interface StateObject {
    items: ListedKey[];
    gone: KeyText[];
    order?: KeyText[];
    token: string;
}

export interface CurrentObject {
    siblings: SiblingObject[];
    expires_ms?: number | null;
    omitted?: boolean;
}

export interface ChangeObject extends KeyText, ValueText {
    op: string;
    field?: string;
    supersedes: string[];
    current?: CurrentObject | null;
}

export interface WatchObject {
    cursor: string;
    gtid: string;
    hlc: string;
    token: string;
    changes: ChangeObject[];
}

export interface ProblemObject {
    code: string;
    status: number;
    detail: string;
    reason?: string;
    guard?: string;
    path?: string;
    keyspace?: string;
    key?: string;
}

export interface Keyspace {
    kind: string;
    certified: boolean;
    strict?: boolean;
}
