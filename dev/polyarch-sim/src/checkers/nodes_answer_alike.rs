//! Promises 5 and 6: nodes that can reach each other converge, and equal applied-sets imply equal contents. At the end,
//! all nodes return the same for every key.

use super::CheckerInput;
use crate::invariants::{Checked, Violation};

/// The checker's name.
pub const NAME: &str = "nodes_answer_alike";

pub(super) fn check(input: &CheckerInput<'_>) -> Checked {
    for pair in input.ends.windows(2) {
        if pair[0].counted != pair[1].counted {
            let what = format!("in the end nodes show counters as {:?} and as {:?}", pair[0].counted, pair[1].counted);
            return Err(Violation::new(NAME, what));
        }
        for (key, shown) in &pair[0].shown {
            let other = pair[1].shown.get(key);
            if other != Some(shown) {
                let (one, two) = (pair[0].node, pair[1].node);
                let what = format!("in the end node {one} shows of {key} {shown:?}, and node {two} {other:?}");
                return Err(Violation::new(NAME, what));
            }
        }
    }
    Ok(())
}
