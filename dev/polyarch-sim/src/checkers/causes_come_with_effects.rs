//! Promise 7: causality holds across keys. After a session has read a value, it reads everything that the value's
//! writer had seen, or what replaced that.
//!
//! Source: causal memory (Ahamad et al. 1995).

use super::facts::{Facts, Through};
use super::place;
use crate::invariants::{Checked, Violation};

/// The checker's name.
pub const NAME: &str = "causes_come_with_effects";

pub(super) fn check(facts: &Facts<'_>) -> Checked {
    match facts.missing(Through::Effect).next() {
        None => Ok(()),
        Some((look, writer)) => {
            let words = facts.words(writer, look.key);
            Err(Violation::new(NAME, format!("{} not {words}, though the session saw what came after it", place(look))))
        }
    }
}
