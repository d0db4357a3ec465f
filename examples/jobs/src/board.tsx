// The status, the held changes and the list of jobs.

import type { HeldChange, LocalDocuments, Store } from 'polyarch/offline';
import { useDocuments, useHeld, useList, useStatus } from 'polyarch/react';
import { useState } from 'react';
import { type Job, JobCard } from './job';

const PAGE_JOBS = 10;
const TIME = new Intl.DateTimeFormat(undefined, { dateStyle: 'medium', timeStyle: 'short' });

interface Props {
    store: Store;
    user: string;
    team: string;
    setOffline(isOffline: boolean): void;
}

export function Board({ store, user, team, setOffline }: Props) {
    const jobs = useDocuments<Job>(store, 'jobs', { prefix: `${team}/` });
    const { pending, isLoading, syncedAt, waitingFor, error } = useStatus(store);
    const held = useHeld(store);
    const all = useList(jobs);
    const [limit, setLimit] = useState(PAGE_JOBS);
    if (!jobs) return null;
    const isOffline = waitingFor === 'network';
    const done = held.length > 0 ? `${held.length} held` : 'All changes saved';
    const progress = pending > 0 ? `${pending} to upload` : done;
    const badge = error || pending || held.length ? 'badge amber' : 'badge';
    const add = (form: FormData) => {
        return jobs.update(`${team}/${crypto.randomUUID()}`, () => ({ title: String(form.get('title')) }));
    };
    const logOut = async () => {
        const force = pending + held.length > 0;
        if (force && !confirm('Some changes are only on this device. Discard them, and log out?')) return;
        await store.erase({ force });
        location.assign('/');
    };
    return (
        <>
            <header className="row">
                <h1>Field jobs</h1>
                <span id="status" className={badge} title={error?.message}>
                    {isOffline && 'Offline · '}{waitingFor === 'login' && 'Not logged in · '}
                    {isLoading ? 'Loading' : progress}
                </span>
                <small className="updated">{syncedAt && `Updated ${TIME.format(syncedAt)}`}</small>
                <label className="row">
                    <input type="checkbox" onChange={(event) => setOffline(event.target.checked)} />Work offline
                </label>
                <button className="link" onClick={() => void logOut()}>Log out {user}</button>
            </header>
            <main>
                {error && !isOffline && <p className="notice red" role="alert">{error.message}</p>}
                {held.map((change) => <Held key={change.id} change={change} jobs={jobs} />)}
                {all.slice(0, limit).map(({ key }) => <JobCard key={key} id={key} store={store} jobs={jobs} />)}
                {all.length > limit && (
                    <button onClick={() => setLimit(limit + PAGE_JOBS)}>More of {all.length}</button>
                )}
                <form className="row" action={add}>
                    <input className="grow" name="title" aria-label="New job" placeholder="New job" required />
                    <button className="primary">Add</button>
                </form>
            </main>
        </>
    );
}

function Held({ change, jobs }: { change: HeldChange; jobs: LocalDocuments<Job> }) {
    const { key, path, before, after, reason, message } = change;
    const job = path === '' ? ((after ?? before) as unknown as Job) : jobs.peek(key).value;
    const contested = after === undefined ? 'Delete anyway' : 'Use mine';
    const action = { deleted: 'Restore', contested, rejected: 'Retry', unknown: 'Repeat' }[reason];
    return (
        <div className="notice red row" role="alert">
            <p className="grow">
                <b>Your change of “{job?.title ?? key}” is held:</b> {message}.
                {path !== '' && `\n${path}: ${JSON.stringify(after)}`}
            </p>
            <button onClick={() => void change.retry()}>{action}</button>
            <button onClick={() => void change.dismiss()}>Dismiss</button>
        </div>
    );
}
