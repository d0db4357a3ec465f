// The editor of a rule in Lua, with its rule check and a trial on the values of a conflict.

/** @import { Conflict, RuleCheck, StoredRule } from '../../types.js' */
/** @import { Session } from '../../lib/session.js' */
/**
 * @typedef {object} Options
 * @property {HTMLSelectElement} keyspace Its values are used by the check, and its conflicts by the trial.
 * @property {string | null} conflict The id of the key whose conflicts the trial offers first.
 * @property {(outcome: string) => Promise<void>} changed
 */
import { ApiError, get, send, sendText, withQuery } from '../../lib/api.js';
import { h, show } from '../../lib/dom.js';
import { counted, fieldText, jsonText, keyText, shortened, visible } from '../../lib/format.js';
import { leaves } from '../../lib/json.js';
import { markSaved } from '../../lib/unsaved.js';
import { button, dialog, form, input, labelled, select, submit } from '../../widgets/controls.js';
import { card, failure, hint, message, notice } from '../../widgets/layout.js';
import { isOfRemnant, valueBlock, valueEditor } from '../../widgets/values.js';

const CONFLICTS_MAX = 50;
const EXAMPLE = `local best
for _, candidate in ipairs(candidates) do
  if type(candidate.value) ~= "number" then return nil end -- The conflict stays open.
  if not best or candidate.value > best.value then best = candidate end
end
return best
`;

/**
 * @param {Session} session
 * @param {StoredRule | undefined} rule Undefined for a new rule.
 * @param {Options} options
 */
export function ruleEditor(session, rule, options) {
    const name = input({ required: true, value: rule?.name });
    const source = valueEditor({ value: rule?.source ?? EXAMPLE }, false, 'Source');
    const storedSamples = rule?.samples.map((sample) => jsonText(JSON.stringify(sample))).join('\n') ?? '';
    const samples = lines(storedSamples);
    const outcome = h('div', { 'aria-live': 'polite' });
    const path = () => `/merge-rules/${encodeURIComponent(name.value || 'draft')}`;
    let saved = { name: rule?.name, version: rule?.version };
    markSaved(samples);

    async function check() {
        show(outcome);
        const members = { source: source.read().value, keyspace: options.keyspace.value || null };
        try {
            const body = withValues(members, 'samples', samples.value);
            show(outcome, checkResult(await send('POST', `${path()}/check`, body)));
        } catch (error) {
            const isFinding = error instanceof ApiError && error.code === 'unlawful';
            show(outcome, isFinding ? checkWarning(error.message) : failure(error));
        }
    }
    async function storedVersion() {
        const { items } = /** @type {{ items: StoredRule[] }} */ (await get('/merge-rules'));
        return items.find((other) => other.name === name.value)?.version;
    }
    async function define() {
        // Without samples, the node keeps the stored ones, whose large integers this page may have rounded.
        const text = samples.value === storedSamples ? '' : samples.value;
        const body = withValues({ source: source.read().value }, 'samples', text);
        const sent = { source: source.texts()[1], samples: samples.value };
        /** @type {{ check: RuleCheck, warning: string | null }} */
        const { check, warning } = await send('PUT', path(), body);
        source.settle(sent.source);
        markSaved(samples, sent.samples);
        show(outcome, warning ? checkWarning(warning) : checkResult(check));
        return warning;
    }
    async function save() {
        if (await storedVersion() !== (name.value === saved.name ? saved.version : undefined)) {
            const cause = rule ? 'The rule has changed since it was opened' : 'A rule with this name exists already';
            throw new Error(`${cause}, so nothing was saved.`);
        }
        show(outcome);
        const warning = await define();
        saved = { name: name.value, version: await storedVersion() };
        await options.changed('The rule is saved.');
        // The editor of the stored rule would not show the warning.
        if (!rule && !warning) location.assign(withQuery('#/rules', { rule: name.value }));
    }
    async function remove() {
        await send('DELETE', path());
        source.settle();
        markSaved(samples);
        await options.changed('The rule is removed.');
        location.assign('#/rules');
    }
    const confirm = () => dialog('Remove this rule?', 'Remove', remove, h('p', {}, 'No keyspace may still use it.'));
    const trial = trialCard(session, options, (values) =>
        sendText('POST', `${path()}/try`, withValues({ source: source.read().value }, 'values', values)));
    const editor = card(rule ? `Rule ${visible(rule.name)}` : 'New rule',
        rule && button('Remove', confirm, { class: 'danger' }),
        form(save,
            !rule && labelled('Name', name),
            source.element,
            hint('Lua 5.1. Return one of the ', h('code', {}, 'candidates'), ', a new value, or nothing.'),
            labelled('Samples for the check, one JSON value per line', samples),
            outcome,
            h('div', { class: 'row end' }, button('Check', check), submit('Save'))));
    return { element: h('div', { class: 'stack' }, editor, trial.element), loadConflicts: trial.load };
}

