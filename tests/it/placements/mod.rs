//! Placements with real processes. See `docs/deployment/placements.md`.

mod capacity;
mod desk;
mod gateways;
mod lifecycle;
mod maintenance;
mod residency;
mod shops;
mod whole_node;
