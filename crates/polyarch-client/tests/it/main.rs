//! The client against scripted nodes.

#[path = "../support/mod.rs"]
mod support;

mod conflicts;
mod failover;
mod pipelining;
mod session;
