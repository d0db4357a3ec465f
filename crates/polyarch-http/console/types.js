// The parts of the HTTP API's responses that the console uses. Only the type checker loads this file.

/**
 * @typedef {{
 *     name: string, role: string, anonymous: boolean, grants: { access: string }[], placements?: string[],
 * }} User
 * @typedef {{ ends: [number, number], planned: boolean, up: boolean, cut: boolean }} Link
 * @typedef {{ name: string, since_ms: number | null, holds: boolean, text: string }} Alarm
 * @typedef {{ time_ms: number, alarm: boolean, text: string }} LogEvent
 * @typedef {{ keyspace: string, minute: { writes: number, conflicts: number } }} ConflictRate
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
 * @property {{ written: number, received: number }} counters
 * @property {{ leader: number | null, has_leader: boolean, term: number, voters: number[] } | null} raft
 */

/**
 * @typedef {{ name: string, id: string, kind: string, by_name: boolean, certified: boolean }} Keyspace
 * @typedef {{ key?: string, key_base64?: string }} Key
 * @typedef {{ value?: string, value_base64?: string }} Value Has neither member if the value is unknown.
 * @typedef {{ gtid: string, hlc: string | null, server_id: number }} Write
 * @typedef {Value & Write} Sibling
 * @typedef {Value & { path: string, rule: string | null, outcome: string, siblings: Sibling[] }} Field
 * @typedef {Key & { siblings: Sibling[], context: string | null, fields?: Field[], expires_ms?: number | null }} Entry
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

export {};
