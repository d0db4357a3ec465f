//! The basic oracle: a register has the writes that no applied write superseded. This holds on every node, at every
//! moment, and in every order of delivery.
//!
//! Source: the semantics of the multi-value register over a causal history (Burckhardt et al. 2014).

use super::{Checked, Violation};
use crate::registers::{FieldKey, Shown};

/// The invariant's name.
pub const NAME: &str = "register_shows_unsuperseded";

/// Compares a node's values of a register with the expected ones.
pub fn check(server_id: u32, state: &str, place: &FieldKey, shown: &[Shown], live: &[Shown]) -> Checked {
    match shown == live {
        true => Ok(()),
        false => Err(Violation::new(
            NAME,
            format!("node {server_id} holds ({state}) {shown:?} of {place:?}, and the oracle says {live:?}"),
        )),
    }
}
