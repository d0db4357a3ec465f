//! The merge of concurrent changes of a keyspace's [`FieldSettings`].
//!
//! A change writes the whole list, as released nodes do, and one record for each setting that it changes. The latest
//! list gives the order, and the latest record of each setting overrides it.

use bytes::Bytes;
use polyarch_crdt::document::{Form, ValueType};
use polyarch_crdt::merge::PathPattern;
use polyarch_crdt::{Dot, Sibling, lww};
use serde::{Deserialize, Serialize};

use super::{Aspect, FieldSetting, FieldSettings, Setting, SystemRecord};
use crate::model::keyspace::KeyspaceId;

pub(super) const KEY_PREFIX: &str = "field-setting/";

/// The new value of one aspect of a pattern.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum FieldChange {
    /// It has this setting.
    Set(FieldSetting),
    /// It has none. The record stays, because a concurrent list can still have the setting.
    Removed(String, Aspect),
}

/// A change that does not apply, because of a concurrent one.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct LostChange {
    /// Its write set.
    pub dot: Dot,
    /// The change.
    pub lost: FieldChange,
    /// The change that applies instead.
    pub kept: FieldChange,
}

/// The settings of a keyspace, with the records that they were merged from.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MergedFields {
    settings: FieldSettings,
    /// The lists that are concurrent with the latest one.
    other_lists: Vec<(Dot, FieldSettings)>,
    changes: Vec<(Dot, FieldChange)>,
    lost: Vec<LostChange>,
}

impl FieldChange {
    /// The change that gives an aspect of a pattern the value that it has in `settings`.
    fn to(settings: &FieldSettings, pattern: &PathPattern, aspect: Aspect) -> Self {
        settings.get(pattern, aspect).cloned().map_or_else(|| Self::Removed(pattern.to_string(), aspect), Self::Set)
    }

    /// The pattern and the aspect that it changes.
    pub fn place(&self) -> (&str, Aspect) {
        match self {
            Self::Set(new) => (new.pattern.as_str(), new.aspect()),
            Self::Removed(pattern, aspect) => (pattern, *aspect),
        }
    }

    /// The key of its record.
    pub fn key(&self, id: KeyspaceId) -> Bytes {
        let hash = xxhash_rust::xxh3::xxh3_128(&crate::codec::encode_unframed(&self.place()));
        format!("{KEY_PREFIX}{id}/{hash:032x}").into()
    }

    fn satisfies(&self, other: &Self) -> bool {
        if let (Self::Set(one), Self::Set(other)) = (self, other) { satisfies(one, other) } else { self == other }
    }

    fn apply(&self, settings: &mut FieldSettings) {
        match self {
            Self::Set(new) if !settings.contains(new) => settings.assign(new.clone()),
            Self::Removed(pattern, aspect) if let Ok(pattern) = pattern.parse() => settings.remove(&pattern, *aspect),
            _ => {}
        }
    }
}

impl std::fmt::Display for FieldChange {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Set(new) => write!(f, "`{}`", new.to_string().escape_debug()),
            Self::Removed(..) => f.write_str("a removal"),
        }
    }
}

impl MergedFields {
    /// The settings that apply.
    pub fn settings(&self) -> &FieldSettings {
        &self.settings
    }

    /// The changes that lost against concurrent ones.
    pub fn lost(&self) -> &[LostChange] {
        &self.lost
    }

    /// The write sets of concurrent lists that still differ, because their writers did not record their changes.
    pub fn lost_lists(&self) -> impl Iterator<Item = Dot> {
        self.other_lists.iter().map(|(dot, _)| *dot)
    }

    /// The keys of the records of single settings.
    pub fn keys(&self, id: KeyspaceId) -> impl Iterator<Item = Bytes> {
        self.changes.iter().map(move |(_, change)| change.key(id))
    }

    /// The changes that lead to `wanted`. They also replace the lost changes at the places that `decides` selects.
    pub fn changes_to(&self, wanted: &FieldSettings, decides: impl Fn((&str, Aspect)) -> bool) -> Vec<FieldChange> {
        let changed = wanted.missing_from(&self.settings).chain(self.settings.missing_from(wanted));
        let mut places: Vec<_> = changed.map(|one| (one.pattern.clone(), one.aspect())).collect();
        for one in self.lost.iter().filter(|one| decides(one.lost.place()) || decides(one.kept.place())) {
            let (pattern, aspect) = one.lost.place();
            places.extend(pattern.parse().map(|pattern| (pattern, aspect)));
        }
        places.sort();
        places.dedup();
        places.iter().map(|(pattern, aspect)| FieldChange::to(wanted, pattern, *aspect)).collect()
    }

