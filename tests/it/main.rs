//! Tests of real `polyarch` processes that mostly wait, and therefore run side by side. Each module is a suite:
//! `cargo test-all --test it SUITE::`.

#[path = "../support/mod.rs"]
mod support;

mod availability;
mod backup;
mod backup_chains;
mod backup_mistakes;
mod backup_stream;
mod bad_days;
mod bulk;
mod certified;
mod cli;
mod client_api;
mod client_protocols;
mod client_scenarios;
mod clock;
mod commands;
mod convergence;
mod coordination;
mod crash;
mod declarations_cli;
mod diff;
mod disk_full;
mod document_scenarios;
mod durability;
mod fault_injection;
mod fields;
mod half_close;
mod history;
mod http;
mod import;
mod jwt;
mod kinds;
mod limits;
mod lua_rules;
mod mirror;
mod ownership;
mod packaging;
mod pipeline;
mod placements;
mod popular_rules;
mod queries;
mod redis;
mod registers;
mod reverse_scans;
mod rules;
mod scans;
mod schema_file;
mod start;
mod storage;
mod toml_files;
mod types;
mod undo;
mod users;
mod wan;
