//! Undo on three replicas in memory. They write the histories and run the reverts, as nodes do.

#[path = "../../../polyarch-protocol/tests/support/mod.rs"]
mod support;

mod case;
mod deadlines;
mod declared;
mod generator;
mod oracle;
mod rounds;
mod rules;
mod sites;
mod stories;
