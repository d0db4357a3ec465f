//! Tests of all nodes' plans together, over a network whose links can fail.
//!
//! [`Cluster`] is a model: no messages but link states, no write sets but numbers that rise. What
//! decides in it is the code that decides in a replica.

mod cluster;
mod every_graph;
mod graphs;
mod scripted;

use cluster::Cluster;
