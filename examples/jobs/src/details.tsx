// A form with a Save button. It keeps the read from which it was opened, so `save` writes only what the user changed.

import type { LocalDocument, LocalDocuments } from 'polyarch/offline';
import { useDocument } from 'polyarch/react';
import { useState } from 'react';
import type { Job } from './job';

export function Details({ id, jobs }: { id: string; jobs: LocalDocuments<Job> }) {
    const current = useDocument(jobs, id);
    const [opened, setOpened] = useState<LocalDocument<Job | undefined>>();
    const job = opened?.value;
    if (!job) {
        const { phone = 'No phone', due } = current.value ?? {};
        return (
            <div className="row">
                <span className="grow">{phone} · {due ? `due ${due}` : 'no date'}</span>
                <button onClick={() => setOpened(current)}>Edit</button>
            </div>
        );
    }
    const save = async (form: FormData) => {
        // An empty input has the value "", which is no time.
        const field = (name: string) => String(form.get(name)) || undefined;
        await jobs.save(opened, { ...job, phone: field('phone'), due: field('due') });
        setOpened(undefined);
    };
    return (
        <form className="details" action={(form) => void save(form)}>
            <input name="phone" type="tel" aria-label="Phone" placeholder="Phone" defaultValue={job.phone} />
            <input name="due" type="date" aria-label="Due" defaultValue={job.due} />
            <button type="button" onClick={() => setOpened(undefined)}>Cancel</button>
            <button className="primary">Save</button>
        </form>
    );
}
