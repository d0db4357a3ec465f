// One key: its type, length and deadline, and the part that shows and edits its content. It follows changes.

/** @import { Controls, Description, Entry, Key, Keyspace } from '../../types.js' */
/** @import { Session } from '../../lib/session.js' */
/**
 * What the parts of the view share.
 * @typedef {object} Target
 * @property {Session} session
 * @property {Keyspace} keyspace
 * @property {Key & { keyspace: string }} place The members by which a request names the key.
 * @property {boolean} mayWrite It is false for an entry of a history.
 * @property {() => Promise<void>} refresh Reads the key again.
 * @property {(outcome: string) => Promise<void>} changed Reports a write.
 */
/** @typedef {{ description: Description, entry?: Entry }} State A collection has no `entry`. */
/**
 * @typedef {object} Part
 * @property {HTMLElement} element
 * @property {(state: State) => unknown} load
 * @property {() => boolean} [isEdited]
 * @property {() => Promise<HTMLElement | undefined>} [placeholder] What to show while the first `load` takes long.
 * @property {() => () => Promise<boolean>} [remember] Returns a check of whether what is shown now has changed.
 */
import { ApiError, describe, hasStatus, keyLink, poll, readKey, send } from '../../lib/api.js';
import { bytesOf } from '../../lib/bytes.js';
import { h, show, update } from '../../lib/dom.js';
import { keyText, lengthText, shortened, timeText } from '../../lib/format.js';
import { Authors, documentKeyOf } from '../../lib/history.js';
import { button, toast } from '../../widgets/controls.js';
import { badge, card, hint, loading, notice, reportIn } from '../../widgets/layout.js';
import { remnantValues, remnantsCard } from '../../widgets/remnants.js';
import { COLLECTIONS, collectionPart } from './collection.js';
import { conflictNotice, explanation, hasConflicts, listedValues } from './explain.js';
import { changeDeadline, deleteKey } from './lifetime.js';
import { timeline } from './timeline.js';
import { counterPart, valuePart } from './value.js';

const POLL_MS = 2000;
const PLACEHOLDER_AFTER_MS = 200;
const TITLE_LENGTH_MAX = 500;

/**
 * @param {Session} session
 * @param {Keyspace} keyspace
 * @param {Key} key
 * @param {{ type: string | null, controls: Controls, signal: AbortSignal, listChanged: () => unknown }} options
 *     `type` is that of a new Redis key.
 */
