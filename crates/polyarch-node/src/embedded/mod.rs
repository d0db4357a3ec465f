//! Nodes that an application opens with one call, and clusters for its tests.
//!
//! This module also creates the directories, invitations and test clusters of `polyarch cluster`, `polyarch site invite`
//! and `polyarch start`.

mod directory;
mod invitation;
mod inviting;
mod open;
mod site;
mod test_cluster;

pub use invitation::{Invitation, InvitationError};
pub use inviting::InvitationDraft;
pub use test_cluster::TestCluster;

use crate::error::StartError;

fn setup_error(problem: impl std::fmt::Display) -> StartError {
    StartError::Setup { problem: format!("{problem}") }
}
