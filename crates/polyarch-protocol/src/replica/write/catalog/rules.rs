//! Merge rules: those that keyspaces use, and those that this member's binary provides.

use polyarch_crdt::Dot;
use polyarch_crdt::document::Form;
use polyarch_crdt::merge::{PREFER_PREFIX, PathPattern};

use super::stored_rules::{is_in_a_binary, lost_definition_alarms};
use super::{CatalogEditor, Decision};
use crate::api::Refusal;
use crate::api::event::Event;
use crate::api::health::MergeRuleView;
use crate::cluster::catalog::{self, Catalog, FieldRule, FieldRules, KeyspaceKind, MemberRules, SystemRecord};
use crate::cluster::level::Feature;
use crate::model::keyspace::KeyspaceId;
use crate::replica::ReplicaConfig;
use crate::replica::write::admission::Admission;
use crate::storage::Storage;

impl<S: Storage> CatalogEditor<'_, S> {
    pub(in crate::replica) fn set_field_rules(&mut self, name: &str, rules: FieldRules) -> Result<Decision, Refusal> {
        self.admission.check_administrable()?;
        if rules.rules.iter().any(|rule| rule.value_type().is_none()) {
            self.view.check_not_certified(name, "a merge rule")?;
        }
        let Some((id, definition)) = self.view.catalog.keyspace(name) else {
            return Err(Refusal::UnknownKeyspace(name.to_owned()));
        };
        if definition.kind != KeyspaceKind::Doc {
            let keyspace = name.to_owned();
            let kind = definition.kind;
            return Err(Refusal::WrongKind { keyspace, kind, action: "a merge rule".to_owned() });
        }
        rules.check_len().map_err(Refusal::FieldRules)?;
        for rule in &rules.rules {
            parse_pattern(&rule.pattern)?;
            if let Some(declared) = rule.value_type() {
                self.view.check_feature(Feature::Types)?;
                rules.check_type(rule, declared).map_err(Refusal::FieldRules)?;
            } else if rule.is_declaration() {
                rule.rule.parse::<Form>().map_err(|error| Refusal::FieldRules(error.to_string()))?;
                self.view.check_feature(Feature::Declarations)?;
            }
            if rule.rule.starts_with(PREFER_PREFIX) {
                self.view.check_feature(Feature::PreferRules)?;
            }
        }
        self.put(catalog::field_rules_key(id), &SystemRecord::FieldRules(rules))
    }

    /// Adds or replaces one assignment, and keeps the others.
    pub(in crate::replica) fn assign_rule(&mut self, name: &str, assignment: FieldRule) -> Result<Decision, Refusal> {
        let rule = &assignment.rule;
        let is_own = assignment.is_declaration() || self.view.config.merge_rules.iter().any(|(own, _)| own == rule);
        // It can have been removed during its check.
        if !is_own && !is_in_a_binary(self.view.catalog, rule) && self.view.catalog.stored_rule(rule).is_none() {
            return Err(Refusal::FieldRules(format!("there is no merge rule `{rule}`")));
        }
        let mut rules = self.rules_of(name)?;
        rules.assign(&parse_pattern(&assignment.pattern)?, assignment);
        self.set_field_rules(name, rules)
    }

    /// Removes the merge rule with a pattern, or else its form, or else its type, and keeps the other assignments.
    pub(in crate::replica) fn unassign_rule(&mut self, name: &str, fields: &str) -> Result<Decision, Refusal> {
        let pattern = parse_pattern(fields)?;
        let mut rules = self.rules_of(name)?;
        let assigned = rules.rules.iter().filter(|rule| rule.has_pattern(&pattern));
        let Some(first) = assigned.min_by_key(|rule| (rule.is_declaration(), rule.value_type())).cloned() else {
            return Err(Refusal::FieldRules(format!(
                "keyspace `{name}` has no merge rule with the pattern `{fields}`"
            )));
        };
        rules.rules.retain(|rule| !rule.has_pattern(&pattern) || !rule.is_alike(&first));
        self.set_field_rules(name, rules)
    }

    fn rules_of(&self, name: &str) -> Result<FieldRules, Refusal> {
        Ok(FieldRules { rules: self.view.catalog.field_rules(self.view.keyspace_id(name)?).to_vec() })
    }
}

/// The record of the custom rules of this member's binary, unless the catalog has them or it cannot be written.
pub(in crate::replica::write) fn announcement(
    config: &ReplicaConfig,
    catalog: &Catalog,
    admission: &Admission<'_>,
) -> Option<SystemRecord> {
    let server_id = config.server_id;
    let own = config.merge_rules.iter().map(|(name, version)| (name.as_str(), *version));
    let is_known = catalog.member_rules(server_id).eq(own);
    let is_due = !is_known && admission.writes_refused().is_none() && catalog.member(server_id).is_some();
    is_due.then(|| SystemRecord::MemberRules(MemberRules { server_id, rules: config.merge_rules.clone() }))
}

/// The rules that are disabled or fail the rule check, with the keyspaces that use them.
pub(in crate::replica) fn doubtful_rules(catalog: &Catalog) -> Vec<MergeRuleView> {
    let of_keyspace = |(id, definition, _): (_, &catalog::KeyspaceDefinition, _)| {
        let view = |rule: &FieldRule| MergeRuleView {
            keyspace: definition.name.clone(),
            rule: rule.rule.clone(),
            is_unlawful: rule.is_unlawful,
            members: catalog.members_without(&rule.rule),
        };
        catalog.field_rules(id).iter().map(view).collect::<Vec<_>>()
    };
    let mut rules: Vec<MergeRuleView> = catalog.keyspaces().flat_map(of_keyspace).collect();
    rules.retain(|rule| rule.is_unlawful || !rule.members.is_empty());
    // One rule can have several patterns.
    rules.dedup();
    rules
}

/// The events for rules that become disabled because the members' binaries differ, and those that are enabled again.
pub(super) fn change_events(before: &Catalog, after: &Catalog) -> Vec<Event> {
    let mut events = Vec::new();
    for (dot, keyspace) in after.field_rules_losers() {
        if !before.field_rules_losers().iter().any(|(known, _)| known == dot) {
            events.push(lost(after, *dot, *keyspace));
        }
    }
    let known = lost_definition_alarms(before);
    events.extend(lost_definition_alarms(after).into_iter().filter(|alarm| !known.contains(alarm)));
    for rule in after.rules_in_use() {
        let had = before.members_without(rule);
        let has = after.members_without(rule);
        match (had.is_empty(), has.is_empty()) {
            (_, false) if had != has || !before.rules_in_use().contains(rule) => {
                events.push(Event::RuleNotApplied { rule: rule.to_owned(), members: has });
            }
            (false, true) => events.push(Event::RuleApplied { rule: rule.to_owned() }),
            _ => {}
        }
    }
    events
}

fn parse_pattern(text: &str) -> Result<PathPattern, Refusal> {
    text.parse::<PathPattern>().map_err(|error| Refusal::FieldRules(error.to_string()))
}

/// The alarm for merge rules that lost against concurrent ones.
pub(in crate::replica) fn lost(catalog: &Catalog, dot: Dot, keyspace: KeyspaceId) -> Event {
    let name = catalog.keyspaces().find(|(id, ..)| *id == keyspace).map(|(_, definition, _)| definition.name.clone());
    Event::FieldRulesLost { dot, keyspace: name.unwrap_or_else(|| keyspace.to_string()) }
}
