//! The instrumented build. Only the crates of this workspace differ from the test build. All other crates are reused
//! from `cargo test-all`.
//!
//! For workspace crates, cargo runs the program in `RUSTC_WORKSPACE_WRAPPER` instead of the compiler, stores the
//! results separately, and also queries it for the build's `cfg`. This binary sets itself as that wrapper.

use std::env;
use std::fs;
use std::io;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

/// Set when this binary runs as the compiler wrapper.
const COMPILER_VARIABLE: &str = "POLYARCH_FUZZ_COMPILES";
/// The flags of cargo-fuzz, except for the sanitizers, which need an unstable toolchain. Cargo does not detect a change
/// of these flags, so run `cargo clean` after one.
const INSTRUMENTATION: &str = "--cfg libfuzzer -Cpasses=sancov-module \
    -Cllvm-args=-sanitizer-coverage-level=4 -Cllvm-args=-sanitizer-coverage-inline-8bit-counters \
    -Cllvm-args=-sanitizer-coverage-pc-table -Cllvm-args=-sanitizer-coverage-trace-compares";

/// Builds the binary that libFuzzer drives.
pub(crate) fn build() -> io::Result<PathBuf> {
    let status = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()))
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        // Select the whole workspace, so that the other crates have the same features as in its tests.
        .args(["build", "--locked", "--workspace", "--example", "libfuzzer"])
        .env("CARGO_TARGET_DIR", target_directory())
        .env("RUSTC_WORKSPACE_WRAPPER", env::current_exe()?)
        .env(COMPILER_VARIABLE, "1")
        .status()?;
    if !status.success() {
        return Err(io::Error::other("the instrumented build failed; it needs g++"));
    }
    // Copy the binary, because any other build of the workspace overwrites it.
    let program = fuzz_directory().join("libfuzzer");
    fs::create_dir_all(fuzz_directory())?;
    fs::copy(target_directory().join("debug/examples/libfuzzer"), &program)?;
    Ok(program)
}

/// The directory for all files of fuzzing runs.
pub(crate) fn fuzz_directory() -> PathBuf {
    target_directory().join("fuzz")
}

/// Cargo's target directory.
fn target_directory() -> PathBuf {
    let target = env::var_os("CARGO_TARGET_DIR").map(PathBuf::from);
    let target = target.unwrap_or_else(|| Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target"));
    std::path::absolute(&target).unwrap_or(target)
}

/// Whether cargo runs this binary as the compiler wrapper.
pub(crate) fn is_compiler() -> bool {
    env::var_os(COMPILER_VARIABLE).is_some()
}

/// Runs the compiler, which is the first argument, with the other arguments and the instrumentation flags.
pub(crate) fn compile() -> ExitCode {
    let mut arguments = env::args_os().skip(1);
    let compiler = arguments.next().unwrap_or_else(|| "rustc".into());
    let mut command = Command::new(&compiler);
    command.args(arguments);
    // A build script is linked without libFuzzer, which defines the functions that instrumented code calls.
    if !command.get_args().any(|argument| argument == "build_script_build") {
        command.args(INSTRUMENTATION.split_whitespace());
    }
    let error = command.exec();
    eprintln!("{}: {error}", compiler.display());
    ExitCode::FAILURE
}
