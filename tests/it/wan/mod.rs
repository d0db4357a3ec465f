//! Real nodes and clients across slow, long and lossy links. See `docs/slow-links.md`.

mod certified;
mod coordination;
mod idle;
mod interruptions;
mod links;
mod loading;
mod media_types;
mod redis;
mod relay;
mod sites;
mod transfers;
