// The conflicts of one key: compare, claim, resolve and restore.

/** @import { Conflict, Review, Sibling } from '../types.js' */
/** @import { OpenView, Session } from '../lib/session.js' */
/** @import { Editors } from '../widgets/decision.js' */
/** @typedef {(action: string, body: object | undefined, outcome: string) => Promise<void>} Act */
import { get, keyLink, listKeyspaces, poll, send, withQuery } from '../lib/api.js';
import { h, show, update } from '../lib/dom.js';
import { isKnown, keyText, timeText, visible } from '../lib/format.js';
import { button, dialog, toast } from '../widgets/controls.js';
import { decisionForm } from '../widgets/decision.js';
import { card, hint, notice, pageHeader, reportIn } from '../widgets/layout.js';
import { compared, stateBadge, valueBlock, writer } from '../widgets/values.js';

const POLL_MS = 2000;

/** @type {OpenView} */
export async function reviewView(session, params, signal) {
    const path = `/conflicts/${encodeURIComponent(params.get('id') ?? '')}`;
    /** @type {Review} */
    const first = await get(path);
    const isDocument = (await listKeyspaces()).some(({ name, kind }) => name === first.keyspace && kind === 'doc');
    const [errors, claim, decision, history] = Array.from({ length: 4 }, () => h('div', { class: 'stack' }));
    /** @type {Editors} */
    const editors = new Map();
    let shown = '';
    let context = first.context;

    /** @type {Act} */
    async function act(action, body, outcome) {
        await send('POST', `${path}/${action}`, body);
        await refresh();
        toast(outcome);
    }
    /** @param {Review} review */
    function render(review) {
        const open = review.conflicts.filter(({ state }) => state === 'open' || state === 'claimed');
        const past = review.conflicts.filter((conflict) => !open.includes(conflict));
        update(claim, open.length > 0 ? claimNotice(session, open[0], act) : currentValue(review));
        update(history, past.length > 0 && card('History', review.has_more && hint('Older conflicts are not shown.'),
            h('ul', { class: 'list' }, past.map((conflict) => pastConflict(session, conflict, act)))));
        context = review.context;
        // The form keeps its choices until the values change. Then the user has to choose again.
        const values = JSON.stringify(open.map(({ field, values }) => [field, values.map((value) => value.gtid)]));
        if (values === shown) return;
        shown = values;
        /** @param {object} edit */
        const resolve = (edit) => act('resolve', { ...edit, context }, 'Your decision is saved.');
        show(decision, open.length > 0 && decisionForm({ session, isDocument, editors }, open, resolve));
    }
    render(first);
    const refresh = poll(signal, POLL_MS, async () => render(await get(path)), reportIn(errors));
    const trial = withQuery('#/rules', { keyspace: first.keyspace, conflict: params.get('id') });
    const header = pageHeader(`${visible(first.keyspace)}/${keyText(first)}`,
        h('a', { href: '#/conflicts' }, '← Review queue'),
        isDocument && session.isAdmin && h('a', { class: 'button', href: trial }, 'Try a rule'),
        h('a', { class: 'button', href: keyLink(first.keyspace, first) }, 'Open in Data'));
    return { element: h('div', { class: 'stack' }, header, errors, claim, decision, history) };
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

/** @param {Review} review */
function currentValue({ siblings }) {
    return [
        notice('good', 'This key has no open conflict.'),
        card('Current value', null, siblings.length > 0 ? compared(siblings) : hint('The key does not exist.')),
    ];
}

/** @type {(session: Session, conflict: Conflict, act: Act) => HTMLElement} */
function pastConflict(session, conflict, act) {
    const { field, values, settled_by } = conflict;
    /** @param {Sibling} value */
    const restore = (value) => dialog('Restore this value?', 'Restore',
        () => act('restore', { gtid: value.gtid, field: field || undefined }, 'Restored.'),
        h('div', { class: 'candidate' }, valueBlock(value)),
        h('p', {}, 'It replaces the current value, which the ledger keeps only if it was part of a conflict.'));
    // The type of a Redis key is not a value that can be written.
    const mayRestore = session.mayWrite && field !== 'type';
    const bodies = compared(values);
    const candidates = values.map((value, index) => h('div', { class: 'candidate', 'data-key': value.gtid },
        h('div', { class: 'row spread' },
            writer(session, value),
            mayRestore && isKnown(value) && button('Restore', () => restore(value))),
        bodies[index],
        !isKnown(value) && hint(h('code', {}, 'polyarch conflicts show'), ' also searches the other members.')));
    return h('li', { class: 'stack', 'data-key': `${field} ${settled_by?.gtid}` },
        h('div', { class: 'row' },
            field && h('code', {}, visible(field)), stateBadge(conflict), hint(outcomeText(session, conflict))),
        h('div', { class: 'candidates' }, candidates));
}

/** @type {(session: Session, conflict: Conflict) => string} */
function outcomeText(session, { settled_by, rule }) {
    if (!settled_by) return `by the rule ${visible(rule ?? 'lww')}`;
    const { reviewer, server_id, hlc } = settled_by;
    const time = hlc ? `, ${timeText(parseInt(hlc, 10))}` : '';
    return `by ${visible(reviewer ?? 'a later write')} on ${session.nameOf(server_id)}${time}`;
}
