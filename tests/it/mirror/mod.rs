//! `polyarch mirror` with a real PostgreSQL.

mod archive;
mod faults;
mod large;
mod logins;
mod postgres;
mod tables;
mod testbed;
