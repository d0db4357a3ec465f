// Element construction. Strings always become text nodes, so data cannot become markup.

/** @typedef {Node | string | false | null | undefined} Child */
/** @typedef {(Child | Child[])[]} Children */
/** @typedef {Record<string, string | number | boolean | undefined | ((event: Event) => unknown)>} Attributes */

/**
 * Creates an HTML element. A function-valued attribute, such as `onclick`, becomes an event handler.
 * @template {keyof HTMLElementTagNameMap} Tag
 * @param {Tag} tag
 * @param {Attributes} attributes
 * @param {Children} children
 */
export function h(tag, attributes = {}, ...children) {
    return fill(document.createElement(tag), attributes, children);
}

/**
 * Creates an SVG element.
 * @param {keyof SVGElementTagNameMap} tag
 * @param {Attributes} attributes
 * @param {Children} children
 */
export function svg(tag, attributes = {}, ...children) {
    return fill(document.createElementNS('http://www.w3.org/2000/svg', tag), attributes, children);
}

/**
 * Replaces the content of `parent`. If the content had the focus, `parent` receives it.
 * @param {HTMLElement} parent
 * @param {Children} children
 */
export function show(parent, ...children) {
    const hadFocus = parent.contains(document.activeElement);
    parent.replaceChildren(...nodes(children));
    if (hadFocus) focus(parent);
}

/**
 * Updates the content of `parent` in place, so that polling keeps the focus, the selection and clicks in progress.
 * An element is reused if its tag and `data-key` match. Only `onclick` handlers are updated: use `show` for forms.
 * @param {Element} parent
 * @param {Children} children
 */
export function update(parent, ...children) {
    const unused = new Set(parent.childNodes);
    const wanted = nodes(children).map((node) => {
        const old = [...unused].find((candidate) => identity(candidate) === identity(node));
        if (!old) return node;
        unused.delete(old);
        copy(node, old);
        return old;
    });
    for (const node of unused) node.remove();
    wanted.forEach((node, index) => {
        if (parent.childNodes[index] !== node) parent.insertBefore(node, parent.childNodes[index] ?? null);
    });
}

/**
 * Moves the focus to a container, so that the Tab key continues from there.
 * @param {HTMLElement} container
 */
export function focus(container) {
    container.tabIndex = -1;
    container.focus({ preventScroll: true });
}

/** @type {<E extends Element>(element: E, attributes: Attributes, children: Children) => E} */
function fill(element, attributes, children) {
    for (const [name, value] of Object.entries(attributes)) {
        if (typeof value === 'function') Object.assign(element, { [name]: value });
        else if (value !== false && value !== undefined) element.setAttribute(name, value === true ? '' : `${value}`);
    }
    element.append(...nodes(children));
    return element;
}

/** @param {Children} children */
function nodes(children) {
    return children.flat().flatMap((child) => (child ? [typeof child === 'string' ? new Text(child) : child] : []));
}

/** @param {Node} node */
function identity(node) {
    return node instanceof Element ? `${node.nodeName} ${node.getAttribute('data-key')}` : node.nodeName;
}

/** @type {(from: Node, to: Node) => void} */
function copy(from, to) {
    if (to.nodeValue !== from.nodeValue) to.nodeValue = from.nodeValue;
    if (!(from instanceof Element && to instanceof Element)) return;
    for (const name of to.getAttributeNames()) {
        if (!from.hasAttribute(name)) to.removeAttribute(name);
    }
    for (const { name, value } of from.attributes) {
        if (to.getAttribute(name) !== value) to.setAttribute(name, value);
    }
    if (from instanceof HTMLElement && to instanceof HTMLElement) to.onclick = from.onclick;
    update(to, [...from.childNodes]);
}
