//! Snapshot transfers: the donor and the receiver.

mod donor;
mod filtered;
mod receiver;
mod resumable;

pub(crate) use donor::{Donor, Purpose, give_up};
pub(crate) use receiver::{Fetch, SnapshotProgress};
