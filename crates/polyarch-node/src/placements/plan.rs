//! What a node does about one placement. The decision is a function of the certificate, the disk and the root.

use crate::view::availability::Availability;

const NOT_PERMITTED: &str = "this node's certificate does not permit it; install one that does, or delete this node's \
                             copy with `polyarch placement erase`";
const NOT_RECOVERABLE: &str = "this node is listed as a holder, but it has no copy and its certificate does not permit \
                               one; install a certificate that does, or run `polyarch placement erase`";
const NO_ROOT: &str = "this node serves no data of the root, so it cannot know which certificates are revoked";
const NO_SOURCE: &str = "this node's copy is gone, and no other holder has the data; restore it with `polyarch restore \
                         --placement`, or give it up with `polyarch placement erase`";

/// What is known about a placement.
#[derive(Debug, Clone, Copy)]
pub(super) struct Facts {
    pub(super) is_permitted: bool,
    pub(super) is_stored: bool,
    pub(super) is_open: bool,
    /// Whether the directory lists this node as a holder.
    pub(super) is_advertised: bool,
    /// Whether it lists this node as a holder that was neither drained nor removed.
    pub(super) is_needed: bool,
    /// Whether it lists another holder that has the data.
    pub(super) has_source: bool,
    pub(super) root: Availability,
    /// The node is being drained from the root, or was.
    pub(super) is_leaving: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Plan {
    /// The node has nothing to do with the placement.
    Ignore,
    Join,
    /// It is opened, or stays open.
    Serve,
    /// It is closed, or stays closed, with an alarm that has this reason.
    Close(&'static str),
}

impl Facts {
    /// Whether neither this holder nor another has the data.
    pub(super) fn is_copy_gone(self) -> bool {
        self.plan() == Plan::Close(NO_SOURCE)
    }

    pub(super) fn plan(self) -> Plan {
        let has_root = match self.root {
            // A drained member's links may come and go.
            Availability::Detached => self.is_open,
            root => root.refusal().is_none(),
        };
        match (self.is_stored, self.is_permitted, has_root) {
            (true, false, _) => Plan::Close(NOT_PERMITTED),
            (true, true, false) => Plan::Close(NO_ROOT),
            (true, true, true) => Plan::Serve,
            (false, ..) if self.is_leaving => Plan::Ignore,
            (false, true, true) if self.has_source => Plan::Join,
            (false, true, true) if self.is_advertised => Plan::Close(NO_SOURCE),
            (false, false, true) if self.is_needed => Plan::Close(NOT_RECOVERABLE),
            (false, ..) => Plan::Ignore,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOLDER: Facts = Facts {
        is_permitted: true,
        is_stored: true,
        is_open: true,
        is_advertised: true,
        is_needed: true,
        has_source: true,
        root: Availability::ReadWrite,
        is_leaving: false,
    };
    const EMPTY: Facts = Facts { is_stored: false, is_open: false, ..HOLDER };

    #[test]
    fn no_record_of_the_directory_grants_or_withdraws_a_placement() {
        for (is_advertised, has_source) in [(false, false), (false, true), (true, false), (true, true)] {
            assert_eq!(Facts { is_advertised, has_source, ..HOLDER }.plan(), Plan::Serve);
            let forbidden = Facts { is_advertised, has_source, is_permitted: false, ..EMPTY };
            assert_eq!(Facts { is_needed: false, ..forbidden }.plan(), Plan::Ignore);
            assert_eq!(forbidden.plan(), Plan::Close(NOT_RECOVERABLE));
        }
    }

    #[test]
    fn an_empty_holder_joins_only_if_another_has_the_data() {
        assert_eq!(EMPTY.plan(), Plan::Join);
        assert_eq!(Facts { has_source: false, ..EMPTY }.plan(), Plan::Close(NO_SOURCE));
        assert_eq!(Facts { root: Availability::Loading, ..EMPTY }.plan(), Plan::Ignore);
        assert_eq!(Facts { is_leaving: true, ..EMPTY }.plan(), Plan::Ignore);
    }

    #[test]
    fn a_placement_closes_without_its_permission_or_the_root() {
        assert_eq!(Facts { is_permitted: false, ..HOLDER }.plan(), Plan::Close(NOT_PERMITTED));
        assert_eq!(Facts { root: Availability::Removed, ..HOLDER }.plan(), Plan::Close(NO_ROOT));
        assert_eq!(Facts { root: Availability::ReadOnly, ..HOLDER }.plan(), Plan::Serve);
    }
}
