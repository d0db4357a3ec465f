//! `polyarch mirror` with a real PostgreSQL.

mod archive;
mod faults;
mod large;
mod logins;
mod postgres;
mod released;
mod tables;
mod testbed;
