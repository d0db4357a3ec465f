// The remnants of a document: what is missing, who wrote the rest, and the dialogs that discard or complete them.

/** @import { Entry, Remnant } from '../types.js' */
/** @import { Session } from '../lib/session.js' */
/** @typedef {(decision: object, outcome: string) => Promise<void>} Resolve */
import { fieldEdits } from '../lib/changes.js';
import { h } from '../lib/dom.js';
import { fieldText } from '../lib/format.js';
import { indented, textsAlong } from '../lib/json.js';
import { button, dialog } from './controls.js';
import { card, hint, table } from './layout.js';
import { preview, valueBlock, valueEditor, writer } from './values.js';

const ROWS_MAX = 200;

/**
 * A card with the remnants of a read, if it has any. Each decision applies to that read.
 * @type {(session: Session, entry: Entry, resolve: Resolve) => HTMLElement | false}
 */
export function remnantsCard(session, { remnants = [], context }, resolve) {
    /** @type {Resolve} */
    const decide = (decision, outcome) => resolve({ ...decision, context }, outcome);
    const label = remnants.length > 1 ? 'Discard all' : 'Discard';
    return remnants.length > 0 && card('Remnants',
        session.mayWrite && button(label, () => discard(remnants, decide), { class: 'danger' }),
        hint('Reads omit these values, because a required field is missing. ',
            'This happens when one site deletes an object while another edits it.'),
        h('ul', { class: 'list remnants' }, remnants.map((remnant) => remnantItem(session, remnant, decide))));
}

/** @param {Entry} entry */
export function remnantValues({ remnants = [] }) {
    return remnants.flatMap(({ fields }) => Object.values(fields).flat().slice(0, ROWS_MAX));
}

/**
 * What a dialog shows of the remnants that its action discards.
 * @param {Remnant[]} remnants
 */
export function discardedValues(remnants) {
    return [
        ...remnants.map((remnant) => h('div', { class: 'candidate' },
            hint(summary(remnant)), valueBlock({ value: indented(remnant.value) }))),
        hint('These edits are discarded on all members. The conflict ledger keeps their values.'),
    ];
}

/** @type {(session: Session, remnant: Remnant, decide: Resolve) => HTMLElement} */
function remnantItem(session, remnant, decide) {
    const values = Object.entries(remnant.fields).flatMap(([path, all]) => all.map((value) => ({ path, value })));
    const rows = values.slice(0, ROWS_MAX).map(({ path, value }) => ({
        key: path + value.gtid,
        cells: [h('code', {}, fieldText(path)), preview(value), writer(session, value)],
    }));
    const name = { 'aria-label': `Complete ${fieldText(remnant.path) || 'the document'}` };
    return h('li', { class: 'stack', 'data-key': remnant.path },
        h('div', { class: 'row spread' },
            h('p', {}, summary(remnant)),
            session.mayWrite && button('Complete', () => complete(remnant, decide), name)),
        table(['Field', 'Value', 'Written by'], rows),
        values.length > ROWS_MAX && hint(`Only the first ${ROWS_MAX} values are listed.`));
}

/** @param {Remnant} remnant */
function summary({ path, missing }) {
    const subject = path ? h('code', {}, fieldText(path)) : 'The document';
    return [subject, ' is missing ', h('code', {}, fieldText(missing)), '.'];
}

/** @type {(remnants: Remnant[], decide: Resolve) => void} */
function discard(remnants, decide) {
    const title = remnants.length > 1 ? `Discard ${remnants.length} remnants?` : 'Discard this remnant?';
    dialog(title, 'Discard', () => decide({ discard: true }, 'Discarded.'), discardedValues(remnants));
}

/** @type {(remnant: Remnant, decide: Resolve) => void} */
function complete(remnant, decide) {
    const editor = valueEditor(remnant, true);
    const missing = fieldText(remnant.missing);
    // The value shows the id in an element's path and the changes of a sum, although neither is a stored member.
    const member = remnant.missing.slice(remnant.path.length);
    const shown = textsAlong(remnant.value, member).at(member.split('/').length - 1);
    function save() {
        if (shown !== undefined && !editor.isEdited()) {
            return decide({ fields: [{ path: remnant.missing, value: shown }] }, 'Completed.');
        }
        const edits = fieldEdits(...editor.texts()) ?? [{ path: '', ...editor.read() }];
        if (!editor.isEdited() || edits.length === 0) throw new Error(`Add \`${missing}\` to the value.`);
        const fields = edits.map(({ path, value }) => ({ path: remnant.path + path, value }));
        return decide({ fields }, 'Completed.');
    }
    const advice = shown === undefined
        ? ' Add the missing fields, so that reads return it again.'
        : ' Reads will return it with these values. Add any other missing fields.';
    dialog('Complete this remnant', 'Complete', save, h('p', {}, summary(remnant), advice), editor.element);
}
