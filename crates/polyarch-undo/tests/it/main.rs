//! Undo on three replicas in memory. They write the histories and run the reverts, as nodes do.
//!
//! `cargo test-optimized -p polyarch-undo` compares 3,450 seeded runs with a keyspace that never received the bad
//! writes (`oracle.rs`). A failure is shrunk to a script. In `stories.rs`, a value is entered again, corrected,
//! converted, or undone in the wrong order.

#[path = "../../../polyarch-protocol/tests/support/mod.rs"]
mod support;

mod case;
mod deadlines;
mod declared;
mod generator;
mod oracle;
mod registers;
mod rounds;
mod rules;
mod sites;
mod stories;
