//! The interface to `benches/measure.sh`, which runs some tests with an optimized binary and publishes their results.

use std::path::PathBuf;

use serde_json::{Value, json};

use super::BINARY;

/// The binary of clusters and commands: that of `POLYARCH_MEASURED_BINARY`, or else the binary under test.
pub(super) fn binary() -> PathBuf {
    std::env::var_os("POLYARCH_MEASURED_BINARY").map_or_else(|| PathBuf::from(BINARY), PathBuf::from)
}

/// Prints a row of a table that `benches/report/tables.py` defines.
pub(crate) fn print_result(table: &str, row: &[&str], values: &Value) {
    println!("{}", json!({"table": table, "row": row, "values": values}));
}
