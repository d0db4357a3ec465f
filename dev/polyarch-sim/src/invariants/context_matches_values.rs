//! A read's context names exactly the writes that are live in the record at that moment, also the markers of
//! deletes. The context of an absent key names none.
//!
//! A context that names more removes values that no client saw. One that names fewer leaves replaced values.
//!
//! Source: dotted version vectors (Preguiça et al. 2012); the trap is reading values and context in
//! two steps.

use polyarch_crdt::Dot;

use super::{Checked, Violation};

/// The invariant's name.
pub const NAME: &str = "context_matches_values";

/// `named` is the opened context, and `live` has the record's expected values. Both are sorted.
pub fn check(server_id: u32, named: &[Dot], live: &[Dot]) -> Checked {
    match named == live {
        true => Ok(()),
        false => {
            Err(Violation::new(NAME, format!("node {server_id} gave a context of {named:?} with a record of {live:?}")))
        }
    }
}
