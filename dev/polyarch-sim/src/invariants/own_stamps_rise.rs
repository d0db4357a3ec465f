//! A server's write has a greater timestamp than all its own write sets that it has applied, from any of its processes
//! and whatever its wall clock does. No timestamp of a server identifies two writes.
//!
//! Source: a hybrid logical clock is monotonic (Kulkarni et al. 2014), whereas a wall clock is not, especially across
//! restarts.

use polyarch_crdt::{Dot, Hlc};

use super::{Checked, Violation};

/// The invariant's name.
pub const NAME: &str = "own_stamps_rise";

/// Checks the write `dot` of a node whose own server's applied write sets have timestamps up to `before`.
pub fn check(dot: Dot, hlc: Hlc, before: Option<Hlc>) -> Checked {
    match before.filter(|before| hlc <= *before) {
        None => Ok(()),
        Some(before) => {
            Err(Violation::new(NAME, format!("{dot} is stamped {hlc}, and its server had stamped {before} before")))
        }
    }
}
