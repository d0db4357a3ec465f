//! What a new user meets first, through the real binary: `dev`, help, scans, status, and output on a terminal.

mod certificates;
mod cluster;
mod config;
mod data;
mod dev;
mod offline;
mod ranges;
mod terminal;