/** @param {string} finding */
function checkWarning(finding) {
    return h('div', { class: 'notice warn counterexample', role: 'alert' },
        h('strong', {}, 'Warning'), message(finding));
}

/** @param {RuleCheck} check */
function checkResult({ cases, merged, first_failure }) {
    const share = `${merged.toLocaleString('en')} of ${counted(cases, 'case')}`;
    return h('div', { class: 'part' },
        notice('good', `No counterexample. The rule merged ${share}.`),
        first_failure && hint(`First error: ${visible(first_failure)}`));
}

/**
 * @param {Session} session
 * @param {Options} options
 * @param {(values: string) => Promise<string>} run Returns the text of the response.
 */
function trialCard(session, { keyspace, conflict: wanted }, run) {
    const choice = select([], '', { onchange: fill });
    const values = lines('');
    const result = h('div', { 'aria-live': 'polite' });
    /** @type {Conflict[]} */
    let conflicts = [];

    function fill() {
        const writes = [...conflicts[choice.selectedIndex]?.values ?? []];
        writes.sort((a, b) => (a.hlc ?? '').localeCompare(b.hlc ?? '', 'en', { numeric: true }));
        if (writes.length > 0) values.value = writes.map(({ value }) => jsonText(value ?? '')).join('\n');
        show(result);
    }
    async function load() {
        const query = { keyspace: keyspace.value, state: 'open,claimed,merged,settled', limit: `${CONFLICTS_MAX}` };
        const path = wanted ? `/conflicts/${encodeURIComponent(wanted)}` : withQuery('/conflicts', query);
        /** @type {{ items?: Conflict[], conflicts?: Conflict[] }} */
        const found = keyspace.value ? await get(path) : {};
        wanted = null;
        const mergeable = (found.items ?? found.conflicts ?? []).filter((conflict) => !isOfRemnant(conflict));
        conflicts = mergeable.filter(({ values }) =>
            values.length > 1 && values.every(({ value }) => typeof value === 'string'));
        const labels = conflicts.map((conflict) => {
            const members = conflict.values.map(({ server_id }) => session.nameOf(server_id)).join(', ');
            return `${shortened(keyText(conflict), 40)} ${shortened(fieldText(conflict.field), 40)} (${members})`;
        });
        show(choice, [...labels, 'Other values'].map((label) => h('option', {}, label)));
        fill();
    }
    async function tryRule() {
        show(result);
        const text = await run(values.value);
        /** @type {{ merged: boolean, failure: string | null }} */
        const { merged, failure } = JSON.parse(text);
        const value = leaves(text, Infinity)?.get('/value') ?? text;
        if (merged) show(result, h('div', { class: 'candidate' }, hint('A read returns'), valueBlock({ value })));
        else if (failure) show(result, notice('bad', `The rule fails, so the conflict stays open: ${failure}`));
        else show(result, notice('warn', 'The rule returns nothing, so the conflict stays open.'));
    }
    const reload = () => load().catch((error) => show(result, failure(error, reload)));
    reload();
    const element = card('Trial', hint('Nothing is written.'), form(tryRule,
        labelled('Conflict', choice), labelled('Values, one per line, the latest last', values), result,
        h('div', { class: 'row end' }, submit('Try'))));
    return { element, load: reload };
}

/** @param {string} text */
function lines(text) {
    return h('textarea', { rows: 3, spellcheck: 'false', autocapitalize: 'off' }, text);
}

/**
 * The text of a request with a list of JSON values. They are not parsed and printed, which would round large integers.
 * @type {(members: object, name: string, text: string) => string}
 */
function withValues(members, name, text) {
    const values = text.split('\n').filter((line) => line.trim() !== '');
    for (const value of values) {
        try {
            JSON.parse(value);
        } catch {
            throw new Error(`\`${shortened(value, 40)}\` is not JSON. A string needs double quotes.`);
        }
    }
    return `${JSON.stringify(members).slice(0, -1)},"${name}":[${values}]}`;
}
