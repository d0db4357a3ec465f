// The requests of queries and totals.

import { type Data, segment, toBase64 } from './bytes.js';
import { conditionsOf, type Defaults, defaultsOf, type Filter, pathOf, sortOf, type Where } from './conditions.js';
import type { ScanOptions } from './handle.js';
import { type Json, stringify } from './json.js';
import { checkLimit, checkOptions, OPTIONS, warnOnce } from './options.js';
import { PAGE_ITEMS_MAX, pages } from './pages.js';
import { readLane } from './queue.js';
import type { Request, Transport } from './transport.js';
import type { FilterInput, FoundPage, QueryProgress, TotalsPage } from './wire.js';

type Route = 'find' | 'totals' | 'report';

/** The keys among which a query searches, and its defaults. */
export type KeyRange = Pick<ScanOptions, 'prefix' | 'start' | 'end'> & { defaults?: Defaults };

export interface FindOptions extends KeyRange {
    /** The field by which the results are ordered. A `-` before it makes the order descending. Default: the key. */
    sort?: string;
    reverse?: boolean;
    /** The query ends after this many documents. */
    limit?: number;
    /** Leaves out this many of the first results, at most 100,000. `after` continues behind them. */
    skip?: number;
    /** The documents have only these fields, and cannot be saved. */
    fields?: readonly string[];
    /** The `next` of a page of the same query. */
    after?: string | null;
    /** With `false`, the query is faster, but its documents cannot be saved. */
    context?: boolean;
}

/** `FindOptions` with several sort fields. */
export interface QueryOptions extends Omit<FindOptions, 'sort'> {
    /** Such as `['stage', '-created']`. */
    sort?: string | readonly string[];
}

export interface TotalsOptions extends KeyRange {
    /** The field whose numbers are added. */
    sum?: string;
    /** The field by whose values the documents are grouped. */
    by?: string;
}

/** The matching documents of one group. */
export interface Total {
    /** The value of the field `by`. It is omitted for the documents without that field. */
    group?: Json;
    count: number;
    /** With the option `sum`: the nearest `number` to the exact sum, or a `bigint` for an integer beyond 2^53. */
    sum?: number | bigint;
}

/** How nodes have served a query. */
export interface Plan {
    /** The paths of the index, or `null` after a scan. */
    index: string[] | null;
    /** The number of documents that were read. */
    examined: number;
}

export type ValueType = 'number' | 'integer' | 'time' | 'text' | 'string' | 'boolean';

/** The stored documents with a value that does not fit its type. The condition `mistyped()` finds them. */
export interface Misfits {
    count: number;
    /** Those of the first few. */
    keys: string[];
    /** False if the node stopped counting after about a second. */
    complete: boolean;
}

/** An index, as one node has it. */
export interface Index {
    paths: string[];
    /** Queries use only an index that is `ready`. A node has `dropped` an index that exceeds its memory limit. */
    state: 'building' | 'ready' | 'dropped';
    /** This and `bytes` are `null` unless the user may read all keys. */
    entries: number | null;
    bytes: number | null;
}

/** Yields the node's pages until they have `limit` items together. A page can be empty. */
export async function* foundPages(
    transport: Transport,
    keyspace: string,
    where: Where | Filter,
    options: QueryOptions,
): AsyncGenerator<FoundPage> {
    const selection = selectionOf(transport, where, checkOptions(options, OPTIONS.find, where));
    const { reverse, context } = options;
    if (options.fields !== undefined && !(Array.isArray(options.fields) && options.fields.length > 0)) {
        throw new TypeError('`fields` must be an array of at least one field');
    }
    const fields = options.fields?.map(pathOf);
    const skip = checkLimit(options.skip ?? 0, 'skip') || undefined;
    const query = Object.assign(selection, sortOf(options.sort), { reverse, context, skip, fields });
    let left = checkLimit(options.limit);
    if (left === 0) return;
    const read = (after: string | undefined, beforeParse: Request['beforeParse']) => {
        const body = Object.assign({ after, limit: Math.min(left, PAGE_ITEMS_MAX) }, query);
        return post<FoundPage>(transport, keyspace, 'find', body, beforeParse);
    };
    for await (const page of pages(read, options.after ?? undefined, left === Infinity)) {
        left -= page.items.length;
        yield page;
        if (left <= 0) return;
    }
}

export async function totals(
    transport: Transport,
    keyspace: string,
    where: Where | Filter,
    options: TotalsOptions,
): Promise<Total[]> {
    const selection = selectionOf(transport, where, checkOptions(options, OPTIONS.totals, where));
    const query = { ...selection, sum: optionalPath(options.sum), by: optionalPath(options.by) };
    return (await lastPage<TotalsPage>(transport, keyspace, 'totals', query)).totals as Total[];
}

/** The page with the result of totals or a report. Until then, the cursor carries the partial result. */
export async function lastPage<T>(transport: Transport, keyspace: string, route: Route, query: object): Promise<T> {
    let page = await post<T & { next: string | null }>(transport, keyspace, route, query);
    while (page.next) page = await post(transport, keyspace, route, { ...query, after: page.next });
    return page;
}

async function post<T>(
    transport: Transport,
    keyspace: string,
    route: Route,
    body: object,
    beforeParse?: Request['beforeParse'],
): Promise<T> {
    const path = `/v1/keyspaces/${segment(keyspace)}/${route}`;
    const request: Request = { method: 'POST', path, body: stringify(body), beforeParse };
    const lane = readLane(keyspace, transport.options.stale);
    const page = await transport.read<T & QueryProgress>(request, lane);
    for (const one of page.warnings ?? []) warnOnce(`${keyspace} ${one.code} ${one.path}`, one.message);
    return page;
}

export function selectionOf(transport: Transport, where: Where | Filter, range: KeyRange): object {
    const { prefix, start, end } = range;
    const bounds = { ...bound('prefix', prefix), ...bound('start', start), ...bound('end', end) };
    const defaults = defaultsOf(range.defaults);
    return { where: ordered(conditionsOf(where)), ...bounds, defaults, stale: transport.options.stale };
}

/** A cursor belongs to the text of its conditions, which therefore must not depend on their order. */
function ordered(conditions: FilterInput[]): FilterInput[] {
    const orderedValue = ({ op, value }: FilterInput) => {
        if (op === 'any') return sorted((value as FilterInput[][]).map(ordered));
        if (op === 'element') return ordered(value as FilterInput[]);
        return op === 'in' || op === 'nin' ? sorted(value as unknown[]) : value;
    };
    return sorted(conditions.map((condition) => ({ ...condition, value: orderedValue(condition) })));
}

function sorted<T>(items: T[]): T[] {
    if (items.length < 2) return items;
    const texts = items.map((item) => ({ item, text: stringify(item) }));
    return texts.sort((one, other) => (one.text < other.text ? -1 : 1)).map(({ item }) => item);
}

function bound(name: keyof KeyRange, key: Data | undefined): object {
    if (key === undefined) return {};
    return typeof key === 'string' ? { [name]: key } : { [`${name}_base64`]: toBase64(key) };
}

function optionalPath(field: string | undefined): string | undefined {
    return field === undefined ? undefined : pathOf(field);
}
