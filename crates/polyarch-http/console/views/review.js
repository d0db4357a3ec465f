// The conflicts of one key: compare, claim, resolve and restore.

/** @import { Conflict, Review, Sibling } from '../types.js' */
/** @import { OpenView, Session } from '../lib/session.js' */
/** @import { Editors } from '../widgets/decision.js' */
/**
 * Sends an action of the review. `decided` has the fields whose typed text the action saves or replaces.
 * @typedef {(action: string, body: object | undefined, outcome: string, decided?: string[]) => Promise<void>} Act
 */
import { keyLink, listKeyspaces, poll, readReview, send, withQuery } from '../lib/api.js';
import { h, show, update } from '../lib/dom.js';
import { fieldText, isKnown, keyText, timeText, visible } from '../lib/format.js';
import { Authors } from '../lib/history.js';
import { button, dialog, toast } from '../widgets/controls.js';
import { abandonedEdits, decisionForm } from '../widgets/decision.js';
import { badge, card, hint, notice, pageHeader, reportIn } from '../widgets/layout.js';
import { remnantValues, remnantsCard } from '../widgets/remnants.js';
import { compared, documentFields, isOfRemnant, stateBadge, valueBlock, writer } from '../widgets/values.js';

const POLL_MS = 2000;

/** @type {OpenView} */
export async function reviewView(session, params, signal) {
    const id = params.get('id') ?? '';
    const first = await readReview(id);
    const isDocument = (await listKeyspaces()).some(({ name, kind }) => name === first.keyspace && kind === 'doc');
    const [errors, claim, decision, typed, remnants, history] =
        Array.from({ length: 6 }, () => h('div', { class: 'stack' }));
    const around = h('div', { class: 'around' });
    const work = h('div', { class: 'review' }, h('div', { class: 'stack' }, decision, remnants, typed), around);
    /** @type {Editors} */
    const editors = new Map();
    const authors = new Authors(signal);
    let shown = '';
    let context = first.context;

    /** @type {Act} */
    async function act(action, body, outcome, decided = []) {
        await send('POST', `/conflicts/${encodeURIComponent(id)}/${action}`, body);
        for (const path of decided) editors.delete(path);
        await refresh();
        toast(outcome);
    }
    /** @param {Review} review */
    async function render(review) {
        const writes = review.conflicts.flatMap(({ values, settled_by }) => [values, settled_by ?? []].flat());
        if (isDocument) await authors.annotate(review, [...writes, ...remnantValues(review)]);
        const undecided = review.conflicts.filter(({ state }) => state === 'open' || state === 'claimed');
        const open = undecided.filter((conflict) => !isOfRemnant(conflict));
        const past = review.conflicts.filter((conflict) => !undecided.includes(conflict));
        update(claim, undecided.length > 0 ? claimNotice(session, undecided[0], act) : currentValue(review));
        update(around, isDocument && undecided.length > 0 && documentCard(review, open));
        update(remnants, remnantsCard(session, review, (decision, outcome) => act('resolve', decision, outcome)));
        update(history, past.length > 0 && card('History', review.has_more && hint('Older conflicts are not shown.'),
            h('ul', { class: 'list' }, past.map((conflict) => pastConflict(session, review, conflict, act)))));
        context = review.context;
        // The form keeps its choices until the values change. Then the user has to choose again.
        const values = JSON.stringify(open.map(({ field, values }) => [field, values.map((value) => value.gtid)]));
        if (values === shown) return;
        shown = values;
        /** @type {(edit: object, decided: string[]) => Promise<void>} */
        const resolve = (edit, decided) => act('resolve', { ...edit, context }, 'Your decision is saved.', decided);
        show(decision, open.length > 0 && decisionForm({ session, isDocument, editors }, open, resolve));
        show(typed, abandonedEdits(editors, decision));
    }
    await render(first);
    const refresh = poll(signal, POLL_MS, async () => render(await readReview(id)), reportIn(errors));
    const trial = withQuery('#/rules', { keyspace: first.keyspace, conflict: id });
    const header = pageHeader(`${visible(first.keyspace)}/${keyText(first)}`,
        h('a', { href: '#/conflicts' }, '← Review queue'),
        isDocument && session.isAdmin && h('a', { class: 'button', href: trial }, 'Try a rule'),
        h('a', { class: 'button', href: keyLink(first.keyspace, first) }, 'Open in Data'));
    return { element: h('div', { class: 'stack' }, header, errors, claim, work, history) };
}

