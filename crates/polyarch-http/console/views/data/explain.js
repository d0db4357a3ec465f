// What is stored of a key: its conflicts, and behind "Explain" each value with its writer.

/** @import { Entry, Field, Sibling } from '../../types.js' */
/** @import { Session } from '../../lib/session.js' */
/** @import { Target } from './entry.js' */
import { withQuery } from '../../lib/api.js';
import { isInRemnant, isOfChanges } from '../../lib/changes.js';
import { h } from '../../lib/dom.js';
import { counted, fieldText, visible } from '../../lib/format.js';
import { badge, card, hint, notice, table } from '../../widgets/layout.js';
import { compared, preview, writer } from '../../widgets/values.js';

const ROWS_MAX = 200;

/**
 * The fields or siblings that need a decision, if there are any.
 * @type {(target: Target, entry: Entry) => HTMLElement | false}
 */
export function conflictNotice({ session, keyspace, place }, entry) {
    const open = undecidedFields(entry);
    const query = { state: 'open,claimed,merged,settled', keyspace: keyspace.name, key: place.key };
    const review = h('a', { href: withQuery('#/conflicts', query) }, 'Review');
    const isDocument = keyspace.kind === 'doc';
    const subject = isDocument ? `conflicting values in ${counted(open.length, 'field')}` : 'conflicting values';
    // The paths of a Redis key are internal.
    const items = keyspace.kind === 'redis' ? [] : open.slice(0, ROWS_MAX).map(({ path, siblings }) =>
        h('li', { class: 'stack', 'data-key': path },
            path && h('code', {}, h('mark', {}, fieldText(path))),
            candidates(session, siblings, isDocument)));
    return open.length > 0 && h('div', { class: 'stack', 'data-key': 'conflicts' },
        notice('warn', `This key has ${subject}.`, review),
        h('ul', { class: 'list conflicting', 'aria-label': 'Conflicting values' }, items));
}

/**
 * The deletes of an `mv` key conflict with its values, and no explanation has them.
 * @type {(entry: Entry) => { path: string, siblings: Sibling[] }[]}
 */
function undecidedFields(entry) {
    const { siblings, deletes = [], fields = [] } = entry;
    if (deletes.length === 0) return fields.filter((field) => isUndecided(field) && !isInRemnant(entry, field.path));
    /** @type {Sibling[]} */
    const deleted = deletes.map((write) => ({ ...write, deleted: true }));
    return [{ path: '', siblings: [...siblings, ...deleted] }];
}

/** @type {(session: Session, siblings: Sibling[], isDocument: boolean) => HTMLElement} */
function candidates(session, siblings, isDocument) {
    const areWholeObjects = isDocument && siblings.every(({ value }) => value?.startsWith('{"'));
    const bodies = areWholeObjects ? compared(siblings) : siblings.map(preview);
    return h('div', { class: 'candidates' }, siblings.map((sibling, index) =>
        h('div', { class: 'candidate' }, bodies[index], writer(session, { ...sibling, gtid: '' }))));
}

/** @type {(session: Session, entry: Entry) => HTMLElement} */
export function explanation(session, entry) {
    const { fields = [] } = entry;
    const first = fields.some((field) => field.path !== '') ? 0 : 1;
    const values = fields.flatMap((field) => field.siblings.map((sibling) => ({ field, sibling })));
    const rows = values.slice(0, ROWS_MAX).map(({ field, sibling }) => ({
        key: `${field.path} ${field.rule} ${sibling.gtid}`,
        cells: [
            h('code', {}, fieldText(field.path)),
            h('div', { class: 'row' }, preview(sibling), outcomeBadge(entry, field, sibling)),
            writer(session, sibling),
        ].slice(first),
    }));
    return card('Stored values', values.length > ROWS_MAX && hint(`Only the first ${ROWS_MAX} are listed.`),
        table(['Field', 'Value', 'Written by'].slice(first), rows));
}

/** @type {(entry: Entry, field: Field, sibling: Sibling) => HTMLElement | false} */
function outcomeBadge(entry, field, sibling) {
    if (isOfChanges(field)) return badge('included in the sum');
    if (isInRemnant(entry, field.path)) return badge('remnant', 'warn');
    if (field.outcome === 'merged') {
        if (field.rule && field.rule !== 'lww') return badge(`merged by ${visible(field.rule)}`);
        const hasWon = sibling.value === field.value && sibling.value_base64 === field.value_base64;
        return hasWon ? badge('won', 'good') : badge('lost');
    }
    return isUndecided(field) && badge(field.outcome === 'hidden' ? 'hidden' : 'conflict', 'warn');
}

/**
 * The values that the page lists with their authors. A node's share of a sum can have many, so it has none.
 * @type {(entry: Entry, explains: boolean) => Sibling[]}
 */
export function listedValues({ fields = [] }, explains) {
    const conflicting = fields.filter(isUndecided).slice(0, ROWS_MAX).flatMap((field) => field.siblings);
    const written = fields.filter((field) => !isOfChanges(field));
    const explained = explains ? written.flatMap((field) => field.siblings).slice(0, ROWS_MAX) : [];
    return [...conflicting, ...explained];
}

/** @param {Entry | undefined} entry */
export function hasConflicts(entry) {
    return entry?.fields?.some(isUndecided) ?? false;
}

/** @param {Field} field */
function isUndecided({ outcome }) {
    return outcome !== 'agreed' && outcome !== 'merged';
}
