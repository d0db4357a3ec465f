// Cards, tables, badges and messages.

/** @import { Child, Children } from '../lib/dom.js' */
/** @typedef {'good' | 'warn' | 'bad' | 'info' | 'plain'} Tone */
import { hasStatus } from '../lib/api.js';
import { h, update } from '../lib/dom.js';
import { errorText, visible } from '../lib/format.js';

/** @type {(title: string, subtitle: Child, ...actions: Children) => HTMLElement} */
export function pageHeader(title, subtitle, ...actions) {
    return h('div', { class: 'page-header' },
        h('div', {}, h('h1', {}, title), h('p', { class: 'muted' }, subtitle)),
        h('div', { class: 'row' }, ...actions));
}

/** @type {(title: string, aside: Child | Child[], ...content: Children) => HTMLElement} */
export function card(title, aside, ...content) {
    return h('section', { class: 'card', 'aria-label': title },
        h('header', {}, h('h2', {}, title), h('div', { class: 'row' }, aside)),
        ...content);
}

/**
 * A table whose rows become labelled blocks on a narrow screen.
 * @param {string[]} columns
 * @param {{ key: string, cells: Children }[]} rows
 */
export function table(columns, rows) {
    return h('table', {},
        h('thead', {}, h('tr', {}, columns.map((column) => (column ? h('th', { scope: 'col' }, column) : h('td'))))),
        h('tbody', {}, rows.map(({ key, cells }) => h('tr', { 'data-key': key },
            cells.map((cell, index) => h('td', { 'data-label': columns[index] }, h('div', {}, cell)))))));
}

/** @type {(text: string, tone?: Tone) => HTMLElement} */
export function badge(text, tone = 'plain') {
    return h('span', { class: `badge ${tone}` }, text);
}

/** @param {Children} content */
export function hint(...content) {
    return h('p', { class: 'hint' }, ...content);
}

/** @type {(title: string, ...advice: Children) => HTMLElement} */
export function empty(title, ...advice) {
    return h('div', { class: 'empty' }, h('strong', {}, title), h('p', {}, ...advice));
}

/**
 * A message from the node, in which backticks enclose names and commands.
 * @param {string} text
 */
export function message(text) {
    return h('p', {}, visible(text).split(/`([^`]+)`/).map((part, index) => (index % 2 ? h('code', {}, part) : part)));
}

export function loading() {
    return h('p', { class: 'empty loading' }, 'Loading…');
}

/** @type {(tone: Tone, text: string, ...actions: Children) => HTMLElement} */
export function notice(tone, text, ...actions) {
    return h('div', { class: `notice ${tone}`, role: tone === 'bad' && 'alert' }, message(text), ...actions);
}

/** @type {(error: unknown, retry?: () => unknown) => HTMLElement} */
export function failure(error, retry) {
    return notice('bad', errorText(error), retry && h('button', { type: 'button', onclick: retry }, 'Try again'));
}

/**
 * Shows the errors of a poll. The frame of the console already reports a node that does not respond.
 * @type {(parent: HTMLElement) => (error: unknown) => void}
 */
export function reportIn(parent) {
    return (error) => update(parent, error !== null && !hasStatus(error, 0) && failure(error));
}

/**
 * The view for a user who does not have its role.
 * @type {(header: HTMLElement, role: string) => { element: HTMLElement }}
 */
export function restricted(header, role) {
    const advice = empty(`Requires the role ${role}`, 'Log in as a user who has it.');
    return { element: h('div', { class: 'stack' }, header, h('div', { class: 'card' }, advice)) };
}
