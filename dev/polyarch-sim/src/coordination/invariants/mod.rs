//! The invariants of the coordination scenarios, one per file.

pub mod barrier_reaches_every_member;
pub mod calls_are_answered;
pub mod concern_is_durable;
pub mod conditions_decide_writes;
pub mod confirmed_has_everything;
pub mod deadlines_follow_requests;
pub mod garbage_is_swept;
pub mod one_name_is_one_keyspace;
pub mod quiesce_proof_is_true;
pub mod quiesce_stops_writes;
pub mod sweeper_deletes_only_garbage;
pub mod watch_delivers_once;
