//! Validates merge rules before they are stored or assigned, and runs the rule check on samples and stored values.
//!
//! A rule in Lua is deterministic, so it converges whatever the check finds. A custom rule must pass the check.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use polyarch_crdt::FieldPath;
use polyarch_crdt::document::{self, value_of};
use polyarch_crdt::merge::law::{self, SAMPLES_MAX};
use polyarch_crdt::merge::{Candidate, PathPattern, is_built_in};
use polyarch_model::api::Refusal;
use polyarch_model::api::admin::Command;
use polyarch_model::api::causes::RuleError;
use polyarch_model::api::rules::RuleCheck;
use polyarch_model::cluster::catalog::{Catalog, FieldRule, FieldRules, RuleDefinition};
use polyarch_model::model::keyspace::KeyspaceId;
use polyarch_store::state::{ScanBudget, ScanRange};
use serde_json::Value;

use super::merge::Merging;
use crate::view::View;

/// The number of records from which values are sampled.
const RECORDS_SAMPLED: usize = 200;
/// The size of one page of those records.
const PAGE_BYTES: usize = 1 << 20;
/// The check of a rule in Lua tries no further case after this many steps.
const CHECK_STEPS_MAX: usize = 10_000_000;

/// The checks and trials of merge rules. They block while a rule runs.
pub(crate) struct RuleChecks<'a> {
    pub(crate) view: &'a View,
    pub(crate) merging: &'a Merging,
}

