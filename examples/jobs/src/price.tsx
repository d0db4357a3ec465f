// An input that is bound to a number. It keeps a text that the store rejects, such as "10,", so that no key is dropped.

import { useState } from 'react';

interface Props {
    value: number | string | undefined;
    write: (text: string) => Promise<void>;
}

export function Price({ value = '', write }: Props) {
    const [rejected, setRejected] = useState<string>();
    const change = (text: string) => {
        setRejected(undefined);
        write(text).catch(() => setRejected(text));
    };
    return (
        <label className="row">
            <span className="grow">Price</span>
            {rejected !== undefined && <span className="badge amber">Not saved</span>}
            <input inputMode="decimal" value={rejected ?? value} onChange={(event) => change(event.target.value)} />
        </label>
    );
}
