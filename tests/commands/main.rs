//! What a new user meets first, through the real binary: `dev`, help, scans, status, and output on a terminal.

mod cluster;
mod data;
mod dev;
mod offline;
mod ranges;
#[path = "../support/mod.rs"]
mod support;
mod terminal;