impl RuleChecks<'_> {
    /// Validates each assignment.
    pub(crate) fn check_field_rules(&self, keyspace: &str, mut rules: FieldRules) -> Result<FieldRules, Refusal> {
        for assignment in &mut rules.rules {
            self.check_assignment(keyspace, assignment)?;
        }
        Ok(rules)
    }

    /// Validates the rule that a command defines or assigns.
    pub(crate) fn check_rule_command(&self, mut command: Command) -> Result<Command, Refusal> {
        match &mut command {
            Command::DefineRule { rule, definition } => {
                complete_definition(&self.view.published().catalog, rule, definition)?;
            }
            Command::AssignRule { keyspace, assignment } => self.check_assignment(keyspace, assignment)?,
            Command::Ensure { keyspace, wanted } => {
                wanted.fields = self.check_field_rules(keyspace, wanted.fields.clone().into())?.into();
            }
            _ => {}
        }
        Ok(command)
    }

    /// Checks a custom rule with values of its fields. One that an operator accepts despite the check keeps its flag only
    /// if the check fails.
    fn check_assignment(&self, keyspace: &str, assignment: &mut FieldRule) -> Result<(), Refusal> {
        let catalog = self.view.published().catalog;
        if assignment.is_declaration()
            || is_built_in(&assignment.rule)
            || catalog.stored_rule(&assignment.rule).is_some()
        {
            assignment.is_unlawful = false;
            return Ok(());
        }
        let pattern: PathPattern = assignment.pattern.parse()?;
        let mut samples = Samples::default();
        if let Some((id, _)) = catalog.keyspace(keyspace) {
            self.add_samples(&mut samples, id, &|path| pattern.matches(path))?;
        }
        match self.check_on(&assignment.rule, samples) {
            Err(Refusal::Unlawful(_)) if assignment.is_unlawful => {}
            Err(refusal) => return Err(refusal),
            Ok(_) => assignment.is_unlawful = false,
        }
        Ok(())
    }

    /// Runs the check on an existing rule.
    pub(crate) fn check_merge_rule(
        &self,
        rule: &str,
        samples: &[Bytes],
        keyspace: Option<&str>,
    ) -> Result<RuleCheck, Refusal> {
        self.check_on(rule, self.samples(rule, samples, keyspace)?)
    }

    /// Runs the check on a new definition, also with the values of the fields that it would apply to.
    pub(crate) fn check_definition(
        &self,
        rule: &str,
        mut definition: RuleDefinition,
        keyspace: Option<&str>,
    ) -> Result<RuleCheck, Refusal> {
        let catalog = self.view.published().catalog;
        complete_definition(&catalog, rule, &mut definition)?;
        let mut samples = self.samples(rule, &definition.samples, keyspace)?;
        for (id, _) in catalog.assignments(rule) {
            self.add_samples(&mut samples, id, &|path| has_rule(&catalog, id, path, rule))?;
        }
        check_lua(rule, &definition.source, &samples.values)
    }

    fn check_on(&self, rule: &str, Samples { path, values }: Samples) -> Result<RuleCheck, Refusal> {
        let catalog = self.view.published().catalog;
        if let Some(stored) = catalog.stored_rule(rule) {
            let samples = [field_values(&stored.definition.samples)?, values].concat();
            return check_lua(rule, &stored.definition.source, &samples);
        }
        let checked =
            self.merging.check(&catalog, rule, path, values).map_err(|cause| Refusal::FieldRules(cause.into()))?;
        checked.map_err(|counterexample| unlawful(rule, &counterexample.to_string()))
    }

    /// These values, followed by those of a keyspace's fields that have the rule. If none has it, all fields count.
    fn samples(&self, rule: &str, texts: &[Bytes], keyspace: Option<&str>) -> Result<Samples, Refusal> {
        RuleDefinition::new("", texts.to_vec()).check_size().map_err(|cause| Refusal::FieldRules(cause.into()))?;
        let mut samples = Samples { path: String::new(), values: field_values(texts)? };
        if let Some(keyspace) = keyspace {
            let id = self.view.resolve(keyspace)?.keyspace;
            let catalog = self.view.published().catalog;
            let is_assigned = catalog.field_rules(id).iter().any(|assignment| assignment.rule == rule);
            self.add_samples(&mut samples, id, &|path| !is_assigned || has_rule(&catalog, id, path, rule))?;
        }
        Ok(samples)
    }

    /// Adds distinct values of some fields of a keyspace's documents.
    fn add_samples(
        &self,
        samples: &mut Samples,
        keyspace: KeyspaceId,
        is_sampled: &dyn Fn(&FieldPath) -> bool,
    ) -> Result<(), Refusal> {
        let budget = ScanBudget::new(RECORDS_SAMPLED, PAGE_BYTES);
        for entry in self.view.records.iter(ScanRange::prefix(keyspace, b""), budget).take(RECORDS_SAMPLED) {
            let (_, record) = entry?;
            let fields = record.fields().iter().filter(|field| field.path().is_of_the_application());
            for field in fields.filter(|field| is_sampled(field.path())) {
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
    definition.check_size().map_err(|cause| Refusal::FieldRules(cause.into()))?;
    if definition.source.trim().is_empty() {
        return Err(RuleError::EmptySource { rule: rule.to_owned() }.into());
    }
    polyarch_lua::rule::check_syntax(&definition.source)
        .map_err(|error| RuleError::Syntax { rule: rule.to_owned(), message: error.to_string() }.into())
}

/// Parses the JSON texts of samples or candidates.
pub(super) fn field_values(texts: &[Bytes]) -> Result<Vec<Value>, Refusal> {
    let parse = |(text, number): (&Bytes, usize)| {
        document::parse(text)
            .map_err(|error| Refusal::FieldRules(format!("value {number} cannot be that of a field: {error}").into()))
    };
    texts.iter().zip(1..).map(parse).collect()
}

/// Validates a new definition. One without samples gets those of the definition that it replaces.
fn complete_definition(catalog: &Catalog, rule: &str, definition: &mut RuleDefinition) -> Result<(), Refusal> {
    if is_built_in(rule) {
        return Err(RuleError::BuiltIn { rule: rule.to_owned() }.into());
    }
    check_source(rule, definition)?;
    if let Some(earlier) = catalog.stored_rule(rule).filter(|_| definition.samples.is_empty()) {
        definition.samples.clone_from(&earlier.definition.samples);
    }
    field_values(&definition.samples).map(drop)
}

fn has_rule(catalog: &Catalog, keyspace: KeyspaceId, path: &FieldPath, rule: &str) -> bool {
    catalog.field_rule(keyspace, path).is_some_and(|assignment| assignment.rule == rule)
}

/// Checks a rule in Lua. It must also stay within its limits, and merge something: otherwise nothing was checked.
fn check_lua(rule: &str, source: &str, samples: &[Value]) -> Result<RuleCheck, Refusal> {
    let report = Mutex::new(RuleCheck::default());
    let steps = AtomicUsize::new(0);
    let limit = OnceLock::new();
    let is_cut_short = OnceLock::new();
    let merge = |path: &str, candidates: &[Candidate]| {
        if limit.get().is_some() || steps.load(Ordering::Relaxed) > CHECK_STEPS_MAX {
            is_cut_short.get_or_init(|| ());
            return None;
        }
        let (result, taken) = polyarch_lua::rule::run_counting(source, path, candidates);
        steps.fetch_add(taken, Ordering::Relaxed);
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
                limit.get_or_init(described);
            }
            None
        })
    };
    // A call that was skipped looks like a different result.
    let counterexample = law::search_samples_first(&merge, "", samples).err().filter(|_| is_cut_short.get().is_none());
    let report = report.into_inner();
    let reason = match (limit.into_inner(), counterexample) {
        (Some(limit), _) => format!("it reached a limit {limit}. Such a conflict stays open"),
        (None, Some(counterexample)) => format!("{counterexample}. All nodes still return the same value"),
        (None, None) if report.merged == 0 => {
            format!("{report}. Give it at least two samples of values that it merges")
        }
        (None, None) => return Ok(report),
    };
    Err(unlawful(rule, &reason))
}

