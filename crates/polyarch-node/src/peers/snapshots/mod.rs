//! Snapshot transfers: the donor and the receiver.

mod donor;
mod receiver;
mod resumable;

pub(crate) use donor::{Donor, give_up};
pub(crate) use receiver::{Fetch, SnapshotProgress};
