//! Nodes that cannot answer truthfully: new, restarted, drained and removed ones, at every gateway and probe.

mod joining;
pub(crate) mod probes;
mod removed;
mod restarts;
