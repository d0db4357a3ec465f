//! The version of this binary, and the warnings about its kind of build.

/// The output of `--version`, after the binary's name.
pub(crate) const VERSION: &str = if polyarch_node::HAS_SEEDED_BUGS {
    concat!(env!("CARGO_PKG_VERSION"), " (TEST BUILD with seeded bugs: it can LOSE DATA; never use it in production)")
} else if cfg!(unoptimized) {
    concat!(env!("CARGO_PKG_VERSION"), " (unoptimized build: not for benchmarks or production)")
} else {
    env!("CARGO_PKG_VERSION")
};

/// The warning of a build without optimization, such as that of `cargo dev`.
pub(crate) const UNOPTIMIZED_WARNING: Option<&str> = if cfg!(unoptimized) {
    Some("this is an unoptimized build, not for benchmarks or production; `cargo install` makes an optimized one")
} else {
    None
};
