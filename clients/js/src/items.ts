// The two forms of a key that was read. A lean document is plain JSON; in the full form, it is the text of a sibling.

import { stringify } from './json.js';
import type { ListedKey, SiblingObject } from './wire.js';

/** What a read requests. */
export type Form = 'full' | 'lean' | 'lean-without-context';

export const JSON_HEADERS = headersByForm('application/json');
const EVENT_HEADERS = headersByForm('text/event-stream');

export function eventHeaders(form: Form, inParts = false): Record<string, string> | undefined {
    const headers = EVENT_HEADERS[form];
    return inParts ? { Accept: `${headers?.Accept ?? 'text/event-stream'}; parts=true` } : headers;
}

export function isPresent(item: ListedKey): boolean {
    return item.document !== undefined || Boolean(item.siblings?.length);
}

/** For an item that is kept or decoded twice: a lean one shares its document with the program, which can change it. */
export function fullForm(item: ListedKey): ListedKey {
    if (item.siblings) return item;
    const { document, conflicts = {}, ...others } = item;
    return { ...others, siblings: siblingsOf(document === undefined ? undefined : stringify(document)), conflicts };
}

/** The siblings of a document with this text, whose write is not known. */
export function siblingsOf(text: string | undefined): SiblingObject[] {
    return text === undefined ? [] : [{ value: text, gtid: '', hlc: '', server_id: 0 }];
}

function headersByForm(mediaType: string): Record<Form, Record<string, string> | undefined> {
    return {
        full: undefined,
        lean: { Accept: `${mediaType}; form=lean` },
        'lean-without-context': { Accept: `${mediaType}; form=lean; context=false` },
    };
}
