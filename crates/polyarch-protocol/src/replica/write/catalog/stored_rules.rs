//! Defining and removing merge rules in Lua. The replica only stores them: the node checks and runs them.

use polyarch_crdt::merge::{check_name, is_built_in};
use polyarch_crdt::seeded_bug;
use polyarch_model::api::Refusal;
use polyarch_model::api::causes::RuleError;
use polyarch_model::api::event::Event;
use polyarch_model::cluster::catalog::{Catalog, RuleDefinition, SystemRecord, stored_rule_key};
use polyarch_model::storage::Storage;

use super::{CatalogEditor, Decision};

/// The most stored rules. One response lists them all, with their sources and samples.
const STORED_RULES_MAX: usize = 128;

impl<S: Storage> CatalogEditor<'_, S> {
    pub(in crate::replica) fn define_rule(
        &mut self,
        name: &str,
        definition: RuleDefinition,
    ) -> Result<Decision, Refusal> {
        self.admission.check_administrable()?;
        check_name(name).map_err(|error| Refusal::FieldRules(error.to_string().into()))?;
        definition.check_size().map_err(|cause| Refusal::FieldRules(cause.into()))?;
        if self.view.catalog.stored_rule(name).is_none() {
            self.check_new_rule(name)?;
        }
        self.put(stored_rule_key(name), &SystemRecord::StoredRule(definition))
    }

    fn check_new_rule(&self, name: &str) -> Result<(), Refusal> {
        if is_in_a_binary(self.view.catalog, name) {
            Err(RuleError::Custom { rule: name.to_owned() }.into())
        } else if self.view.catalog.stored_rules().count() >= STORED_RULES_MAX {
            Err(RuleError::TooMany { max: STORED_RULES_MAX }.into())
        } else {
            Ok(())
        }
    }

    pub(in crate::replica) fn undefine_rule(&mut self, name: &str) -> Result<Decision, Refusal> {
        self.admission.check_administrable()?;
        if self.view.catalog.stored_rule(name).is_none() {
            return Err(RuleError::NotStored { rule: name.to_owned() }.into());
        }
        if let Some((keyspace, assignment)) = self.view.catalog.assignments(name).next() {
            let keyspace = self.view.catalog.name_of(keyspace);
            let pattern = assignment.pattern.to_string();
            return Err(RuleError::InUse { rule: name.to_owned(), keyspace, pattern }.into());
        }
        let deletes = self.system_deletes([stored_rule_key(name)])?;
        Ok(Decision::write(deletes))
    }
}

/// Whether a rule is built in, or a member has registered it.
pub(super) fn is_in_a_binary(catalog: &Catalog, name: &str) -> bool {
    is_built_in(name) || catalog.present().into_iter().any(|member| catalog.member_rule(member, name).is_some())
}

/// One alarm for each definition that lost against a concurrent one.
pub(in crate::replica) fn lost_definition_alarms(catalog: &Catalog) -> Vec<Event> {
    let mut alarms = Vec::new();
    for (name, rule) in catalog.stored_rules().filter(|_| !seeded_bug("lost-definition-unreported")) {
        alarms.extend(rule.losers.iter().map(|dot| Event::RuleDefinitionLost { dot: *dot, rule: name.to_owned() }));
    }
    alarms
}
