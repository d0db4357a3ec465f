//! `fuzz`: builds the targets instrumented and lets libFuzzer run them, replays inputs, and keeps the corpora small.

mod instrumented;
mod runner;

use std::process::ExitCode;

fn main() -> ExitCode {
    match instrumented::is_compiler() {
        true => instrumented::compile(),
        false => runner::main(),
    }
}
