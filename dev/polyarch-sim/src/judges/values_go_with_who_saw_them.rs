//! Promises 2 and 4: a write is shown until a write that saw it replaces it, and a write or delete removes only what
//! it saw. Of every value that is gone in the end there is somebody who had it in view, or may have had.
//!
//! Source: the cart of the paper on Dynamo (DeCandia et al. 2007), which loses no article.

use super::acked_adds_are_everywhere::is_only_added_to;
use super::facts::{Facts, Through};
use super::place;
use crate::invariants::{Checked, Violation};

/// The judge's name.
pub const NAME: &str = "values_go_with_who_saw_them";

pub(super) fn judge(facts: &Facts<'_>) -> Checked {
    match facts.missing(Through::End).find(|(look, _)| !is_only_added_to(facts, look.key)) {
        None => Ok(()),
        Some((look, writer)) => {
            let words = facts.words(writer, look.key);
            let what = format!("{} not {words}, and nobody who had that in view replaced it", place(look));
            Err(Violation::new(NAME, what))
        }
    }
}
