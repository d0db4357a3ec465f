//! Promise 9: a session reads its own writes and never goes back in time, whichever node responds. After convergence,
//! every node serves every session, except those that have seen a write which a fault destroyed.
//!
//! Source: session guarantees (Terry et al. 1994).

use super::facts::{Facts, Through};
use super::{CheckerInput, place};
use crate::invariants::{Checked, Violation};

/// The checker's name.
pub const NAME: &str = "sessions_keep_what_they_saw";

pub(super) fn check(facts: &Facts<'_>, input: &CheckerInput<'_>) -> Checked {
    if let Some((look, writer)) = facts.missing(Through::Session).next() {
        let words = facts.words(writer, look.key);
        return Err(Violation::new(NAME, format!("{} not {words}, which the session knows", place(look))));
    }
    for (client, awaited) in &input.sessions {
        if let Some(dot) = awaited.iter().find(|dot| !input.destroyed.contains(dot)) {
            let what = format!("in the end client {client} is made to wait for {dot}, which no fault destroyed");
            return Err(Violation::new(NAME, what));
        }
    }
    Ok(())
}
