//! The instrumented build. It differs from that of the tests in the crates of this workspace alone: all others are as
//! `cargo test --workspace` builds them, and are taken from there.
//!
//! Cargo runs what `RUSTC_WORKSPACE_WRAPPER` names in the compiler's place for these crates, keeps what comes of it apart,
//! and asks it for the `cfg` of the build as well. This program names itself.

use std::env;
use std::fs;
use std::io;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

/// Set where this program is the compiler.
const COMPILER_VARIABLE: &str = "POLYARCH_FUZZ_COMPILES";
/// What cargo-fuzz passes too, but for what needs an unstable toolchain: no sanitizer looks on. Cargo does not see when
/// this changes: `cargo clean` first.
const INSTRUMENTATION: &str = "--cfg libfuzzer -Cpasses=sancov-module \
    -Cllvm-args=-sanitizer-coverage-level=4 -Cllvm-args=-sanitizer-coverage-inline-8bit-counters \
    -Cllvm-args=-sanitizer-coverage-pc-table -Cllvm-args=-sanitizer-coverage-trace-compares";

/// Builds the program that libFuzzer drives.
pub(crate) fn build() -> io::Result<PathBuf> {
    let status = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()))
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        // Of the whole workspace, so that the other crates have the features that its tests give them.
        .args(["build", "--locked", "--workspace", "--example", "libfuzzer"])
        .env("CARGO_TARGET_DIR", target_directory())
        .env("RUSTC_WORKSPACE_WRAPPER", env::current_exe()?)
        .env(COMPILER_VARIABLE, "1")
        .status()?;
    if !status.success() {
        return Err(io::Error::other("the instrumented build failed; it needs g++"));
    }
    // Any other build of the workspace puts its own in that place.
    let program = fuzz_directory().join("libfuzzer");
    fs::create_dir_all(fuzz_directory())?;
    fs::copy(target_directory().join("debug/examples/libfuzzer"), &program)?;
    Ok(program)
}

/// The directory of all that runs leave.
pub(crate) fn fuzz_directory() -> PathBuf {
    target_directory().join("fuzz")
}

/// Where cargo puts what it builds.
fn target_directory() -> PathBuf {
    let target = env::var_os("CARGO_TARGET_DIR").map(PathBuf::from);
    let target = target.unwrap_or_else(|| Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target"));
    std::path::absolute(&target).unwrap_or(target)
}

/// Whether cargo runs this program in the compiler's place.
pub(crate) fn is_compiler() -> bool {
    env::var_os(COMPILER_VARIABLE).is_some()
}

/// Lets the compiler, which is the first argument, do what the others say, and instrument what it makes.
pub(crate) fn compile() -> ExitCode {
    let mut arguments = env::args_os().skip(1);
    let compiler = arguments.next().unwrap_or_else(|| "rustc".into());
    let error = Command::new(&compiler).args(arguments).args(INSTRUMENTATION.split_whitespace()).exec();
    eprintln!("{}: {error}", compiler.display());
    ExitCode::FAILURE
}
