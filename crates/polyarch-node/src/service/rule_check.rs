//! Checks that merge rules converge, also on values from the keyspace.

use polyarch_crdt::document::value_of;
use polyarch_crdt::merge::{PathPattern, PatternError};
use polyarch_protocol::catalog::FieldRules;
use polyarch_protocol::client::Refusal;
use polyarch_store::state::{ScanBudget, ScanRange};
use serde_json::Value;

use crate::service::Service;

/// The number of records from which values are sampled.
const RECORDS_SAMPLED: usize = 200;
/// The size of one page of those records.
const PAGE_BYTES: usize = 1 << 20;
/// The number of sampled values.
const VALUES_SAMPLED: usize = 24;
/// Longer values make the search slow and its result hard to read.
const VALUE_BYTES_MAX: usize = 1_024;

impl Service {
    /// Checks each rule with values of the fields that it applies to. A rule that an operator accepts despite the check
    /// keeps its flag only if the check fails.
    pub(crate) fn check_field_rules(&self, keyspace: &str, mut rules: FieldRules) -> Result<FieldRules, Refusal> {
        for rule in &mut rules.rules {
            let pattern = rule.pattern.parse().map_err(|error: PatternError| Refusal::FieldRules(error.to_string()))?;
            match self.check_on(&rule.rule, self.samples(keyspace, &pattern)?) {
                Err(Refusal::Unlawful(_)) if rule.is_unlawful => {}
                Err(refusal) => return Err(refusal),
                Ok(()) => rule.is_unlawful = false,
            }
        }
        Ok(rules)
    }

    /// Searches for a case in which a rule does not converge.
    pub(crate) fn check_merge_rule(&self, rule: &str, keyspace: Option<&str>) -> Result<(), Refusal> {
        let everywhere = "**".parse().expect("it is a pattern");
        self.check_on(rule, keyspace.map_or(Ok(Samples::default()), |keyspace| self.samples(keyspace, &everywhere))?)
    }

    fn check_on(&self, rule: &str, Samples { path, values }: Samples) -> Result<(), Refusal> {
        match self.merging.check(rule, &path, values).map_err(Refusal::FieldRules)? {
            None => Ok(()),
            Some(breach) => {
                Err(Refusal::Unlawful(format!("merge rule `{rule}` fails the convergence check: {breach}")))
            }
        }
    }

    /// Distinct values of the fields that match a pattern, from a keyspace's documents.
    fn samples(&self, keyspace: &str, pattern: &PathPattern) -> Result<Samples, Refusal> {
        let found = self.resolve(keyspace)?;
        let budget = ScanBudget::new(RECORDS_SAMPLED, PAGE_BYTES);
        let mut samples = Samples::default();
        for entry in self.view.records.iter(ScanRange::prefix(found.keyspace, b""), budget).take(RECORDS_SAMPLED) {
            let (_, record) = entry.map_err(|error| Refusal::Unreadable(error.to_string()))?;
            for field in record.fields().iter().filter(|field| pattern.matches(field.path())) {
                samples.path = field.path().as_str().to_owned();
                for sibling in field.siblings().iter().filter(|sibling| sibling.value.len() <= VALUE_BYTES_MAX) {
                    let value = value_of(sibling);
                    if samples.values.len() < VALUES_SAMPLED && !samples.values.contains(&value) {
                        samples.values.push(value);
                    }
                }
            }
        }
        Ok(samples)
    }
}

/// Values of a keyspace, and the path of one of their fields.
#[derive(Default)]
struct Samples {
    path: String,
    values: Vec<Value>,
}