export function entryView(session, keyspace, key, { type: newType, controls, signal, listChanged }) {
    const place = { keyspace: keyspace.name, ...key };
    const actions = h('div', { class: 'row' });
    const facts = h('div', { class: 'stack' });
    const body = h('div', {}, loading());
    const remnants = h('div');
    const explained = h('div');
    const [errors, countErrors] = [h('div'), h('div')];
    const { history, history_of } = controls;
    const mayWrite = session.mayWrite && !history_of;
    const changes = history && timeline(session, history.into, key, signal);
    const authors = history && new Authors(signal);
    /** @type {Target} */
    const target = { session, keyspace, place, mayWrite, refresh: () => refresh(), changed };
    /** @type {State | undefined} */
    let state;
    /** @type {Description | undefined} */
    let counted;
    /** @type {{ shape: string, part: Part } | undefined} */
    let current;
    /** @type {Entry | undefined} */
    let stored;
    let explains = false;

    /** @type {(explain: boolean) => Promise<Entry>} */
    async function read(explain) {
        try {
            return await readKey(place, explain);
        } catch (error) {
            // An explanation has each value twice.
            const isTooLong = hasStatus(error, 413) || (error instanceof ApiError && error.code === 'record-too-long');
            if (explain && isTooLong) return read(false);
            throw error;
        }
    }
    async function load() {
        const [description] = await describe(keyspace.name, [key], false);
        // An absent key keeps its table, so that an element can be added again.
        const type = description.type ?? current?.shape ?? (keyspace.kind === 'set' ? 'set' : newType ?? '');
        const shape = Object.hasOwn(COLLECTIONS, type) ? type : 'value';
        const isFirst = !state;
        const hasNewType = state?.description.type !== description.type;
        const entry = shape === 'value' ? await read(keyspace.kind !== 'counter') : undefined;
        if (entry) await authors?.annotate(place, [...remnantValues(entry), ...listedValues(entry, explains)]);
        if (!current || (current.shape !== shape && !current.part.isEdited?.())) {
            const single = keyspace.kind === 'counter' ? counterPart : valuePart;
            current = { shape, part: shape === 'value' ? single(target) : collectionPart(target, shape) };
        }
        // A collection of an active-active database can hide another type, which only its explanation shows.
        const mayHide = keyspace.kind === 'redis' && !keyspace.certified && (hasNewType || hasConflicts(stored));
        if (entry || explains) stored = entry ?? await read(true);
        else stored = mayHide ? await read(true).catch(() => undefined) : undefined;
        state = { description, entry };
        render();
        if (hasNewType) recount();
        if (hasNewType && !isFirst) listChanged();
        await fill(current.part, state);
    }
    /** @type {(part: Part, state: State) => Promise<void>} */
    async function fill(part, state) {
        const isAwaited = () => current?.part === part && body.firstChild !== part.element;
        async function bridge() {
            // The load reports any error.
            const placeholder = isAwaited() && await part.placeholder?.().catch(() => undefined);
            if (placeholder && isAwaited()) show(body, placeholder);
        }
        const timer = setTimeout(bridge, PLACEHOLDER_AFTER_MS);
        try {
            await part.load(state);
        } finally {
            clearTimeout(timer);
        }
        if (isAwaited()) show(body, part.element);
    }
    async function count() {
        if (!state?.description.type || state.entry) return;
        [counted] = await describe(keyspace.name, [key], true);
        render();
    }
    function render() {
        if (!state) return;
        const { entry } = state;
        const { type, expires_ms } = state.description;
        const description = !entry && counted?.type === type ? counted : state.description;
        const shown = { description: { ...description, expires_ms }, entry };
        const remove = () => deleteKey(target, shown, current?.part.remember?.());
        const mayChange = type !== null && mayWrite;
        const mayDelete = type !== null && (mayWrite || session.isAdmin);
        const canExpire = keyspace.kind === 'redis' || !(keyspace.certified || /^(set|counter)$/.test(keyspace.kind));
        const canExplain = type !== null && !/^(set|counter)$/.test(keyspace.kind);
        update(actions,
            canExplain && button('Explain', toggle, { 'data-key': 'explain', 'aria-expanded': `${explains}` }),
            mayChange && canExpire && button('Deadline', () => changeDeadline(target, shown), { 'data-key': 'ttl' }),
            mayDelete && button('Delete', remove, { 'data-key': 'delete', class: 'danger' }));
        const never = canExpire && hint('No deadline');
        const deadline = expires_ms ? badge(`Expires at ${timeText(expires_ms)}`, 'warn') : never;
        const absence = entry?.remnants ? 'This key does not exist, but has a remnant.' : 'This key does not exist.';
        update(facts,
            type === null
                ? notice('info', `${absence}${mayWrite ? ' A write creates it.' : ''}`)
                : h('div', { class: 'row' }, badge(type, 'info'), hint(lengthText(description)), deadline),
            history_of && notice('plain', 'An entry of a history cannot be edited.',
                h('a', { href: keyLink(history_of, documentKeyOf(key)) }, 'Open its document')),
            type !== null && stored && conflictNotice(target, stored));
        update(remnants, entry && remnantsCard(session, entry, resolve));
        update(explained, explains && canExplain && stored && explanation(session, stored));
    }
    /** @type {(decision: object, outcome: string) => Promise<void>} */
    async function resolve(decision, outcome) {
        const base64 = btoa(`${keyspace.name}/${bytesOf(key)}`);
        const id = base64.replaceAll('+', '-').replaceAll('/', '_').replaceAll('=', '');
        await send('POST', `/conflicts/${id}/resolve`, decision);
        await changed(outcome);
    }
    function toggle() {
        explains = !explains;
        return refresh();
    }
    /** @param {string} outcome */
    async function changed(outcome) {
        await refresh();
        recount();
        changes?.refresh();
        listChanged();
        toast(outcome);
    }
    const refresh = poll(signal, POLL_MS, load, reportIn(errors));
    // Counting has its own poll, because it can wait for the index of a large collection.
    const recount = poll(signal, POLL_MS, count, reportIn(countErrors));
    const title = shortened(keyText(key), TITLE_LENGTH_MAX);
    return h('div', { class: 'stack' },
        card(title, actions, errors, countErrors, facts, body), remnants, explained, changes?.elements);
}
