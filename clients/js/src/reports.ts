// Reports: sums, averages, least and greatest values, for each group of documents.

import { type Filter, pathOf, type Where } from './conditions.js';
import type { Json } from './json.js';
import { checkLimit, checkOptions, OPTIONS } from './options.js';
import { type KeyRange, lastPage, selectionOf } from './queries.js';
import type { Transport } from './transport.js';
import type { ReportPage } from './wire.js';

export interface ReportOptions extends KeyRange {
    /** The fields of the groups. Each can end with `:hour`, `:day`, `:week`, `:month` or `:year`. */
    by?: string | readonly string[];
    /** The time zone of the periods in groups and conditions, such as `Europe/Paris`. Default: UTC. */
    zone?: string;
    sum?: string | readonly string[];
    avg?: string | readonly string[];
    min?: string | readonly string[];
    max?: string | readonly string[];
    /** Only this many of the largest groups, by the first of `sum`, `avg`, `min`, `max` and the count. */
    top?: number;
    /** Returns the measures as exact decimal strings, instead of the nearest `number` or a `bigint`. */
    strings?: boolean;
}

/** One group of a report. Each object has the fields as the options name them. */
export interface ReportRow<N = number | bigint> {
    /** An absent value is `null`. */
    group: Record<string, Json>;
    /** The number of documents. */
    count: number;
    sum: Record<string, N>;
    /** This, `min` and `max` have `null` if the group has no value. */
    avg: Record<string, N | null>;
    /** A time is a string. */
    min: Record<string, N | string | null>;
    max: Record<string, N | string | null>;
}

export async function report<N>(
    transport: Transport,
    keyspace: string,
    where: Where | Filter,
    options: ReportOptions,
): Promise<ReportRow<N>[]> {
    const selection = selectionOf(transport, where, checkOptions(options, OPTIONS.report, where));
    const { by, zone, sum, avg, min, max, strings } = options;
    const top = checkLimit(options.top, 'top') === Infinity ? undefined : options.top;
    const paths = Object.entries({ by, sum, avg, min, max }).map(([name, own]) => [name, listed(own).map(pathOf)]);
    const query = { ...selection, ...Object.fromEntries(paths), zone, top, strings };
    const { rows } = await lastPage<ReportPage>(transport, keyspace, 'report', query);
    return rows!.map((row) => ({
        group: named(by, row.group),
        count: row.count,
        sum: named(sum, row.sum),
        avg: named(avg, row.avg),
        min: named(min, row.min),
        max: named(max, row.max),
    }));
}

function listed(fields: ReportOptions['by']): string[] {
    return [fields ?? []].flat();
}

function named<T>(fields: ReportOptions['by'], values: unknown[]): Record<string, T> {
    return Object.fromEntries(listed(fields).map((field, at) => [field, values[at] as T]));
}
