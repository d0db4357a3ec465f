//! Promises 2 and 4: a write stays visible until a write that saw it replaces it, and a write or delete removes only
//! what it saw. For every value that is gone at the end, some write saw it or may have seen it.
//!
//! Source: the shopping cart of the Dynamo paper (DeCandia et al. 2007), which loses no item.

use super::acked_adds_are_everywhere::is_only_added_to;
use super::facts::{Facts, Through};
use super::place;
use crate::invariants::{Checked, Violation};

/// The checker's name.
pub const NAME: &str = "values_go_with_who_saw_them";

pub(super) fn check(facts: &Facts<'_>) -> Checked {
    match facts.missing(Through::End).find(|(look, _)| !is_only_added_to(facts, look.key)) {
        None => Ok(()),
        Some((look, writer)) => {
            let words = facts.words(writer, look.key);
            let what = format!("{} not {words}, and nobody who had that in view replaced it", place(look));
            Err(Violation::new(NAME, what))
        }
    }
}
