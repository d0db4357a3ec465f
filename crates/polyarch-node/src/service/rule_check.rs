//! Checks that merge rules converge, also on their samples and on values from keyspaces.

use std::sync::OnceLock;
use std::time::Instant;

use bytes::Bytes;
use parking_lot::Mutex;
use polyarch_crdt::document::{self, value_of};
use polyarch_crdt::merge::law::{self, SAMPLES_MAX};
use polyarch_crdt::merge::{Candidate, PathPattern, PatternError, is_built_in, is_leaf};
use polyarch_protocol::admin::Command;
use polyarch_protocol::catalog::{FieldRule, FieldRules, RuleDefinition};
use polyarch_protocol::client::Refusal;
use polyarch_protocol::rules::RuleCheck;
use polyarch_store::state::{ScanBudget, ScanRange};
use serde_json::Value;

use crate::service::Service;
use crate::service::merge::CHECK_MAX;

/// The number of records from which values are sampled.
const RECORDS_SAMPLED: usize = 200;
/// The size of one page of those records.
const PAGE_BYTES: usize = 1 << 20;

impl Service {
    /// Checks each rule with values of the fields that it applies to.
    pub(crate) fn check_field_rules(&self, keyspace: &str, mut rules: FieldRules) -> Result<FieldRules, Refusal> {
        for assignment in &mut rules.rules {
            self.check_assignment(keyspace, assignment)?;
        }
        Ok(rules)
    }

    /// Checks the rule that a command defines or assigns.
    pub(crate) fn check_rule_command(&self, mut command: Command) -> Result<Command, Refusal> {
        match &mut command {
            Command::DefineRule { rule, definition } => _ = self.check_definition(rule, definition, None)?,
            Command::AssignRule { keyspace, assignment } => self.check_assignment(keyspace, assignment)?,
            _ => {}
        }
        Ok(command)
    }

    /// An assignment that an operator accepts despite the check keeps its flag only if the check fails.
    fn check_assignment(&self, keyspace: &str, assignment: &mut FieldRule) -> Result<(), Refusal> {
        if assignment.is_declaration() {
            assignment.is_unlawful = false;
            return Ok(());
        }
        let mut samples = Samples::default();
        self.add_samples(&mut samples, keyspace, &assignment.pattern)?;
        match self.check_on(&assignment.rule, samples) {
            Err(Refusal::Unlawful(_)) if assignment.is_unlawful => {}
            Err(refusal) => return Err(refusal),
            Ok(_) => assignment.is_unlawful = false,
        }
        Ok(())
    }

    /// Searches for a case in which an existing rule does not converge.
    pub(crate) fn check_merge_rule(
        &self,
        rule: &str,
        samples: &[Bytes],
        keyspace: Option<&str>,
    ) -> Result<RuleCheck, Refusal> {
        self.check_on(rule, self.samples(samples, keyspace)?)
    }

    /// Checks a new definition, also with the values of the fields that it would apply to. One without samples gets those
    /// of the definition that it replaces.
    pub(crate) fn check_definition(
        &self,
        rule: &str,
        definition: &mut RuleDefinition,
        keyspace: Option<&str>,
    ) -> Result<RuleCheck, Refusal> {
        if is_built_in(rule) {
            return Err(Refusal::FieldRules(format!("`{rule}` is a built-in merge rule; choose another name")));
        }
        check_source(rule, definition)?;
        let catalog = self.view.published().catalog;
        if let Some(earlier) = catalog.stored_rule(rule).filter(|_| definition.samples.is_empty()) {
            definition.samples.clone_from(&earlier.definition.samples);
        }
        let mut samples = self.samples(&definition.samples, keyspace)?;
        for (id, assignment) in catalog.assignments(rule).filter(|(_, assignment)| !assignment.is_unlawful) {
            self.add_samples(&mut samples, &id.to_string(), &assignment.pattern)?;
        }
        check_lua(rule, &definition.source, &samples.values)
    }

