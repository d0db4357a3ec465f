//! Placements with real processes. See `docs/deployment/sites.md#placements`.

mod capacity;
mod desk;
mod gateways;
mod lifecycle;
mod maintenance;
mod residency;
mod restricted;
mod shops;
mod whole_node;
