//! Every ignored test gives its reason and the script that runs it. The scripts select their tests by that text.

use crate::tree::{RepositoryFile, files};
use crate::{assert_clean, assert_objects};

const ENDINGS: [&str; 3] =
    ["; .ci/run runs it\"]", "; .ci/long runs it\"]", "; .ci/long runs it, and .ci/run as a restart\"]"];
/// For a function that another test runs as its child process.
const CHILD_PROCESS: &str = "#[ignore = \"is run, and killed, by ";

fn check_reasons(files: &[RepositoryFile]) -> Vec<String> {
    let mut violations = Vec::new();
    for file in files.iter().filter(|file| file.has_extension("rs")) {
        for (number, line) in (1..).zip(file.text().lines().map(str::trim)) {
            let is_run = line.starts_with(CHILD_PROCESS) || ENDINGS.iter().any(|ending| line.ends_with(ending));
            if line.starts_with("#[ignore") && !is_run {
                let remedy = "end the reason with `; .ci/run runs it` or `; .ci/long runs it`";
                violations.push(format!("{}:{number}: no script runs this test; {remedy}", file.path));
            }
        }
    }
    violations
}

#[test]
fn every_ignored_test_names_the_script_that_runs_it() {
    assert_clean(&check_reasons(&files()));
}

#[test]
fn an_ignored_test_without_a_script_is_detected() {
    let check = |line| check_reasons(&[RepositoryFile::example("a.rs", line)]);
    assert_objects(&check("    #[ignore = \"needs jq\"]"), "a.rs:1");
    assert_clean(&check("#[ignore = \"needs jq; .ci/run runs it\"]"));
}