    fn check_on(&self, rule: &str, Samples { path, values }: Samples) -> Result<RuleCheck, Refusal> {
        let catalog = self.view.published().catalog;
        if let Some(stored) = catalog.stored_rule(rule) {
            let samples = [field_values(&stored.definition.samples)?, values].concat();
            return check_lua(rule, &stored.definition.source, &samples);
        }
        let checked = self.merging.check(&catalog, rule, path, values).map_err(Refusal::FieldRules)?;
        checked.map_err(|breach| unlawful(rule, &breach.to_string()))
    }

    /// These values, followed by those of any field of a keyspace.
    fn samples(&self, texts: &[Bytes], keyspace: Option<&str>) -> Result<Samples, Refusal> {
        RuleDefinition::new("", texts.to_vec()).check_size().map_err(Refusal::FieldRules)?;
        let mut samples = Samples { path: String::new(), values: field_values(texts)? };
        keyspace.map_or(Ok(()), |keyspace| self.add_samples(&mut samples, keyspace, "**"))?;
        Ok(samples)
    }

    /// Adds distinct values of the fields that match a pattern, from a keyspace's documents.
    fn add_samples(&self, samples: &mut Samples, keyspace: &str, pattern: &str) -> Result<(), Refusal> {
        let pattern: PathPattern =
            pattern.parse().map_err(|error: PatternError| Refusal::FieldRules(error.to_string()))?;
        let found = self.resolve(keyspace)?;
        let budget = ScanBudget::new(RECORDS_SAMPLED, PAGE_BYTES);
        for entry in self.view.records.iter(ScanRange::prefix(found.keyspace, b""), budget).take(RECORDS_SAMPLED) {
            let (_, record) = entry.map_err(|error| Refusal::Unreadable(error.to_string()))?;
            for field in record.fields().iter().filter(|field| pattern.matches(field.path())) {
                samples.path = field.path().as_str().to_owned();
                // Longer values make the search slow and its result hard to read.
                let short = field.siblings().iter().filter(|one| one.value.len() <= RuleDefinition::SAMPLE_BYTES_MAX);
                for value in short.map(value_of) {
                    if samples.values.len() < SAMPLES_MAX && !samples.values.contains(&value) {
                        samples.values.push(value);
                    }
                }
            }
        }
        Ok(())
    }
}

/// Values for a check, and the path of one of their fields.
#[derive(Default)]
struct Samples {
    path: String,
    values: Vec<Value>,
}

/// Checks the size and the syntax of a definition.
pub(super) fn check_source(rule: &str, definition: &RuleDefinition) -> Result<(), Refusal> {
    definition.check_size().map_err(Refusal::FieldRules)?;
    if definition.source.trim().is_empty() {
        return Err(Refusal::FieldRules(format!("the source of merge rule `{rule}` is empty")));
    }
    polyarch_lua::rule::check_syntax(&definition.source)
        .map_err(|error| Refusal::FieldRules(format!("merge rule `{rule}` is not valid Lua: {error}")))
}

/// Parses JSON texts that must each be the value of one field.
pub(super) fn field_values(texts: &[Bytes]) -> Result<Vec<Value>, Refusal> {
    let parse = |(text, number): (&Bytes, usize)| {
        let problem = match document::parse(text) {
            Ok(value) if is_leaf(&value) => return Ok(value),
            Ok(_) => "it is an object, whose members are separate fields".to_owned(),
            Err(error) => error.to_string(),
        };
        Err(Refusal::FieldRules(format!("value {number} cannot be that of a field: {problem}")))
    };
    texts.iter().zip(1..).map(parse).collect()
}

