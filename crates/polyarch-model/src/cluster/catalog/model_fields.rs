//! The required fields that programs have declared.
//!
//! An operator's concurrent lists are united. That would turn the documents of an old program into remnants as soon as
//! a new one has started at another site. So a program's field is required only if all programs that first declared
//! its object require it.

use std::collections::BTreeSet;

use polyarch_crdt::merge::PathPattern;
use serde::{Deserialize, Serialize};

/// The objects that programs write, and the fields that all of them require.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ModelFields {
    /// The patterns of the objects. No later program can require more in them.
    pub objects: BTreeSet<String>,
    /// The required fields.
    pub required: BTreeSet<String>,
}

impl ModelFields {
    /// Those of a program without a model, which can write any object.
    pub fn unknown() -> Self {
        Self { objects: ["/**".to_owned()].into(), required: BTreeSet::new() }
    }

    /// Adds the objects that only a later model has, with their required fields.
    pub fn extend(&mut self, later: &Self) {
        let required: Vec<String> = later.required.iter().filter(|field| !self.knows_parent(field)).cloned().collect();
        let objects: Vec<String> = later.objects.iter().filter(|object| !self.knows(object)).cloned().collect();
        self.required.extend(required);
        self.objects.extend(objects);
        self.objects.extend(later.objects.iter().filter(|object| !object.ends_with("**")).cloned());
    }

    /// The patterns of the objects with named fields, which can have defaults. A map has `*` below it instead.
    pub(super) fn with_named_fields(&self) -> Vec<String> {
        let is_map = |object: &str| object.ends_with("**") || self.objects.contains(&format!("{object}/*"));
        self.objects.iter().filter(|object| !is_map(object)).cloned().collect()
    }

    /// Combines concurrent values.
    pub(super) fn merged(all: &[Self]) -> Self {
        let is_agreed =
            |field: &&String| all.iter().all(|one| one.required.contains(*field) || !one.knows_parent(field));
        Self {
            objects: all.iter().flat_map(|one| &one.objects).cloned().collect(),
            required: all.iter().flat_map(|one| &one.required).filter(is_agreed).cloned().collect(),
        }
    }

    fn knows_parent(&self, field: &str) -> bool {
        self.knows(field.rsplit_once('/').unwrap_or_default().0)
    }

    fn knows(&self, object: &str) -> bool {
        let Ok(object) = object.parse::<PathPattern>() else { return true };
        let mut own = self.objects.iter().filter_map(|own| own.parse::<PathPattern>().ok());
        self.objects.contains(object.as_str()) || own.any(|own| own.covers(&object) || object.covers(&own))
    }
}
