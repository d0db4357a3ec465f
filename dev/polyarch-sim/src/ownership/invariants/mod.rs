//! The invariants of the ownership scenarios, one per file.

pub mod conditional_writes_are_ordered;
pub mod ids_are_unique;
pub mod only_the_owner_writes;
pub mod owned_keys_do_not_conflict;
pub mod requests_are_answered;
pub mod responses_match_effects;
pub mod restore_needs_every_member;
pub mod writes_follow_their_session;
pub mod writes_take_effect_once;
