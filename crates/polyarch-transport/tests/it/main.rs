//! Connections and identities over real sockets.

#[path = "../support/mod.rs"]
mod support;

mod connection;
mod identity;
