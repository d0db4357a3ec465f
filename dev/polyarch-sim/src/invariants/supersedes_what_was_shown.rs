//! A write set supersedes exactly what its client intended: the dots of the context, or the node's values from all
//! earlier writes there, acknowledged or not.
//!
//! Source: "a write can only remove what it saw". The trap is a coordinator that looks at the
//! durable state while earlier writes wait for their sync.

use polyarch_crdt::Dot;

use super::{Checked, Violation};

/// The invariant's name.
pub const NAME: &str = "supersedes_what_was_shown";

/// Both lists must be sorted.
pub fn check(dot: Dot, superseded: &[Dot], meant: &[Dot]) -> Checked {
    match superseded == meant {
        true => Ok(()),
        false => Err(Violation::new(NAME, format!("{dot} supersedes {superseded:?}, its client meant {meant:?}"))),
    }
}
