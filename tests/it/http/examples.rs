//! Runs the examples of docs/clients/http.md, and compares their output with the `Prints:` comments.

use std::process::Command;

use serde_json::json;

use crate::http::api::Sites;
use crate::support::finish;

const PAGE: &str = include_str!("../../../docs/clients/http.md");
const DEV_URL: &str = "http://127.0.0.1:7405/v1";

/// All blocks of a language form one program. It gets a node that is set up like those of `polyarch dev`.
fn run(language: &str, interpreter: &[&str]) {
    let sites = Sites::start(1, "anonymous_role = 'write'");
    sites.admin(1).send("PUT", "/voters", json!({"voters": [1]})).ok();
    let blocks = PAGE.split("```").filter_map(|block| block.strip_prefix(language)?.strip_prefix('\n'));
    let program: String = blocks.collect();
    assert_eq!((program.matches(DEV_URL).count(), program.matches("://").count()), (1, 1));
    let binaries = std::path::Path::new(crate::support::BINARY).parent().unwrap();
    let mut command = Command::new(interpreter[0]);
    command.args(&interpreter[1..]).arg(program.replace(DEV_URL, &sites.guest(1).url));
    command.env("PATH", format!("{}:{}", binaries.display(), std::env::var("PATH").unwrap()));
    command.env("POLYARCH_PROFILE", sites.cluster.profile()).env("no_proxy", "*");
    let output = finish(command, b"").ok().text();
    let expected: Vec<&str> = program.lines().filter_map(|line| Some(line.split_once(" Prints: ")?.1)).collect();
    assert!(!expected.is_empty());
    let mut rest = output.as_str();
    for text in expected {
        rest = rest.split_once(text).unwrap_or_else(|| panic!("`{text}` is missing in:\n{output}")).1;
    }
    assert!(!output.contains("urn:polyarch:problem"), "{output}");
}

#[test]
#[ignore = "needs bash, curl and jq; .ci/run runs it"]
fn the_curl_examples_work() {
    run("sh", &["bash", "-euo", "pipefail", "-c"]);
}

#[test]
#[ignore = "needs python3; .ci/run runs it"]
fn the_python_example_works() {
    run("python", &["python3", "-c"]);
}

#[test]
#[ignore = "needs node; .ci/run runs it"]
fn the_javascript_example_works() {
    run("js", &["node", "--input-type=module", "-e"]);
}