fn unlawful(rule: &str, reason: &str) -> Refusal {
    Refusal::Unlawful(format!("merge rule `{rule}` fails the rule check: {reason}"))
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

    fn checked(source: &str, samples: &[Value]) -> Result<RuleCheck, Refusal> {
        check_lua("r", source, samples)
    }

    fn rejection(source: &str, samples: &[Value]) -> String {
        match checked(source, samples) {
            Err(Refusal::Unlawful(reason)) => reason,
            other => panic!("{source}: {other:?}"),
        }
    }

    #[test]
    fn a_rule_passes_only_if_the_check_has_seen_it_merge() {
        let report = checked(STAGE, &[json!("new"), json!("repaired")]).unwrap();
        assert!(0 < report.merged && report.merged < report.cases && report.failed == 0, "{report}");
        assert!(rejection(STAGE, &[]).contains("it merged 0 of "));
        assert!(rejection("return nothing.here", &[]).contains("first for 1 and 2: line 1: attempt to index"));
    }

    #[test]
    fn a_rule_that_breaks_a_law_fails_with_a_counterexample_of_its_samples() {
        let samples = [json!(10), json!(20)];
        let first = rejection("return candidates[1]", &samples);
        assert!(first.contains("not commutative: for 10 and 20 it returns 10, but for the order 20 and 10"), "{first}");
        assert!(first.contains("server 1 wrote 10 at time 1, server 2 wrote 20 at time 2"), "{first}");
        let sum = "local sum = 0 for _, one in ipairs(candidates) do sum = sum + one.value end return sum";
        assert!(rejection(sum, &samples).contains("not idempotent: for 10 and 20 it returns 30, but with 10 repeated"));
        assert!(rejection("return {a = 1}", &samples).contains("it returns the object"));
        assert!(rejection("while true do end", &samples).contains("reached a limit for 10 and 20: it took more than"));
    }

    #[test]
    fn a_rule_that_selects_by_server_or_time_passes() {
        for is_better in [
            "one.server_id == 1 or (best.server_id ~= 1 and one.hlc > best.hlc)",
            "one.server_id == 2 or (best.server_id ~= 2 and one.hlc > best.hlc)",
            "one.hlc < best.hlc",
            "one.value ~= '' and (best.value == '' or one.hlc > best.hlc)",
            "size(one) > size(best) or (size(one) == size(best) and one.hlc > best.hlc)",
        ] {
            let source = format!(
                "local function size(one) return type(one.value) == 'string' and #one.value or 0 end
                local best = candidates[1]
                for _, one in ipairs(candidates) do if {is_better} then best = one end end
                return best"
            );
            assert_eq!(checked(&source, &[json!("x"), json!("")]).err(), None, "{is_better}");
        }
    }

    #[test]
    fn an_expensive_rule_is_checked_with_fewer_cases() {
        let source = format!("for _ = 1, 1e6 do end {STAGE}");
        let report = checked(&source, &[json!("new"), json!("repaired")]).unwrap();
        assert_eq!(report.cases, 10);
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
        let report = checked(greatest, &[]).unwrap();
        assert_eq!(report.merged + report.failed, report.cases);
        assert_eq!(report.first_failure.as_deref(), Some(r#"for 1 and "a": line 4: not a number"#));
    }
}
