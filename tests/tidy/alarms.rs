//! Each alarm has a section in the manual that tells an operator what to do, and each section belongs to an alarm.

use std::collections::BTreeSet;

use crate::tree::{RepositoryFile, files};
use crate::{assert_clean, assert_objects};

/// The file that names the events and lists those that are not alarms.
const EVENTS: &str = "crates/polyarch-model/src/api/event.rs";
/// The file with constants for the alarms that a node cannot raise about itself.
const COMMAND: &str = "crates/polyarch-cli/src/commands/cluster/alarms.rs";
/// The page with the sections.
const PAGE: &str = "docs/reference/alarms.md";

/// The lines of a method.
fn method<'a>(text: &'a str, name: &str) -> impl Iterator<Item = &'a str> {
    let body = text.split_once(&format!("\n    pub fn {name}(")).map_or("", |(_, rest)| rest);
    body.lines().take_while(|line| *line != "    }")
}

/// The variant that a line of a `match` or `matches!` is about.
fn variant(line: &str) -> Option<&str> {
    let path = line.trim_start_matches([' ', '|']).strip_prefix("Self::")?;
    path.split(|c: char| !c.is_alphanumeric()).next()
}

/// The first quoted text in a line.
fn quoted(line: &str) -> Option<&str> {
    line.split('"').nth(1)
}

/// The names of all alarms, in the order of the sources.
fn alarms(events: &str, command: &str) -> Vec<String> {
    let others: BTreeSet<&str> = method(events, "is_alarm").filter_map(variant).collect();
    let of_events = method(events, "name").filter(|line| variant(line).is_some_and(|it| !others.contains(it)));
    let of_command = command.lines().filter(|line| line.starts_with("const ") && line.contains(": &str = "));
    of_events.chain(of_command).filter_map(quoted).map(str::to_owned).collect()
}

fn check_sections(files: &[RepositoryFile]) -> Vec<String> {
    let text = |path: &str| files.iter().find(|file| file.path == path).map(RepositoryFile::text).unwrap_or_default();
    let page = text(PAGE);
    let sections: Vec<&str> = page.lines().filter_map(|line| line.strip_prefix("## ")).collect();
    let mut alarms = alarms(&text(EVENTS), &text(COMMAND));
    alarms.sort_unstable();
    let twice = alarms.windows(2).filter(|pair| pair[0] == pair[1]).map(|pair| format!("two alarms are `{}`", pair[0]));
    let untold = alarms.iter().filter(|name| sections.iter().filter(|section| *section == *name).count() != 1);
    let untold = untold.map(|name| format!("{PAGE}: the alarm `{name}` needs one section `## {name}`"));
    let unknown = sections.iter().filter(|section| !alarms.iter().any(|name| name == *section));
    let unknown = unknown.map(|section| format!("{PAGE}: there is no alarm `{section}`"));
    twice.chain(untold).chain(unknown).collect()
}

#[test]
fn each_alarm_has_a_section_with_its_remedy() {
    let files = files();
    let read = |path: &str| files.iter().find(|file| file.path == path).expect("it is there").text();
    let found = alarms(&read(EVENTS), &read(COMMAND));
    for name in ["disk-full", "snapshot-failed", "no-answer"] {
        assert!(found.iter().any(|alarm| alarm == name), "{name} is not found: {found:?}");
    }
    assert!(!found.iter().any(|alarm| alarm == "disk-has-room"), "{found:?}");
    assert_clean(&check_sections(&files));
}

/// A tree with an alarm of a node, an event that is not an alarm, and an alarm of the command.
fn example(page: &str) -> [RepositoryFile; 3] {
    let events = r#"
    pub fn name(&self) -> &'static str {
        match self {
            Self::DiskFull { .. } => "disk-full",
            Self::DiskHasRoom => "disk-has-room",
        }
    }

    pub fn is_alarm(&self) -> bool {
        !matches!(
            self,
            | Self::DiskHasRoom
        )
    }
"#;
    [
        RepositoryFile::example(EVENTS, events),
        RepositoryFile::example(COMMAND, "const NO_ANSWER: &str = \"no-answer\";\n"),
        RepositoryFile::example(PAGE, page),
    ]
}

#[test]
fn an_alarm_without_a_section_and_a_section_without_an_alarm_are_detected() {
    assert_clean(&check_sections(&example("# Alarms\n\n## disk-full\n\n## no-answer\n")));
    assert_objects(&check_sections(&example("## disk-full\n")), "`no-answer`");
    assert_objects(&check_sections(&example("## disk-full\n## no-answer\n## disk-has-room\n")), "`disk-has-room`");
    assert_objects(&check_sections(&example("## disk-full\n## no-answer\n## disk-full\n")), "`disk-full`");
}

#[test]
fn two_alarms_of_one_name_are_detected() {
    let [events, _, page] = example("## disk-full\n");
    let command = RepositoryFile::example(COMMAND, "const FULL: &str = \"disk-full\";\n");
    assert_objects(&check_sections(&[events, command, page]), "two alarms are `disk-full`");
}
