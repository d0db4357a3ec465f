// The filter and the sort of a list of documents: their place in the URL, their form, and their part of a request.

/**
 * @typedef {object} Query
 * @property {string} where The text of the filter.
 * @property {string} sort A JSON Pointer, or '' for the order of the keys.
 * @property {boolean} reverse
 */
import { h } from '../../lib/dom.js';
import { button, form, input, messageDialog } from '../../widgets/controls.js';
import { hint } from '../../widgets/layout.js';

const EXAMPLES = [
    ['/customer=ada', 'equals'],
    ['/stage!=sent', 'exists and differs'],
    ['/total>=100', 'also >, < and <='],
    ['/name starts-with Ad', 'also contains'],
    ['/stage one-of new,paid', 'also none-of'],
    ['/phone exists', 'also absent'],
    ['/items/*/qty>1', 'in any element'],
    ['/items has (/sku=tea /qty>1)', 'in one element'],
    ['/stage=new or /total>100', 'either holds'],
];

/** @type {(params: URLSearchParams) => Query} */
export function queryIn(params) {
    return { where: params.get('where')?.trim() ?? '', sort: params.get('sort') ?? '', reverse: params.has('reverse') };
}

/** @param {Query} query */
export function queryParams({ where, sort, reverse }) {
    return { where: where || null, sort: sort || null, reverse: reverse ? 'true' : null };
}

/**
 * Whether the list shows the results of a query, instead of keys and folders.
 * @param {Query} query
 */
export function isActive({ where, sort, reverse }) {
    return where !== '' || sort !== '' || reverse;
}

/**
 * The JSON text of a request for documents or totals. Inside parentheses, the node also divides conditions at spaces.
 * @type {(where: string, prefix: string, members: object) => string}
 */
export function queryBody(where, prefix, members) {
    return JSON.stringify({ where: where === '' ? [] : `(${where})`, prefix_base64: btoa(prefix), ...members });
}

/** @param {(where: string) => unknown} apply */
export function filterForm(apply) {
    const placeholder = 'Conditions, such as /customer=ada /total>=100';
    const text = input({ type: 'search', placeholder, 'aria-label': 'Conditions' });
    const help = button('?', showHelp, { 'aria-label': 'Syntax of conditions' });
    const element = form(submit, h('div', { class: 'row bottom' }, text, h('button', {}, 'Find'), help));
    element.classList.add('conditions');
    // The field's own button clears it without a submission.
    text.addEventListener('search', () => text.value === '' && element.requestSubmit());

    function submit() {
        apply(text.value.trim());
    }
    /** @param {string} where */
    function show(where) {
        text.value = where;
        element.reset();
    }
    return { element, show };
}

function showHelp() {
    const examples = EXAMPLES.map(([example, meaning]) => h('div', {}, h('dt', {}, example), h('dd', {}, meaning)));
    messageDialog('Conditions',
        h('p', {}, 'Separate conditions with spaces. A document is listed if all of them hold.'),
        h('dl', { class: 'fields examples' }, examples),
        hint('A value is JSON if it parses, and otherwise a string. Use double quotes for a string that is ',
            'empty, has punctuation or looks like a number: ', h('code', {}, '/zip="01067"'), '.'));
}
