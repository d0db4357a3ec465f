// The position in a listing that the node returns page by page.

import { h } from '../lib/dom.js';
import { button } from './controls.js';
import { hint } from './layout.js';

export class Pager {
    /** @type {string[]} */
    #positions = [];
    #label;
    #reload;

    /**
     * @param {string} label
     * @param {() => unknown} reload Loads the page at `after`.
     */
    constructor(label, reload) {
        this.#label = label;
        this.#reload = reload;
    }

    /** The position of the current page. */
    get after() {
        return this.#positions.at(-1);
    }

    reset() {
        this.#positions = [];
    }

    /**
     * The buttons for the current page, unless it is the only one. They are never disabled, so they keep the focus.
     * @param {string | null} next
     */
    controls(next) {
        const positions = this.#positions;
        /** @type {(label: string, target: string[] | null) => HTMLElement} */
        const link = (label, target) =>
            button(label, () => target && this.#open(target), { 'aria-disabled': `${!target}` });
        if (next === null && positions.length === 0) return false;
        return h('nav', { class: 'row spread pager', 'aria-label': this.#label },
            link('Previous', positions.length > 0 ? positions.slice(0, -1) : null),
            hint(`Page ${positions.length + 1}`),
            link('Next', next === null ? null : [...positions, next]));
    }

    /** @param {string[]} positions */
    #open(positions) {
        this.#positions = positions;
        return this.#reload();
    }
}
