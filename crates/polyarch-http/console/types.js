// The parts of the HTTP API's responses that the console uses. Only the type checker loads this file.

/**
 * @typedef {{
 *     name: string, role: string, anonymous: boolean, grants: { access: string }[], placements?: string[],
 * }} User
 * @typedef {{ ends: [number, number], planned: boolean, up: boolean, cut: boolean }} Link
 * @typedef {{ name: string, since_ms: number | null, holds: boolean, text: string }} Alarm
 * @typedef {{ time_ms: number, alarm: boolean, text: string }} LogEvent
 */

/**
 * @typedef {object} Peer
 * @property {number} server_id
 * @property {string} name
 * @property {string} status
 * @property {string[]} addresses
 * @property {boolean} linked
 * @property {boolean} reachable
 * @property {boolean} cut
 * @property {number} behind Write sets that the peer has and this node is missing.
 * @property {number} ahead Write sets that this node has and the peer is missing.
 * @property {boolean | null} equal Whether the digests are equal; null while the applied-sets differ.
 */

/**
 * @typedef {object} Status
 * @property {number} server_id
 * @property {string} name
 * @property {string} version
 * @property {string | null} status
 * @property {string | null} writes_refused
 * @property {string} topology
 * @property {Peer[]} peers
 * @property {Link[]} links
 * @property {{ behind: number, behind_ms: number }[]} feeds
 * @property {{ leader: number | null, has_leader: boolean, term: number, voters: number[] } | null} raft
 */

/**
 * @typedef {{ name: string, id: string, kind: string, by_name: boolean, certified: boolean }} Keyspace
 * @typedef {{ paths: string[], state: string, entries: number | null, bytes: number | null }} Index
 * @typedef {{ key?: string, key_base64?: string }} Key
 * @typedef {{ value?: string, value_base64?: string, deleted?: true }} Value Has no member if the value is unknown.
 * @typedef {{ gtid: string, hlc: string | null, server_id: number, by?: string }} Write `Authors` sets `by`.
 * @typedef {Value & Write} Sibling
 * @typedef {Value & { path: string, rule: string | null, outcome: string, siblings: Sibling[] }} Field
 * @typedef {{ path: string, missing: string, value: string, fields: Record<string, Sibling[]> }} Remnant
 *     Its values are JSON text, as `readKey` returns them.
 * @typedef {Key & {
 *     siblings: Sibling[], context: string | null, fields?: Field[], expires_ms?: number | null, remnants?: Remnant[],
 *     deletes?: Write[],
 * }} Entry
 */

/**
 * @typedef {object} Conflict
 * @property {string} id Identifies the keyspace and the key, so the fields of a document share it.
 * @property {string} keyspace
 * @property {string} [key]
 * @property {string} [key_base64]
 * @property {string} field
 * @property {'open' | 'claimed' | 'merged' | 'settled' | 'benign'} state
 * @property {string | null} rule
 * @property {Sibling[]} values
 * @property {{ by: string, until_ms: number }[]} claims
 * @property {(Write & { reviewer: string | null }) | null} settled_by
 */

/** @typedef {Entry & { keyspace: string, conflicts: Conflict[], has_more: boolean }} Review */

/**
 * @typedef {{
 *     name: string, when: string[], protect: string[], becomes: string[], except: string[], allow: string[],
 *     on: string[], each: string | null,
 * }} Guard
 * @typedef {{
 *     history: { into: string, keep_ms: number | null } | null, history_of: string | null, guards: Guard[],
 * }} Controls
 * @typedef {{ bytes: number, blake3: string }} Digest
 * @typedef {{
 *     path: string, old: string[], old_large?: Digest[], new?: string, new_large?: Digest, added?: string,
 *     moved?: true, conflict?: true,
 * }} Change Its values are JSON text, as `readEntries` returns them.
 * @typedef {{
 *     by: string, node: number, gtid: string, time: string, kind: string, expires?: string | null, changes: Change[],
 *     omitted?: number,
 * }} HistoryEntry
 */

/**
 * @typedef {Key & {
 *     type: string | null, length: number | null, has_more: boolean, expires_ms: number | null,
 * }} Description
 * @typedef {{ name?: string, name_base64?: string }} Named
 * @typedef {Named & Value & { fields?: (Named & Value)[] }} Item An element of a collection.
 * @typedef {Named & { consumers: number, pending: number, last_delivered_id: string, lag: number | null }} Group
 * @typedef {{ id: string, consumer: Named, idle_ms: number, deliveries: number }} PendingEntry
 */

/**
 * @typedef {{ time_ms: number } & Record<
 *     'reads_per_second' | 'writes_per_second' | 'replicated_per_second' | 'read_p99_ms' | 'write_p99_ms' |
 *     'memory_bytes' | 'disk_bytes' | 'lag_ms' | 'conflict_percent', number | null>} Sample
 */

/**
 * @typedef {{ access: string, keyspace: string, prefix?: string, prefix_base64?: string }} Grant
 * @typedef {{
 *     name: string, role: string | null, grants: Grant[], groups: string[], has_password: boolean,
 *     tokens: { id: string, label: string, created_ms: number }[],
 * }} Account
 */

/**
 * @typedef {{ name: string, version: string, source: string, samples: unknown[], keyspaces: string[] }} StoredRule
 * @typedef {{ cases: number, merged: number, first_failure: string | null }} RuleCheck
 * @typedef {{
 *     rules: { fields: string, rule: string, unlawful: boolean }[], known: string[], not_applied: { rule: string }[],
 * }} Assignments
 */

export {};
