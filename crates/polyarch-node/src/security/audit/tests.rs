use std::fs;

use polyarch_model::api::admin::Command;
use polyarch_model::api::{Admin, Request};

use super::actions::Action;
use super::*;

fn entry(action: &str, address: u32) -> AuditEntry {
    Source::remote(Some("redis"), address.to_be_bytes().into()).entry(Some("shop"), action, String::new())
}

fn entries(trail: &AuditTrail, action: &str) -> Vec<AuditEntry> {
    let mut query = AuditQuery::default();
    query.action = action.to_owned();
    trail.read(&query).unwrap().entries
}

#[test]
fn the_floods_of_two_gateways_are_counted_separately() {
    let directory = tempfile::tempdir().unwrap();
    let trail = AuditTrail::new(directory.path());
    for (via, count) in [("http", 20), ("redis", 1)] {
        let source = Source::remote(Some(via), [127, 0, 0, 1].into());
        for _ in 0..count {
            trail.record(Category::Rejections, source.entry(None, "login", String::new()));
        }
    }
    let logins = entries(&trail, "login");
    let count = |via: &str| -> u64 {
        logins.iter().filter(|entry| entry.via.as_deref() == Some(via)).map(|entry| entry.count).sum()
    };
    assert_eq!((count("http"), count("redis")), (20, 1));
}

#[test]
fn a_flood_from_many_addresses_is_counted_exactly_in_few_lines() {
    let directory = tempfile::tempdir().unwrap();
    let trail = AuditTrail::new(directory.path());
    for number in 0..10_000 {
        trail.record(Category::Rejections, entry("login", number % 1_000));
    }
    assert!(!trail.tick(Instant::now() + flood::WINDOW));
    let logins = entries(&AuditTrail::new(directory.path()), "login");
    assert_eq!(logins.len(), 16 * (3 + 1) + 1);
    assert_eq!(logins.iter().map(|entry| entry.count).sum::<u64>(), 10_000);

    trail.record(Category::Rejections, entry("late", 999));
    assert!(entries(&trail, "late")[0].address.is_some(), "the next window names the address again");
}

#[test]
fn a_full_file_replaces_only_its_own_predecessor_and_a_torn_line_hides_no_other() {
    let directory = tempfile::tempdir().unwrap();
    let trail = AuditTrail::new(directory.path());
    fs::write(directory.path().join("audit-changes.jsonl"), "{\"time_ms\":1").unwrap();
    trail.record(Category::Changes, entry("keyspace-drop", 1));
    for action in ["first", "second", "third"] {
        trail.record(Category::Rejections, entry(action, 1));
        let file = fs::File::options().write(true).open(directory.path().join("audit-rejections.jsonl")).unwrap();
        if action != "third" {
            file.set_len(file::FILE_BYTES_MAX).unwrap();
        }
    }
    let mut actions: Vec<String> = entries(&trail, "").into_iter().map(|entry| entry.action).collect();
    actions.sort();
    assert_eq!(actions, ["keyspace-drop", "second", "third"]);
}

#[test]
fn a_description_escapes_and_truncates_the_text_of_users() {
    let detail = |keyspace: String| {
        let command = Box::new(Command::Drop { keyspace });
        Action::of(&Request::Admin(Admin::Command { command, timeout_ms: 0 })).unwrap().detail
    };
    assert_eq!(detail("a\n\x1b[2J\"".to_owned()), r#""a\n\u{1b}[2J\"""#);
    assert_eq!(detail("ä".repeat(100_000)), format!("\"{}…", "ä".repeat(499)));
}
