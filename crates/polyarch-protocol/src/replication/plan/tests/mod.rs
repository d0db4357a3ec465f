//! Tests of all nodes' plans together, over a network whose links can fail.
//!
//! [`Cluster`] is a model: its only messages are link states, and its write sets are increasing numbers. It uses the
//! same planning code as a replica.

mod cluster;
mod every_graph;
mod graphs;
mod scripted;

use cluster::Cluster;