    pub(super) fn read_lists(&mut self, latest: FieldSettings, siblings: &[Sibling]) {
        for sibling in siblings.iter().filter(|one| lww(siblings).is_some_and(|winner| winner.value != one.value)) {
            if let Ok(SystemRecord::FieldRules(list)) = SystemRecord::decode(&sibling.value) {
                self.other_lists.push((sibling.dot, list.into()));
            }
        }
        self.settings = latest;
    }

    pub(super) fn read_change(&mut self, dot: Dot, latest: FieldChange, siblings: &[Sibling]) {
        let decoded = |sibling: &Sibling| match SystemRecord::decode(&sibling.value) {
            Ok(SystemRecord::FieldChange(change)) => Some((sibling.dot, change)),
            _ => None,
        };
        let all: Vec<_> = siblings.iter().filter_map(decoded).collect();
        let wider = all.iter().find(|(_, one)| one.satisfies(&latest) && !latest.satisfies(one));
        let (dot, kept) = wider.cloned().unwrap_or((dot, latest));
        for (dot, lost) in all.into_iter().filter(|(_, one)| !kept.satisfies(one)) {
            self.lost.push(LostChange { dot, lost, kept: kept.clone() });
        }
        self.changes.push((dot, kept));
    }

    /// Reports the forms that have no effect, because another node has made their object whole.
    fn report_disabled(&mut self) {
        let forms = self.changes.iter().filter_map(|(dot, change)| match change {
            FieldChange::Set(one) if one.aspect() == Aspect::Form => Some((*dot, one)),
            _ => None,
        });
        for (dot, inner) in forms.clone() {
            if let Some((_, outer)) =
                forms.clone().find(|(by, outer)| by.origin != dot.origin && disables(outer, inner))
            {
                let [lost, kept] = [inner, outer].map(|one| FieldChange::Set(one.clone()));
                self.lost.push(LostChange { dot, lost, kept });
            }
        }
    }

    /// Applies the changes to the lists, after all records are read. `version` is the write set of the latest list.
    pub(super) fn merge(&mut self, version: Dot) {
        if self.changes.is_empty() {
            return;
        }
        for list in self.other_lists.iter_mut().map(|(_, list)| list).chain([&mut self.settings]) {
            self.changes.iter().for_each(|(_, change)| change.apply(list));
        }
        self.report_disabled();
        let kept = self.settings.effective();
        self.other_lists.retain(|(_, list)| {
            let list = list.effective();
            list.missing_from(&kept).chain(kept.missing_from(&list)).next().is_some()
        });
        // With both, the pattern would accept no value. The form stays, because data depends on it.
        while let Some(pattern) = self.settings.contradiction().map(|(pattern, ..)| pattern.clone()) {
            let lost = FieldChange::to(&self.settings, &pattern, Aspect::Type);
            let kept = FieldChange::to(&self.settings, &pattern, Aspect::Form);
            let dot = self.changes.iter().find(|(_, change)| *change == lost).map_or(version, |(dot, _)| *dot);
            self.lost.push(LostChange { dot, lost, kept });
            self.settings.remove(&pattern, Aspect::Type);
        }
    }
}

/// An old program still starts after an operator has allowed fractions for a new one.
pub(crate) fn satisfies(own: &FieldSetting, wanted: &FieldSetting) -> bool {
    let is_widened =
        own.setting == Setting::Type(ValueType::Number) && wanted.setting == Setting::Type(ValueType::Integer);
    own.agrees_with(wanted) || is_widened
}

/// Whether `outer` makes one value of what contains the fields of `inner`, so that `inner` cannot work.
pub(crate) fn disables(outer: &FieldSetting, inner: &FieldSetting) -> bool {
    let is_excluded = match (&outer.setting, &inner.setting) {
        (Setting::Type(_), _) => inner.aspect() != Aspect::Rule,
        (Setting::Form(Form::Whole), Setting::Form(form)) => *form != Form::Whole,
        _ => false,
    };
    is_excluded
        && format!("{}/*/**", outer.pattern).parse().is_ok_and(|below: PathPattern| below.covers(&inner.pattern))
}
