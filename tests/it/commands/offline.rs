//! Commands that need no cluster: help, completions, man pages and the alarm guide.

use std::fs;

use tempfile::TempDir;

use crate::support::{Finished, command, finish};

fn polyarch(arguments: &[&str]) -> Finished {
    let mut command = command();
    command.args(arguments);
    finish(command, b"")
}

#[test]
fn help_is_a_subcommand_at_every_level() {
    assert_eq!(polyarch(&["help"]).ok().text(), polyarch(&["--help"]).ok().text());
    let create = polyarch(&["keyspace", "create", "--help"]).ok().text();
    assert_eq!(polyarch(&["help", "keyspace", "create"]).ok().text(), create);
    assert_eq!(polyarch(&["keyspace", "help", "create"]).ok().text(), create);
}

#[test]
fn the_help_begins_with_the_commands_for_data() {
    let start = "<COMMAND>\n\nData:\n  get";
    let help = polyarch(&["--help"]).ok().text();
    assert!(help.contains(start) && !help.contains('\x1b'), "{help}");
}

#[test]
fn no_arguments_print_the_short_help() {
    let help = polyarch(&["-h"]).ok().text();
    assert!(help.contains("\nCommon commands:\n") && !help.contains('\x1b'), "{help}");
    polyarch(&[]).exits(2).says(&help);
}

#[test]
fn set_suggests_put() {
    polyarch(&["set", "k", "a", "v"]).exits(2).says("'put'");
}

#[test]
fn completions_know_commands_and_options() {
    for shell in ["bash", "zsh", "fish"] {
        let script = polyarch(&["completions", shell]).ok().keeps_silent().text();
        assert!(script.contains("keyspace") && script.contains("if-not-exists"), "{shell}");
        assert!(!script.contains("Replaced by") && !script.contains("supervised"), "{shell}");
    }
    polyarch(&["completions", "ksh"]).exits(2).says("bash");
}

#[test]
fn each_command_has_a_man_page() {
    let parent = TempDir::new().unwrap();
    let directory = parent.path().join("man/man1");
    polyarch(&["man", directory.to_str().unwrap()]).ok();
    let page = |name: &str| fs::read_to_string(directory.join(name)).unwrap();
    assert!(page("polyarch.1").contains(r"polyarch\-dev(1)"));
    assert!(page("polyarch-keyspace-create.1").contains(r"if\-not\-exists"));
    let import = page("polyarch-import.1");
    assert!(import.contains(r"[\fB\-\-key\-field\fR\ \fINAME\fR]"), "{import}");
    assert!(import.contains(".SH \"EXAMPLES\"\n.nf\n") && !import.contains("EXTRA"), "{import}");
    let file = directory.join("polyarch.1");
    polyarch(&["man", file.to_str().unwrap()]).exits(2).says("polyarch.1");
}

#[test]
fn the_binary_explains_exactly_the_alarms_of_the_manual() {
    let manual = fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/docs/reference/alarms.md")).unwrap();
    let mut documented: Vec<&str> = manual.lines().filter_map(|line| line.strip_prefix("## ")).collect();
    documented.sort_unstable();
    let error = polyarch(&["alarms", "--explain", "?"]).exits(2).stderr;
    let known = error.split_once("[possible values: ").and_then(|(_, rest)| rest.split_once(']')).expect(&error).0;
    assert_eq!(known.split(", ").collect::<Vec<_>>(), documented);
    for name in documented {
        let text = polyarch(&["alarms", "--explain", name]).ok().text();
        let text = text.replace("\nAt risk:", "\n**At risk:**").replace("\nAction:", "\n**Action:**");
        let (_, from_heading) = manual.split_once(&format!("\n## {name}\n")).unwrap();
        let section = from_heading.split("\n## ").next().unwrap();
        // In the manual, some code spans are links.
        for part in text.strip_prefix(&format!("{name}\n")).unwrap().split('`') {
            assert!(section.contains(part), "the section `{name}` in alarms.md is missing: {part}");
        }
    }
    let guide = polyarch(&["alarms", "--explain", "disk-full", "--json"]).ok().json();
    let text = polyarch(&["alarms", "--explain", "disk-full"]).ok().text();
    for key in ["name", "meaning", "risk", "to_do"] {
        assert!(text.contains(guide[key].as_str().unwrap()), "{key}: {text}");
    }
}
