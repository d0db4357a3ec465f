//! The salvage from a repair is eventually applied, except for write sets whose dependencies are lost everywhere. It is
//! removed only after all of it is durably applied.
//!
//! Source: the salvage's own promise (`docs/operations/troubleshooting.md`).

use polyarch_crdt::Dot;

use super::{Checked, Violation};
use crate::registers::{Seen, Written};

/// The invariant's name.
pub const NAME: &str = "salvage_is_applied";

/// Checks a node that removed its salvage.
pub fn check_removed(server_id: u32, durable: &Seen, waiting: impl IntoIterator<Item = Dot>) -> Checked {
    match waiting.into_iter().find(|dot| !durable.includes(*dot)) {
        None => Ok(()),
        Some(dot) => Err(Violation::new(NAME, format!("node {server_id} lets go of {dot}, which it has not applied"))),
    }
}

/// Checks a node that cannot read its salvage.
pub fn check_readable(server_id: u32, is_damaged: bool, why: &str) -> Checked {
    match is_damaged {
        true => Ok(()),
        false => Err(Violation::new(NAME, format!("node {server_id} cannot read what waits: {why}"))),
    }
}

/// Checks after convergence that each remaining salvaged write set depends on one that `is_lost` everywhere.
pub fn check_end<'a>(
    server_id: u32,
    durable: &Seen,
    waiting: impl IntoIterator<Item = &'a Written>,
    is_lost: impl Fn(Dot) -> bool,
) -> Checked {
    let may_wait = |written: &Written| {
        let missing = |last: Dot| (durable.seq(last.origin) + 1..=last.seq).map(move |seq| Dot::new(last.origin, seq));
        written.saw.iter().flat_map(missing).any(&is_lost)
    };
    match waiting.into_iter().find(|written| !durable.includes(written.dot) && !may_wait(written)) {
        None => Ok(()),
        Some(written) => Err(Violation::new(
            NAME,
            format!(
                "in the end {} still waits on node {server_id}, and nothing that it follows on is lost",
                written.dot
            ),
        )),
    }
}

#[cfg(test)]
mod tests {
    use polyarch_crdt::{Hlc, Origin};

    use super::*;

    #[test]
    fn only_salvage_with_a_lost_dependency_may_wait_forever() {
        let dot = |seq| Dot::new(Origin::new(1, 7), seq);
        let seen = |seq| {
            let mut seen = Seen::default();
            seen.add(dot(seq));
            seen
        };
        let bytes = bytes::Bytes::new();
        let written = |seq| Written {
            dot: dot(seq),
            hlc: Hlc::default(),
            bytes: bytes.clone(),
            saw: seen(seq - 1),
            changes: Vec::new(),
        };
        let check = |seq, lost| check_end(1, &seen(3), [&written(seq)], |dot| dot.seq == lost);
        assert_eq!(check(6, 4), Ok(()));
        assert_eq!(check(6, 5), Ok(()));
        assert!(check(6, 9).is_err(), "nothing is lost that it needs");
        assert!(check(4, 4).is_err(), "it is next");
        assert_eq!(check(3, 9), Ok(()), "it is applied");
    }
}
