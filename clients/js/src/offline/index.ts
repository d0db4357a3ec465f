export type { LocalBatch } from './batch.js';
export type { LocalDocument, LocalDocuments, Selection } from './documents.js';
export { StoreError, type WaitingFor } from './problems.js';
export { type HeldChange, openStore, type Status, type Store, type StoredCopy, type StoreOptions } from './store.js';