/// Checks a rule in Lua. It must also stay within its limits, and merge something: otherwise nothing was checked.
fn check_lua(rule: &str, source: &str, samples: &[Value]) -> Result<RuleCheck, Refusal> {
    let started = Instant::now();
    let report = Mutex::new(RuleCheck::default());
    let rejection = OnceLock::new();
    let merge = |path: &str, candidates: &[Candidate]| {
        if started.elapsed() > CHECK_MAX {
            rejection.get_or_init(|| {
                Refusal::FieldRules(format!("the check of merge rule `{rule}` did not finish within {CHECK_MAX:?}"))
            });
        }
        if rejection.get().is_some() {
            return None;
        }
        let result = polyarch_lua::rule::run(source, path, candidates);
        let mut report = report.lock();
        report.cases += 1;
        report.merged += u64::from(matches!(result, Ok(Some(_))));
        result.unwrap_or_else(|failure| {
            let described = || {
                let values: Vec<Value> = candidates.iter().map(|candidate| candidate.value.clone()).collect();
                format!("for {}: {}", law::listed(&values), failure.reason)
            };
            report.failed += 1;
            report.first_failure.get_or_insert_with(described);
            if failure.is_limit {
                rejection.get_or_init(|| unlawful(rule, &format!("it reached a limit {}", described())));
            }
            None
        })
    };
    let checked = law::check_samples_first(&merge, "", samples);
    let report = report.into_inner();
    match (rejection.into_inner(), checked) {
        (Some(refusal), _) => Err(refusal),
        (None, Err(breach)) => Err(unlawful(rule, &breach.to_string())),
        (None, Ok(())) if report.merged == 0 => {
            Err(unlawful(rule, &format!("{report}. Give it at least two samples of values that it merges")))
        }
        (None, Ok(())) => Ok(report),
    }
}

fn unlawful(rule: &str, reason: &str) -> Refusal {
    Refusal::Unlawful(format!("merge rule `{rule}` fails the convergence check: {reason}"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const STAGE: &str = "
        local rank, best = {new = 1, repaired = 2}
        for _, candidate in ipairs(candidates) do
          if not rank[candidate.value] then return nil end
          if not best or rank[candidate.value] > rank[best.value] then best = candidate end
        end
        return best";

    fn rejection(source: &str, samples: &[Value]) -> String {
        match check_lua("r", source, samples) {
            Err(Refusal::Unlawful(reason)) => reason,
            other => panic!("{source}: {other:?}"),
        }
    }

    #[test]
    fn a_rule_passes_only_if_the_check_has_seen_it_merge() {
        let report = check_lua("r", STAGE, &[json!("new"), json!("repaired")]).unwrap();
        assert!(0 < report.merged && report.merged < report.cases && report.failed == 0, "{report}");
        assert!(rejection(STAGE, &[]).contains("it merged 0 of "));
        assert!(rejection("return nothing.here", &[]).contains("first for 1 and 2: line 1: attempt to index"));
    }

    #[test]
    fn a_rule_that_does_not_converge_is_rejected_with_a_counterexample_of_its_samples() {
        let samples = [json!(10), json!(20)];
        let first = rejection("return candidates[1]", &samples);
        assert!(first.contains("not commutative: for 10 and 20 it returns 10, but for the order 20 and 10"), "{first}");
        let sum = "local sum = 0 for _, one in ipairs(candidates) do sum = sum + one.value end return sum";
        assert!(rejection(sum, &samples).contains("not idempotent: for 10 and 20 it returns 30, but with 10 repeated"));
        assert!(rejection("return {a = 1}", &samples).contains("it returns the object"));
        assert!(rejection("while true do end", &samples).contains("reached a limit for 10 and 20: it took more than"));
    }

    #[test]
    fn an_error_for_unexpected_values_is_counted_and_rejects_nothing() {
        let greatest = "
            local best = candidates[1].value
            for _, one in ipairs(candidates) do
              assert(type(one.value) == 'number', 'not a number')
              best = math.max(best, one.value)
            end
            return best";
        let report = check_lua("r", greatest, &[]).unwrap();
        assert_eq!(report.merged + report.failed, report.cases);
        assert_eq!(report.first_failure.as_deref(), Some(r#"for 1 and "a": line 4: not a number"#));
    }
}
