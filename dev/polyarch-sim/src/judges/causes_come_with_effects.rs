//! Promise 7: what a session has seen through one key, it does not miss through another. Who is shown a value is from
//! then on shown all that its writer had seen, or what replaced that.
//!
//! Source: causal memory (Ahamad et al. 1995).

use super::facts::{Facts, Through};
use super::place;
use crate::invariants::{Checked, Violation};

/// The judge's name.
pub const NAME: &str = "causes_come_with_effects";

pub(super) fn judge(facts: &Facts<'_>) -> Checked {
    match facts.missing(Through::Effect).next() {
        None => Ok(()),
        Some((look, writer)) => {
            let words = facts.words(writer, look.key);
            Err(Violation::new(NAME, format!("{} not {words}, though the session saw what came after it", place(look))))
        }
    }
}