/** @type {(session: Session, conflict: Conflict, act: Act) => HTMLElement} */
function claimNotice(session, { claims }, act) {
    /** @type {(label: string, takeOver: boolean) => HTMLElement | false} */
    const claim = (label, takeOver) =>
        session.mayWrite && button(label, () => act('claim', { take_over: takeOver }, 'Claimed.'));
    const other = claims.find(({ by }) => by !== session.user.name);
    if (other) {
        const text = `Claimed by ${visible(other.by)} until ${timeText(other.until_ms)}.`;
        return notice('warn', text, claim('Take over', true));
    }
    if (claims.length > 0) {
        const release = button('Release', () => act('release', undefined, 'Released.'));
        return notice('info', `Claimed by you until ${timeText(claims[0].until_ms)}.`, release);
    }
    return notice('plain', 'Not claimed. A claim shows others that you are working on it.', claim('Claim', false));
}

/** @type {(review: Review, open: Conflict[]) => HTMLElement} */
function documentCard({ siblings }, open) {
    const content = siblings.length > 0
        ? documentFields(siblings[0], open.map(({ field }) => field))
        : hint('The key does not exist.');
    return card('Document', hint('as reads return it'), content);
}

/** @param {Review} review */
function currentValue({ siblings }) {
    return [
        notice('good', 'This key has no open conflict.'),
        card('Current value', null, siblings.length > 0 ? compared(siblings) : hint('The key does not exist.')),
    ];
}

/** @type {(session: Session, review: Review, conflict: Conflict, act: Act) => HTMLElement} */
function pastConflict(session, { siblings }, conflict, act) {
    const { field, values, settled_by, state } = conflict;
    // Timestamps do not show the winner, because a delete can compete with an earlier one than its own.
    const isOfValue = state === 'merged' && !field;
    /** @param {Sibling} value */
    const hasWon = ({ gtid }) => isOfValue && siblings.some((sibling) => sibling.gtid === gtid);
    /** @param {Sibling} value */
    const restore = (value) => dialog('Restore this value?', 'Restore',
        () => act('restore', { gtid: value.gtid, field: field || undefined }, 'Restored.'),
        h('div', { class: 'candidate' }, valueBlock(value)),
        h('p', {}, 'It replaces the values of this conflict. A later value stays, and is in a new conflict.'));
    // The type of a Redis key is not a value that can be written.
    const mayRestore = session.mayWrite && field !== 'type';
    const bodies = compared(values);
    const candidates = values.map((value, index) => h('div', { class: 'candidate', 'data-key': value.gtid },
        h('div', { class: 'row spread' },
            writer(session, value),
            hasWon(value) && badge('won', 'good'),
            mayRestore && isKnown(value) && button('Restore', () => restore(value))),
        bodies[index],
        !isKnown(value) && hint(h('code', {}, 'polyarch conflicts show'), ' also searches the other members.')));
    return h('li', { class: 'stack', 'data-key': `${field} ${settled_by?.gtid}` },
        h('div', { class: 'row' },
            field && h('code', {}, fieldText(field)), stateBadge(conflict),
            isOfRemnant(conflict) && badge('remnant'), hint(outcomeText(session, conflict))),
        isOfValue && siblings.length === 0 && hint('The key is absent, because a delete or an expired value has won.'),
        h('div', { class: 'candidates' }, candidates));
}

/** @type {(session: Session, conflict: Conflict) => string} */
function outcomeText(session, { settled_by, rule }) {
    if (!settled_by) return `by the rule ${visible(rule ?? 'lww')}`;
    const { reviewer, by, server_id, hlc } = settled_by;
    const time = hlc ? `, ${timeText(parseInt(hlc, 10))}` : '';
    return `by ${visible(reviewer ?? by ?? 'a later write')} on ${session.nameOf(server_id)}${time}`;
}
