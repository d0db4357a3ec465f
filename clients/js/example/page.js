// One list at two sites. Each half of the page has its own client, which uses only that site's node.

import { connect } from 'polyarch';

/** @typedef {{text?: string, done?: boolean}} Item */
/** @typedef {import('polyarch').Document<Item>} ItemDocument */
/** @typedef {import('polyarch').Documents<Item>} Items */
/** @typedef {(write: Promise<unknown>) => Promise<boolean>} Attempt */

const PREFIX = 'list/';
/** @type {Record<number, string>} */
const SITE_NAMES = { 1: 'Paris', 3: 'Rome' };

/**
 * @param {HTMLElement} site
 * @param {string} url
 */
async function showSite(site, url) {
    /** @type {Items} */
    const items = connect(url).documents('doc');
    const attempt = reporter(find(site, '.problem'));
    const input = /** @type {HTMLInputElement} */ (find(site, 'form input'));
    find(site, 'form').onsubmit = async (event) => {
        event.preventDefault();
        const text = input.value;
        input.value = '';
        const key = `${PREFIX}${Date.now()}-${crypto.randomUUID()}`;
        if (!(await attempt(items.put(key, { text, done: false })))) input.value ||= text;
    };

    const status = find(site, '.status');
    const setStatus = (/** @type {string} */ text) => (status.textContent = status.dataset.status = text);
    const list = find(site, 'ul');
    /** @type {Map<string, Row>} */
    const rows = new Map();
    const follow = async () => {
        for await (const view of items.live({ prefix: PREFIX, onRetry: () => setStatus('reconnecting') })) {
            setStatus('live');
            for (const [key, row] of rows) {
                if (view.has(key)) continue;
                row.element.remove();
                rows.delete(key);
            }
            const keys = [...view.keys()].filter((key) => typeof key === 'string').sort();
            for (const [index, key] of keys.entries()) {
                const item = /** @type {ItemDocument} */ (view.get(key));
                const row = rows.get(key) ?? new Row(items, item, attempt);
                if (!rows.has(key)) list.insertBefore(row.element, list.children[index] ?? null);
                rows.set(key, row);
                row.update(item);
            }
        }
    };
    await attempt(follow());
    setStatus('offline');
}

/** One item. It stays in the page across changes, so that a change from the other site interrupts no typing. */
class Row {
    element = instantiate('#item');
    #text = /** @type {HTMLInputElement} */ (find(this.element, '.text'));
    #done = /** @type {HTMLInputElement} */ (find(this.element, '.done'));
    #items;
    #attempt;
    #latest;
    /** @type {ItemDocument | undefined} The version on which the typed text is based. */
    #edited;

    /**
     * @param {Items} items
     * @param {ItemDocument} item
     * @param {Attempt} attempt
     */
    constructor(items, item, attempt) {
        this.#items = items;
        this.#attempt = attempt;
        this.#latest = item;
        this.#done.onchange = () => {
            const done = this.#done.checked;
            // An item that was removed meanwhile starts as an empty object, and must stay absent.
            attempt(items.edit(item.key, (draft) => Object.keys(draft).length > 0 && (draft.done = done)));
        };
        this.#text.oninput = () => (this.#edited ??= this.#latest);
        this.#text.onkeydown = (event) => {
            if (event.key === 'Enter') this.#text.blur();
        };
        this.#text.onblur = () => this.#saveText();
        find(this.element, '.remove').onclick = () => attempt(items.delete(item.key));
        this.#render();
    }

    /** @param {ItemDocument} item */
    update(item) {
        if (item === this.#latest) return;
        this.#latest = item;
        this.#render();
    }

    #render() {
        const item = this.#latest;
        const conflicts = Object.keys(item.conflicts).map((path) => this.#conflict(item, path));
        find(this.element, '.conflicts').replaceChildren(...conflicts);
        if (!this.#edited) this.#text.value = item.value?.text ?? '';
        this.#text.readOnly = '/text' in item.conflicts;
        this.#done.checked = item.value?.done === true;
        this.#done.disabled = '/done' in item.conflicts;
    }

    /** If the other site has changed the text during the typing, both texts are kept as a conflict. */
    async #saveText() {
        const edited = this.#edited;
        const text = this.#text.value;
        if (!edited) return;
        this.#edited = undefined;
        if (text === edited.value?.text) return this.#render();
        // The next edit needs the next version, which the live view brings.
        this.#text.readOnly = true;
        if (!(await this.#attempt(this.#items.save(edited, { ...edited.value, text })))) this.#text.readOnly = false;
    }

    /**
     * @param {ItemDocument} item
     * @param {string} path
     */
    #conflict(item, path) {
        const conflict = instantiate('#conflict');
        for (const candidate of item.conflicts[path]) {
            const choice = instantiate('#choice');
            const { value, serverId } = candidate;
            find(choice, 'span').textContent = path === '/done' ? (value ? 'Done' : 'Not done') : String(value);
            find(choice, 'small').textContent = SITE_NAMES[serverId] ?? `Node ${serverId}`;
            choice.onclick = () => this.#attempt(this.#items.resolve(item, { [path]: () => candidate }));
            conflict.append(choice);
        }
        return conflict;
    }
}

/** @param {boolean} isCut */
function showLink(isCut) {
    const link = find(document, '.link');
    const button = find(link, 'button');
    link.classList.toggle('cut', isCut);
    find(link, '.state').textContent = isCut ? 'Each site works alone' : 'The sites replicate';
    button.textContent = isCut ? 'Heal the link' : 'Cut the link';
    const toggle = async () => showLink((await askServer('PUT', isCut ? '/heal' : '/cut')).isCut);
    button.onclick = () => reporter(find(link, '.problem'))(toggle());
}

/**
 * @param {string} method
 * @param {string} path
 * @returns {Promise<{urls: Record<string, string>, isCut: boolean}>}
 */
async function askServer(method, path) {
    const response = await fetch(path, { method });
    if (!response.ok) throw new Error(await response.text());
    return response.json();
}

/**
 * Shows the error of a write in an element, until the next write succeeds.
 * @param {HTMLElement} element
 * @returns {Attempt}
 */
function reporter(element) {
    return async (write) => {
        try {
            await write;
            element.textContent = '';
            return true;
        } catch (error) {
            element.textContent = /** @type {Error} */ (error).message;
            return false;
        }
    };
}

/**
 * @param {ParentNode} parent
 * @param {string} selector
 */
function find(parent, selector) {
    return /** @type {HTMLElement} */ (parent.querySelector(selector));
}

/** @param {string} selector */
function instantiate(selector) {
    const template = /** @type {HTMLTemplateElement} */ (find(document, selector));
    return /** @type {HTMLElement} */ (document.importNode(template.content, true).firstElementChild);
}

const { urls, isCut } = await askServer('GET', '/state');
showLink(isCut);
for (const [name, url] of Object.entries(urls)) {
    const site = find(document, `#${name}`);
    find(site, '.address').textContent = new URL(url).host;
    site.append(instantiate('#list'));
    showSite(site, url);
}
