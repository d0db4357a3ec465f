//! A field's merged value follows from the applied write sets alone: the latest assignments name a rule, and the model of
//! that rule's latest definition gives the value. Nodes with equal applied-sets therefore return equal documents. Each
//! definition that lost against a concurrent one has an alarm.
//!
//! All nodes of a run share one Lua state, so a rule that kept anything would show it at another node.

use polyarch_crdt::Dot;
use polyarch_crdt::document;
use polyarch_crdt::merge::{Candidate, PathPattern};
use polyarch_model::api::event::Event;
use polyarch_model::cluster::catalog::{Aspect, Catalog, FieldChange, SystemRecord, field_rules_key, stored_rule_key};
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};
use serde_json::Value;

use super::Outcome;
use super::workload::{ALL_FIELDS, FIELDS, NAMES, RULES};
use crate::client_history::DOC;
use crate::invariants::{Checked, Violation, require};
use crate::registers::{FieldKey, Registers, Shown};

/// The invariant's name.
pub const NAME: &str = "documents_follow_rules";

/// Merges the fields of a document with a node's catalog and the interpreter, and compares them with the model.
pub(crate) fn check(
    server_id: u32,
    catalog: &Catalog,
    registers: &Registers,
    key: &str,
) -> Result<Vec<Outcome>, Violation> {
    let mut outcomes = Vec::new();
    let Some((keyspace, _)) = catalog.keyspace(DOC) else { return Ok(outcomes) };
    for field in FIELDS {
        let place = FieldKey { key: RecordKey::new(keyspace, key.as_bytes()), field: field.into() };
        let candidate =
            |shown: Shown| Candidate { value: document::read(&shown.value), dot: shown.dot, hlc: shown.hlc };
        let candidates: Vec<Candidate> = registers.live(&place).into_iter().map(candidate).collect();
        if candidates.windows(2).all(|pair| pair[0].value == pair[1].value) {
            continue;
        }
        let stored = catalog.field_rule(keyspace, &place.field).and_then(|one| catalog.stored_rule(&one.rule));
        let result = stored.map(|rule| polyarch_lua::rule::run(&rule.definition.source, field, &candidates));
        outcomes.extend(stored.filter(|rule| !rule.losers.is_empty()).map(|_| Outcome::DefinedTwice));
        outcomes.extend(result.as_ref().map(|result| match result {
            Ok(_) => Outcome::Merged,
            Err(failure) if failure.is_limit => Outcome::ReachedLimit,
            Err(_) => Outcome::Failed,
        }));
        let merged = result.and_then(Result::ok).flatten();
        let expected = model(registers, keyspace, field, &candidates);
        require(NAME, merged == expected, || {
            format!("node {server_id} merges {candidates:?} of {key}{field} to {merged:?}, instead of {expected:?}")
        })?;
    }
    Ok(outcomes)
}

/// Checks a node's active alarms.
pub(crate) fn check_alarms(server_id: u32, alarms: &[Event], registers: &Registers) -> Checked {
    let mut expected: Vec<Dot> = Vec::new();
    for name in NAMES {
        let definitions = registers.live(&FieldKey::system(&stored_rule_key(name)));
        let winner = latest(&definitions).map(|winner| &winner.value);
        expected.extend(definitions.iter().filter(|one| Some(&one.value) != winner).map(|one| one.dot));
    }
    let lost = |alarm: &Event| if let Event::RuleDefinitionLost { dot, .. } = alarm { Some(*dot) } else { None };
    let reported: Vec<Dot> = alarms.iter().filter_map(lost).collect();
    require(NAME, reported == expected, || {
        format!("node {server_id} reports the lost definitions {reported:?}, instead of {expected:?}")
    })
}

fn model(registers: &Registers, keyspace: KeyspaceId, field: &str, candidates: &[Candidate]) -> Option<Value> {
    let SystemRecord::FieldRules(assigned) = in_force(registers, &field_rules_key(keyspace))? else { return None };
    // An added assignment takes precedence over a more general one.
    let with_pattern = |pattern: &str| {
        let place = FieldChange::Removed(pattern.parse::<PathPattern>().ok()?.to_string(), Aspect::Rule);
        match in_force(registers, &place.key(keyspace)) {
            Some(SystemRecord::FieldChange(FieldChange::Set(latest))) => latest.rule().map(str::to_owned),
            Some(_) => None,
            None => assigned.rules.iter().find(|one| one.pattern == pattern).map(|one| one.rule.clone()),
        }
    };
    let name = &with_pattern(field).or(with_pattern(ALL_FIELDS))?;
    let SystemRecord::StoredRule(definition) = in_force(registers, &stored_rule_key(name))? else { return None };
    let values: Vec<u64> = candidates.iter().filter_map(|candidate| candidate.value.as_u64()).collect();
    (RULES.iter().find(|rule| rule.source == definition.source)?.model)(&values)
}

fn in_force(registers: &Registers, key: &[u8]) -> Option<SystemRecord> {
    SystemRecord::decode(&latest(&registers.live(&FieldKey::system(key)))?.value).ok()
}

fn latest(values: &[Shown]) -> Option<&Shown> {
    values.iter().max_by_key(|shown| (shown.hlc, shown.dot))
}
