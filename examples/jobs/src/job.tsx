// One job. Each control edits the plain document, and schema.toml declares how edits merge.

import type { LocalDocuments, Store } from 'polyarch/offline';
import { useDocument } from 'polyarch/react';
import { memo } from 'react';
import { Details } from './details';
import { Price } from './price';

const STEPS = ['Isolate the supply', 'Clean the filter', 'Test for leaks'];
const PARTS = ['Gasket', 'Valve'];

export interface Job {
    title: string;
    phone?: string;
    due?: string;
    /** The key of the next visit. */
    followUp?: string;
    note?: string;
    /** A string while it is typed, as in "10.". */
    price?: number | string;
    /** The steps that are done. */
    checklist?: string[];
    parts?: Record<string, number>;
}

interface Props {
    id: string;
    store: Store;
    jobs: LocalDocuments<Job>;
}

export const JobCard = memo(function JobCard({ id, store, jobs }: Props) {
    const { value, conflicts, isPending } = useDocument(jobs, id);
    if (!value) return null;
    const { title, note = '', checklist = [], parts = {} } = value;
    const edit = (change: (job: Job) => void) => void jobs.edit(id, change);
    const tick = (step: string, isDone: boolean) => edit((job) => {
        job.checklist = (job.checklist ?? []).filter((other) => other !== step);
        if (isDone) job.checklist.push(step);
    });
    const count = (part: string, amount: number) => edit((job) => {
        job.parts ??= {};
        job.parts[part] = (job.parts[part] ?? 0) + amount;
    });
    const write = (text: string) => edit((job) => (job.note = text));
    // With a batch, no site has the link without the job.
    const planFollowUp = () => {
        const key = `${id}/follow-up`;
        return store
            .batch()
            .update(jobs, key, () => ({ title: `Follow-up: ${title}`, phone: value.phone }))
            .edit(jobs, id, (job) => (job.followUp = key))
            .commit();
    };
    return (
        <article aria-label={title}>
            <div className="row">
                <h2 className="grow">{title}</h2>
                {isPending && <span className="badge amber">Pending</span>}
                <button onClick={() => void jobs.delete(id)}>Delete</button>
            </div>
            <Details id={id} jobs={jobs} />
            <h3>Checklist</h3>
            {STEPS.map((step) => (
                <label key={step} className="row">
                    <input
                        type="checkbox"
                        checked={checklist.includes(step)}
                        onChange={(event) => tick(step, event.target.checked)}
                    />
                    {step}
                </label>
            ))}
            <h3>Used parts</h3>
            {PARTS.map((part) => (
                <div key={part} className="row">
                    <span className="grow">{part}</span>
                    <button aria-label={`Return ${part}`} disabled={!parts[part]} onClick={() => count(part, -1)}>
                        −
                    </button>
                    <output>{parts[part] ?? 0}</output>
                    <button aria-label={`Use ${part}`} onClick={() => count(part, 1)}>+</button>
                </div>
            ))}
            {!conflicts['/price'] && (
                <Price value={value.price} write={(text) => jobs.edit(id, (job) => (job.price = text || undefined))} />
            )}
            <h3>Note</h3>
            {!conflicts['/note'] && (
                <textarea aria-label="Note" rows={3} value={note} onChange={(event) => write(event.target.value)} />
            )}
            {Object.entries(conflicts).map(([path, candidates]) => (
                <div key={path} className="notice amber">
                    <b>Which value of “{path.slice(1)}” should stay?</b>
                    {candidates.map((one) => (
                        <div key={one.gtid} className="row">
                            <p className="grow">{String(one.value)}</p>
                            <button onClick={() => void jobs.resolve(id, { [path]: () => one.value })}>Keep</button>
                        </div>
                    ))}
                </div>
            ))}
            <button disabled={Boolean(value.followUp)} onClick={() => void planFollowUp()}>Plan a follow-up</button>
        </article>
    );
});
