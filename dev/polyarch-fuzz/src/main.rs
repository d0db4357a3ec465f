//! `fuzz`: builds instrumented targets and runs them with libFuzzer, replays inputs, and minimises the corpora.

mod instrumented;
mod runner;

use std::process::ExitCode;

fn main() -> ExitCode {
    match instrumented::is_compiler() {
        true => instrumented::compile(),
        false => runner::main(),
    }
}
