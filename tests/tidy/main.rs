//! Repository-wide rules that no compiler checks: the dependencies between crates, the purity of the core crates, and
//! the references in documents. `cargo deny` checks the external crates, by `deny.toml`.
//!
//! Each rule is a pure function from file contents to a list of violations, each one line with the location and the
//! remedy. Each rule has a test over the tree, and a counterexample that shows that the rule can fail.
//!
//! No test needs a network. The rules cover all files that no `.gitignore` excludes.

mod alarms;
mod code;
mod cycles;
mod documents;
mod features;
mod gitignore;
mod layers;
mod metrics;
mod monitoring;
mod node_layers;
mod paths;
mod promises;
mod purity;
mod shell;
mod text;
mod tiers;
mod tree;
mod versions;

/// Fails with all violations together, so that one run shows everything to fix.
#[track_caller]
fn assert_clean(violations: &[String]) {
    assert!(violations.is_empty(), "{} violation(s):\n  {}", violations.len(), violations.join("\n  "));
}

/// Fails unless there is exactly one violation and it contains `naming`.
#[track_caller]
fn assert_objects(violations: &[String], naming: &str) {
    assert!(
        matches!(violations, [only] if only.contains(naming)),
        "expected one violation that names `{naming}`, got {violations:?}"
    );
}
