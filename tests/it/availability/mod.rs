//! Nodes that cannot answer truthfully: new, drained and removed ones, at every gateway and probe.

mod joining;
pub(crate) mod probes;
mod removed;
