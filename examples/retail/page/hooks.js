// What connects the components to the service and to live views.

import { html } from 'htm/preact';
import { useEffect, useState } from 'preact/hooks';

/**
 * Follows the matching documents while the component is shown.
 * @template T
 * @param {import('polyarch').Documents<T>} documents
 * @param {import('polyarch').DocumentLiveOptions} selection
 */
export function useLive(documents, selection) {
    const [entries, setEntries] = useState(/** @type {[string, T][]} */ ([]));
    const [error, setError] = useState(/** @type {Error | undefined} */ (undefined));
    useEffect(() => {
        const controller = new AbortController();
        const options = { ...selection, signal: controller.signal, pauseWhenHidden: true, onRetry: setError };
        async function follow() {
            for await (const view of documents.live(options)) {
                setEntries([...view].map(([key, { value }]) => [String(key), /** @type {T} */ (value)]));
                setError(undefined);
            }
        }
        follow().catch(setError);
        return () => controller.abort();
    }, [documents]);
    return { entries, message: error && html`<p role="alert">Not live: ${error.message}</p>` };
}

/**
 * Runs an action for a button or a form, and shows its error or the text that it returns. A success resets the form.
 * @param {(fields: Record<string, string>) => Promise<string | void>} action
 */
export function useAction(action) {
    const [isBusy, setBusy] = useState(false);
    const [message, setMessage] = useState(/** @type {import('preact').ComponentChild} */ (undefined));
    /** @param {Event} event */
    async function run(event) {
        event.preventDefault();
        const form = event.target instanceof HTMLFormElement ? event.target : undefined;
        setBusy(true);
        setMessage(undefined);
        try {
            const text = await action(/** @type {Record<string, string>} */ (Object.fromEntries(new FormData(form))));
            if (text) setMessage(html`<p role="status">${text}</p>`);
            form?.reset();
        } catch (error) {
            setMessage(html`<p role="alert">${/** @type {Error} */ (error).message}</p>`);
        } finally {
            setBusy(false);
        }
    }
    return { run, isBusy, message };
}

/**
 * Calls the service, and returns its JSON.
 * @param {string} method
 * @param {string} path
 * @param {object} [body]
 */
export async function call(method, path, body) {
    const headers = { 'Content-Type': 'application/json' };
    const response = await fetch(path, { method, headers, body: JSON.stringify(body) });
    const result = await response.json().catch(() => ({}));
    if (!response.ok) throw new Error(result.error ?? response.statusText);
    return result;
}
