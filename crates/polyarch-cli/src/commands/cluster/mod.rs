//! Commands that create, inspect and change a cluster.

pub(crate) mod alarms;
pub(crate) mod audit;
pub(crate) mod certify;
pub(crate) mod confirm;
mod convergence;
pub(crate) mod diff;
pub(crate) mod events;
pub(crate) mod link;
pub(crate) mod machines;
pub(crate) mod members;
pub(crate) mod placement;
pub(crate) mod quarantine;
pub(crate) mod quiesce;
pub(crate) mod status;
mod timestamps;
pub(crate) mod topology;
pub(crate) mod upgrade;
