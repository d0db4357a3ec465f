// Hooks for the offline store. They update synchronously, so a controlled input keeps its text and its caret.

import { useEffect, useMemo, useState, useSyncExternalStore } from 'react';
import type { JsonObject } from './json.js';
import type { HeldChange, LocalDocument, LocalDocuments, Selection, Status, Store } from './offline/index.js';

type Optional<T> = T | null | undefined;

const NONE = Object.freeze([]);
const LOADING: Status = Object.freeze({ pending: 0, held: 0, isLoading: true });
const neverChanges = () => () => {};

/**
 * The handle of a selection, which is closed when the last component stops using it. It is `undefined` in the first
 * render.
 *
 * On a server, and without a store or a handle, the hooks return an empty state with `isLoading`.
 */
export function useDocuments<T = JsonObject>(
    store: Optional<Store>,
    keyspace: string,
    selection: Selection = {},
): LocalDocuments<T> | undefined {
    const scope = store?.scopeOf(keyspace, selection);
    const [opened, setOpened] = useState<{ store: Store; handle: LocalDocuments<unknown> }>();
    useEffect(() => {
        if (!store || !scope) return undefined;
        const owner = {};
        const copy = store.retain(scope, owner);
        setOpened({ store, handle: copy.handle });
        return () => void copy.release(owner);
    }, [store, scope?.id]);
    const isCurrent = opened && opened.store === store && opened.handle.copy.scope.id === scope?.id;
    return isCurrent ? (opened.handle as LocalDocuments<T>) : undefined;
}

/** One document, whose `value` is `undefined` if it is absent. Changes of other documents cause no render. */
export function useDocument<T>(documents: Optional<LocalDocuments<T>>, key: string): LocalDocument<T | undefined> {
    const absent = useMemo(() => ({ key, value: undefined, exists: false, conflicts: {}, isPending: false }), [key]);
    return useSource<LocalDocument<T | undefined>>(documents, () => documents?.peek(key), absent);
}

/** All documents in the order of their keys. An unchanged document stays the same object, for `memo`. */
export function useList<T>(documents: Optional<LocalDocuments<T>>): readonly LocalDocument<T>[] {
    return useSource(documents, () => documents?.snapshot(), NONE);
}

export function useStatus(store: Optional<Store>): Status {
    return useSource(store, () => store?.status, LOADING);
}

/** The changes that could not be applied, oldest first. */
export function useHeld(store: Optional<Store>): readonly HeldChange[] {
    return useSource(store, () => store?.heldSnapshot(), NONE);
}

function useSource<T>(source: Optional<Pick<Store, 'subscribe'>>, read: () => T | undefined, initial: T): T {
    return useSyncExternalStore(source?.subscribe ?? neverChanges, () => read() ?? initial, () => initial);
}
