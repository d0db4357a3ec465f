//! Real nodes and clients across slow, long and lossy links. See `docs/deployment/topologies.md`.

mod certified;
mod coordination;
mod flapping;
mod idle;
mod interruptions;
pub(crate) mod links;
mod loading;
mod media_types;
mod redis;
pub(crate) mod relay;
pub(crate) mod sites;
mod transfers;
