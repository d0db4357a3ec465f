//! Generates the pages of `docs/reference/` from the code, and fails if one is outdated.

mod alarms;
mod client;
mod commands;
mod markdown;
mod metrics;
mod settings;
mod source;

use std::{env, fs};

/// With this variable, the tests write the pages instead of comparing them.
const UPDATE: &str = "UPDATE_REFERENCE";
const REGENERATE: &str = "UPDATE_REFERENCE=1 cargo test --test reference";

#[test]
fn the_reference_of_commands_is_current() {
    check("docs/reference/commands.md", commands::page(polyarch_cli::command_definition()));
}

#[test]
fn the_reference_of_alarms_is_current() {
    check("docs/reference/alarms.md", alarms::page());
}

#[test]
fn the_reference_of_metrics_is_current() {
    check("docs/reference/metrics.md", metrics::page(&source::folder("crates/polyarch-node/src/metrics")));
}

#[test]
fn the_reference_of_settings_is_current() {
    check("docs/reference/settings.md", settings::page(&source::folder("crates/polyarch-node/src/config")));
}

#[test]
fn an_outdated_page_is_reported_with_its_line_and_the_command() {
    assert_eq!(difference("a\nb\n", "a\nb\n"), None);
    for stored in ["a\nc\n", "a\n"] {
        let message = difference(stored, "a\nb\n").unwrap();
        assert!(message.contains("line 2") && message.contains(REGENERATE), "{message}");
    }
}

fn check(path: &str, page: Result<String, String>) {
    let page = page.unwrap_or_else(|problem| panic!("{path} cannot be generated: {problem}"));
    let file = source::root().join(path);
    if env::var_os(UPDATE).is_some() {
        fs::write(&file, page).unwrap_or_else(|error| panic!("{path}: {error}"));
    } else if let Some(difference) = difference(&fs::read_to_string(&file).unwrap_or_default(), &page) {
        panic!("{path} {difference}");
    }
}

fn difference(stored: &str, generated: &str) -> Option<String> {
    if stored == generated {
        return None;
    }
    let equal_lines = stored.lines().zip(generated.lines()).take_while(|(old, new)| old == new).count();
    Some(format!(
        "differs from the code at line {}. Edit the code instead of the page, then run:\n\n    {REGENERATE}\n",
        equal_lines + 1
    ))
}
