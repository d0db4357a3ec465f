//! Merge rules: those that keyspaces use, and those that this member's binary provides.

use bytes::Bytes;
use polyarch_crdt::merge::PathPattern;
use polyarch_model::api::Refusal;
use polyarch_model::api::causes::RuleError;
use polyarch_model::api::event::Event;
use polyarch_model::api::health::MergeRuleView;
use polyarch_model::cluster::catalog::{
    self, Aspect, Catalog, FieldChange, FieldRule, FieldRules, FieldSetting, FieldSettings, KeyspaceKind, MemberRules,
    SystemRecord,
};
use polyarch_model::model::keyspace::KeyspaceId;
use polyarch_model::storage::Storage;

use super::stored_rules::{is_in_a_binary, lost_definition_alarms};
use super::{CatalogEditor, Decision};
use crate::replica::ReplicaConfig;
use crate::replica::write::admission::Admission;

impl<S: Storage> CatalogEditor<'_, S> {
    pub(in crate::replica) fn set_field_rules(&mut self, name: &str, rules: FieldRules) -> Result<Decision, Refusal> {
        let settings: Result<_, _> = rules.rules.into_iter().map(FieldSetting::try_from).collect();
        self.set_fields(name, settings.map_err(|cause| Refusal::FieldRules(cause.into()))?, None)
    }

    /// Adds or replaces one assignment, and keeps the others.
    pub(in crate::replica) fn assign_rule(&mut self, name: &str, assignment: FieldRule) -> Result<Decision, Refusal> {
        let mut settings = self.settings_of(name)?;
        let pattern = assignment.pattern.parse::<PathPattern>()?;
        if assignment.removes_type() {
            settings.remove(&pattern, Aspect::Type);
            return self.set_fields(name, settings, Some((pattern.as_str(), Aspect::Type)));
        }
        let new = FieldSetting::try_from(assignment).map_err(|cause| Refusal::FieldRules(cause.into()))?;
        let aspect = new.aspect();
        self.check_rule_exists(&new)?;
        settings.assign(new);
        self.set_fields(name, settings, Some((pattern.as_str(), aspect)))
    }

    /// Removes the merge rule with a pattern, or else its form, or else its type, and keeps the other assignments.
    pub(in crate::replica) fn unassign_rule(&mut self, name: &str, fields: &str) -> Result<Decision, Refusal> {
        let pattern = fields.parse::<PathPattern>()?;
        let mut settings = self.settings_of(name)?;
        let assigned = settings.all().iter().filter(|one| one.pattern == pattern).map(FieldSetting::aspect).max();
        // A removal that has won against a concurrent change can be repeated, to end the alarm.
        let mut kept = self.view.catalog.fields(self.view.keyspace_id(name)?).lost().iter().map(|one| &one.kept);
        let removed = kept.find(|one| matches!(one, FieldChange::Removed(own, _) if own == pattern.as_str()));
        let Some(aspect) = assigned.max(removed.map(|one| one.place().1)) else {
            return Err(RuleError::NotAssigned { keyspace: name.to_owned(), pattern: fields.to_owned() }.into());
        };
        settings.remove(&pattern, aspect);
        self.set_fields(name, settings, Some((pattern.as_str(), aspect)))
    }

    /// `only` is the one place that the command names. Without it, the command decides about all lost changes.
    fn set_fields(
        &mut self,
        name: &str,
        settings: FieldSettings,
        only: Option<(&str, Aspect)>,
    ) -> Result<Decision, Refusal> {
        self.admission.check_administrable()?;
        if settings.all().iter().any(|one| one.aspect() != Aspect::Type) {
            self.view.check_not_certified(name, "a merge rule")?;
        }
        let (id, definition) = self.view.definition(name)?;
        if definition.kind != KeyspaceKind::Doc {
            let keyspace = name.to_owned();
            let kind = definition.kind;
            return Err(Refusal::WrongKind { keyspace, kind, action: "a merge rule".to_owned() });
        }
        let fields = self.view.catalog.fields(id);
        settings.check(fields.settings()).map_err(|cause| Refusal::FieldRules(cause.into()))?;
        let changes = fields.changes_to(&settings, |place| only.is_none_or(|only| only == place));
        let ends_alarm = only.is_none() && fields.lost_lists().next().is_some();
        if changes.is_empty() && settings == *fields.settings() && !ends_alarm {
            return Ok(Decision::Nothing);
        }
        self.puts(self.field_records(id, settings, changes)).map(Decision::write)
    }

    pub(super) fn field_records(
        &self,
        id: KeyspaceId,
        settings: FieldSettings,
        changes: Vec<FieldChange>,
    ) -> Vec<(Bytes, SystemRecord)> {
        let mut records = vec![(catalog::field_rules_key(id), SystemRecord::FieldRules(settings.into()))];
        records.extend(changes.into_iter().map(|change| (change.key(id), SystemRecord::FieldChange(change))));
        records
    }

    /// A rule can have been removed during its check.
    pub(super) fn check_rule_exists(&self, setting: &FieldSetting) -> Result<(), Refusal> {
        let Some(rule) = setting.rule() else { return Ok(()) };
        let is_own = self.view.config.merge_rules.iter().any(|(own, _)| own == rule);
        if !is_own && !is_in_a_binary(self.view.catalog, rule) && self.view.catalog.stored_rule(rule).is_none() {
            return Err(RuleError::Unknown { rule: rule.to_owned() }.into());
        }
        Ok(())
    }

    fn settings_of(&self, name: &str) -> Result<FieldSettings, Refusal> {
        Ok(self.view.catalog.fields(self.view.keyspace_id(name)?).settings().clone())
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
    let is_due = !is_known && admission.check_writable().is_ok() && catalog.member(server_id).is_some();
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
    let known = lost_alarms(before);
    let mut events = lost_alarms(after);
    events.retain(|alarm| !known.contains(alarm));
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

/// The alarms for assignments and definitions that lost against concurrent ones.
pub(in crate::replica) fn lost_alarms(catalog: &Catalog) -> Vec<Event> {
    let mut alarms = Vec::new();
    for (id, definition, _) in catalog.keyspaces() {
        let fields = catalog.fields(id);
        alarms.extend(fields.lost_lists().map(|dot| Event::FieldRulesLost { dot, keyspace: definition.name.clone() }));
        for change in fields.lost() {
            alarms.push(Event::DeclarationLost { keyspace: definition.name.clone(), change: Box::new(change.clone()) });
        }
    }
    alarms.extend(lost_definition_alarms(catalog));
    alarms.extend(super::controls::alarms(catalog));
    alarms
}
