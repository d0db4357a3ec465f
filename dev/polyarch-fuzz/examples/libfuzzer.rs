//! The binary that libFuzzer drives. It serves all targets, so that one build is enough.
//!
//! `cargo run -p polyarch-fuzz -- run` builds it with `--cfg libfuzzer` and selects the target with an environment
//! variable. Any other build of it fails when it is run.
#![cfg_attr(libfuzzer, no_main)]

#[cfg(libfuzzer)]
mod driven {
    use std::env;
    use std::sync::LazyLock;

    use polyarch_fuzz::{TARGET_VARIABLE, Target};

    static TARGET: LazyLock<&Target> = LazyLock::new(|| {
        let name = env::var(TARGET_VARIABLE).expect("the variable names a target");
        Target::find(&name).expect("there is such a target")
    });

    libfuzzer_sys::fuzz_target!(|data: &[u8]| {
        TARGET.check(data);
    });
}

#[cfg(not(libfuzzer))]
fn main() -> std::process::ExitCode {
    eprintln!("not instrumented: `cargo run -p polyarch-fuzz -- run` builds and runs this");
    std::process::ExitCode::FAILURE
}
