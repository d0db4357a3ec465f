//! `polyarch mirror` with a real PostgreSQL.
//!
//! Each test starts its own PostgreSQL, from Debian's package or the `PATH`. A test holds a lock in PostgreSQL, so that
//! a kill or an edit meets the mirror inside a transaction. `cargo test-all --test it -- --ignored mirror::` runs all
//! tests, including the long ones. The merge gate runs only the core: the table follows the data, archiving loses no
//! document, logins are protected, and the tables of releases are continued.

mod archive;
mod faults;
mod guest;
mod large;
mod logins;
mod postgres;
mod released;
mod tables;
mod testbed;
