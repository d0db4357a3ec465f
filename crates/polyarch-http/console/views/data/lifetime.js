// The dialogs that delete a key or change its deadline. Each applies only to the key as it was shown.

/** @import { State, Target } from './entry.js' */
import { describe, send, writeIfUnchanged } from '../../lib/api.js';
import { asMember } from '../../lib/bytes.js';
import { h } from '../../lib/dom.js';
import { keyText, lengthText, timeText } from '../../lib/format.js';
import { dialog, input, labelled } from '../../widgets/controls.js';
import { hint } from '../../widgets/layout.js';
import { discardedValues } from '../../widgets/remnants.js';

const SECONDS_MAX = 2 ** 32 - 1;

/** @type {(target: Target, state: State, pageHasChanged?: () => Promise<boolean>) => void} */
export function deleteKey(target, state, pageHasChanged) {
    const { description, entry } = state;
    const hasLength = !entry && description.length !== null;
    const anyway = input({ type: 'checkbox' });
    async function hasChanged() {
        if (await pageHasChanged?.()) return true;
        // The node compares the length of a Redis collection when it deletes it.
        if (!hasLength || target.keyspace.kind === 'redis') return false;
        const [{ length }] = await describe(target.keyspace.name, [target.place], true);
        return length !== description.length;
    }
    async function remove() {
        if (!anyway.checked && await hasChanged()) {
            throw new Error('The collection has changed since it was shown, so nothing was deleted.');
        }
        const expected = hasLength && !anyway.checked ? String(description.length) : undefined;
        const context = target.keyspace.kind === 'doc' ? undefined : entry?.context ?? undefined;
        await write(target, state, { delete: true, context }, { action: 'delete', expected });
        await target.changed('Deleted.');
    }
    const size = hasLength ? ` with its ${lengthText(description)}` : '';
    dialog('Delete this key?', 'Delete', remove,
        h('p', {}, h('code', {}, keyText(target.place)), ` will be deleted${size} on all members.`),
        entry?.remnants && discardedValues(entry.remnants),
        !entry && h('label', { class: 'row' }, anyway, 'Also if it has changed meanwhile'));
}

/** @type {(target: Target, state: State) => void} */
export function changeDeadline(target, state) {
    const { expires_ms } = state.description;
    const seconds = input({ type: 'number', min: 1, max: SECONDS_MAX, required: true });
    const never = input({ type: 'checkbox', onchange: () => (seconds.disabled = never.checked) });
    async function apply() {
        const ttl = never.checked ? undefined : seconds.valueAsNumber;
        await write(target, state, { ttl, persist: never.checked }, { action: 'expire', ttl });
        await target.changed(never.checked ? 'The key does not expire.' : 'The deadline is set.');
    }
    dialog('Change the deadline', 'Apply', apply,
        hint(expires_ms ? `The key expires at ${timeText(expires_ms)}.` : 'The key has no deadline.'),
        labelled('Expires in (seconds)', seconds),
        expires_ms !== null && h('label', { class: 'row' }, never, 'Never expire'));
}

/** @type {(target: Target, state: State, native: object, redis: object) => Promise<unknown>} */
function write({ keyspace, place }, { description, entry }, native, redis) {
    if (keyspace.kind === 'redis') {
        const expected = entry && asMember('expected', entry.siblings.at(0) ?? {});
        return send('POST', '/redis/edit', { ...place, type: description.type, ...redis, ...expected });
    }
    // Sets and counters have no context.
    if (!entry?.context) return send('POST', '/batch', { edits: [{ ...place, ...native }] });
    return writeIfUnchanged(place, entry, native);
}
