//! The alert rules and the dashboard name only metrics and alarms that exist.

use crate::metrics::{named, served};
use crate::tree::{RepositoryFile, files};
use crate::{assert_clean, assert_objects};

const FOLDER: &str = "deploy/monitoring/";
/// The page with a section for each alarm.
const ALARMS: &str = "docs/reference/alarms.md";

/// The values of the label matchers on `alarm`.
fn matched_alarms(text: &str) -> impl Iterator<Item = &str> {
    let matchers = ["alarm=\"", "alarm!=\"", "alarm=~\"", "alarm!~\""].into_iter();
    let values = matchers.flat_map(|matcher| text.split(matcher).skip(1)).filter_map(|rest| rest.split('"').next());
    values.flat_map(|value| value.split('|'))
}

fn check_names(files: &[RepositoryFile]) -> Vec<String> {
    let alarms = files.iter().find(|file| file.path == ALARMS).map(RepositoryFile::text).unwrap_or_default();
    let (served, mut violations) = (served(files), Vec::new());
    for file in files.iter().filter(|file| file.path.starts_with(FOLDER)) {
        let (path, text) = (&file.path, file.text().replace("\\\"", "\""));
        violations.extend(named(&text).difference(&served).map(|name| format!("{path}: no node serves `{name}`")));
        let unknown = matched_alarms(&text).filter(|name| !alarms.contains(&format!("## {name}\n")));
        violations.extend(unknown.map(|name| format!("{path}: there is no alarm `{name}`")));
        if file.has_extension("json")
            && let Err(error) = serde_json::from_slice::<serde_json::Value>(&file.bytes)
        {
            violations.push(format!("{path}: {error}"));
        }
    }
    violations
}

#[test]
fn the_monitoring_files_use_only_exported_names() {
    let files = files();
    let monitoring = files.iter().filter(|file| file.path.starts_with(FOLDER) && !named(&file.text()).is_empty());
    assert!(monitoring.count() >= 2, "the rules or the dashboard are not in {FOLDER}");
    assert_clean(&check_names(&files));
}

#[test]
fn an_unknown_metric_or_alarm_is_detected() {
    let objections = |name: &str, text: &str| {
        check_names(&[
            RepositoryFile::example("crates/polyarch-node/src/metrics/families.rs", "gauge(\"polyarch_a\");"),
            RepositoryFile::example(ALARMS, "## fork\n"),
            RepositoryFile::example(&format!("{FOLDER}{name}"), text),
        ])
    };
    assert_clean(&objections("a.yml", "expr: polyarch_a_bucket{alarm=\"fork\"}"));
    assert_objects(&objections("a.yml", "expr: polyarch_b > 0"), "no node serves `polyarch_b`");
    assert_objects(&objections("a.json", r#""polyarch_a{alarm=~\"fork|spoon\"}""#), "no alarm `spoon`");
    assert_objects(&objections("a.json", "{"), "a.json");
}
