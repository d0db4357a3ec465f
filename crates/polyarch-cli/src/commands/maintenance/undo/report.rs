//! Prints the plan, and the outcome for each key.

use polyarch_http::json::KeyText;
use polyarch_undo::{KeyName, KeyOutcome, Outcomes, Replay};
use serde::Serialize;

use crate::failure::Failure;
use crate::terminal::{Output, counted, escaped, note, quoted};

#[derive(Serialize)]
struct KeyObject<'a> {
    keyspace: &'a str,
    #[serde(flatten)]
    key: KeyText,
    outcome: &'static str,
    reason: Option<&'a str>,
}

/// Prints one line for each keyspace with something to do.
pub(super) fn print_plan(outcomes: &Outcomes, replay: &mut Replay) {
    for index in 0..replay.keyspaces.len() {
        let summary = |names: Vec<&KeyName>| {
            let mut keys = names.into_iter().filter(|name| name.0 == index);
            let first = quoted(&keys.next()?.1);
            Some(match keys.count() {
                0 => first,
                more => format!("{first} and {}", counted(more as u64, "more key")),
            })
        };
        let keys = |matches: fn(&KeyOutcome) -> bool| summary(outcomes.keys(matches));
        let mut removing = outcomes.keys(KeyOutcome::has_write);
        removing.retain(|name| name.0 == index && replay.removes_data(name));
        let keyspace = &replay.keyspaces[index];
        let mut steps: Vec<String> = keyspace.missing_settings.iter().map(|setting| setting.step()).collect();
        steps.extend(keys(KeyOutcome::has_write).map(|keys| format!("revert {keys}")));
        steps.extend(summary(removing).map(|keys| format!("that removes the new fields or values of {keys}")));
        let guessed = outcomes.iter().filter(|(name, outcome)| outcome.is_guess(&replay.keys[*name]));
        let guessed = summary(guessed.map(|(name, _)| name).collect());
        steps.extend(guessed.map(|keys| format!("assume that no later increment of {keys} was a correction")));
        steps.extend(
            keys(|one| matches!(one, KeyOutcome::Kept { is_partly: false })).map(|keys| format!("keep {keys}")),
        );
        steps.extend(keys(|one| matches!(one, KeyOutcome::Unresolved(_))).map(|keys| format!("cannot revert {keys}")));
        if !steps.is_empty() {
            note(&format!("{}: {}", keyspace.name, steps.join("; ")));
        }
    }
}

/// Prints the keys. Without `has_all`, it omits those that are simply reverted.
pub(super) fn print_keys(outcomes: &Outcomes, replay: &Replay, has_all: bool, json: bool) -> Result<(), Failure> {
    let mut output = Output::stdout();
    let listed = outcomes.iter().filter(|(name, outcome)| has_all || outcome.reason(&replay.keys[*name]).is_some());
    for (number, (name @ (index, key), outcome)) in listed.enumerate() {
        let keyspace = &replay.keyspaces[*index].name;
        let reason = outcome.reason(&replay.keys[name]);
        if json {
            output.json(&KeyObject { keyspace, key: KeyText::of(key), outcome: outcome.name(), reason })?;
            continue;
        }
        if number == 0 {
            output.line(row(["OUTCOME", "KEYSPACE", "KEY", "REASON"]))?;
        }
        output.line(row([outcome.name(), keyspace, &escaped(key), reason.unwrap_or_default()]))?;
    }
    output.flush()
}

fn row([outcome, keyspace, key, reason]: [&str; 4]) -> String {
    format!("{outcome:10}  {keyspace:8}  {key:8}  {reason}").trim_end().to_owned()
}
