// The number of documents that have a prefix and match a filter.

/** @import { Keyspace } from '../../types.js' */
/** @typedef {{ totals: { count: number }[] | null, next: string | null, examined: number }} Totals */
import { sendText } from '../../lib/api.js';
import { h, update } from '../../lib/dom.js';
import { counted, errorText } from '../../lib/format.js';
import { button } from '../../widgets/controls.js';
import { message } from '../../widgets/layout.js';
import { queryBody } from './query.js';

/**
 * @param {Keyspace} keyspace
 * @param {AbortSignal} signal
 */
export function documentCount(keyspace, signal) {
    const path = `/keyspaces/${encodeURIComponent(keyspace.name)}/totals`;
    const element = h('div', { class: 'row count' });
    let counting = new AbortController();
    /** @type {{ where: string, prefix: string } | undefined} */
    let selection;

    /**
     * Starts to count, unless this selection is shown already.
     * @type {(where: string, prefix: string) => void}
     */
    function show(where, prefix) {
        if (selection?.where === where && selection.prefix === prefix) return;
        selection = { where, prefix };
        restart();
    }
    function clear() {
        counting.abort();
        selection = undefined;
        update(element);
    }
    function restart() {
        counting.abort();
        if (!selection) return;
        counting = new AbortController();
        const own = AbortSignal.any([signal, counting.signal]);
        count(selection.where, selection.prefix, own).catch((error) => {
            if (!own.aborted) offerRestart(`The count failed. ${errorText(error)}`);
        });
    }
    function stop() {
        counting.abort();
        offerRestart('Not counted');
    }
    /** @param {string} text */
    function offerRestart(text) {
        update(element, message(text), button('Count', restart));
    }
    /** @type {(where: string, prefix: string, signal: AbortSignal) => Promise<void>} */
    async function count(where, prefix, signal) {
        update(element, h('span', {}, 'Counting…'));
        let examined = 0;
        /** @type {string | undefined} */
        let after;
        for (;;) {
            /** @type {Totals} */
            const part = JSON.parse(await sendText('POST', path, queryBody(where, prefix, { after }), { signal }));
            if (part.totals) return update(element, h('strong', {}, counted(part.totals[0].count, 'document')));
            after = part.next ?? undefined;
            examined += part.examined;
            update(element, h('span', {}, `Counting… ${counted(examined, 'document')} read`), button('Stop', stop));
        }
    }
    return { element, show, clear, restart };
}
