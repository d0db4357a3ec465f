//! The types, forms and merge rules of a document keyspace. Released messages and records spell all three as
//! [`FieldRule`]s.

use std::fmt;

use polyarch_crdt::document::{Declarations, Form, ValueType};
use polyarch_crdt::merge::PathPattern;
use serde::{Deserialize, Serialize};

use super::{FieldRule, FieldRules};

/// The most settings of a keyspace. A read may match a field against all of them.
pub const FIELD_SETTINGS_MAX: usize = 256;

/// A pattern can have one setting of each aspect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Aspect {
    /// The type of values.
    Type,
    /// The form in which they are stored.
    Form,
    /// The merge rule.
    Rule,
}

/// What a pattern declares.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Setting {
    /// The type of values.
    Type(ValueType),
    /// The form in which they are stored.
    Form(Form),
    /// A merge rule.
    Rule {
        /// Its name.
        name: String,
        /// As [`FieldRule::is_unlawful`].
        is_unlawful: bool,
    },
}

/// A setting with its pattern. It prints as `/stock=@sum`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "FieldRule", into = "FieldRule")]
pub struct FieldSetting {
    /// The fields.
    pub pattern: PathPattern,
    /// Their setting.
    pub setting: Setting,
    /// The pattern as it was written: `**` and `/**` are equal.
    spelling: String,
}

/// The settings of a keyspace. For each aspect, the first matching pattern applies.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FieldSettings(#[serde(deserialize_with = "crate::codec::changes")] Vec<FieldSetting>);

impl FieldSetting {
    /// The setting of the fields that match a pattern.
    ///
    /// # Errors
    /// Why the pattern is invalid.
    pub fn new(pattern: &str, setting: Setting) -> Result<Self, String> {
        let parsed = pattern.parse::<PathPattern>().map_err(|error| error.to_string())?;
        if matches!(setting, Setting::Type(_)) && (pattern.is_empty() || pattern.ends_with("**")) {
            let path = pattern.escape_debug();
            return Err(format!("`{path}` cannot have a type; expected a path such as `/total` or `/items/*/qty`"));
        }
        Ok(Self { pattern: parsed, setting, spelling: pattern.to_owned() })
    }

    /// What it sets.
    pub fn aspect(&self) -> Aspect {
        match self.setting {
            Setting::Type(_) => Aspect::Type,
            Setting::Form(_) => Aspect::Form,
            Setting::Rule { .. } => Aspect::Rule,
        }
    }

    /// The name of its merge rule.
    pub fn rule(&self) -> Option<&str> {
        if let Setting::Rule { name, .. } = &self.setting { Some(name) } else { None }
    }

    /// Whether both have the same setting, for whichever patterns.
    pub fn agrees_with(&self, other: &Self) -> bool {
        self.setting == other.setting || self.rule().is_some_and(|name| other.rule() == Some(name))
    }

    fn covers(&self, other: &Self) -> bool {
        self.aspect() == other.aspect() && self.pattern.covers(&other.pattern)
    }
}

impl TryFrom<FieldRule> for FieldSetting {
    type Error = String;

    fn try_from(rule: FieldRule) -> Result<Self, String> {
        let setting = if let Some(declared) = rule.value_type() {
            Setting::Type(declared)
        } else if rule.is_declaration() {
            Setting::Form(rule.rule.parse::<Form>().map_err(|error| error.to_string())?)
        } else {
            Setting::Rule { name: rule.rule, is_unlawful: rule.is_unlawful }
        };
        Self::new(&rule.pattern, setting)
    }
}

impl From<FieldSetting> for FieldRule {
    fn from(FieldSetting { setting, spelling, .. }: FieldSetting) -> Self {
        match setting {
            Setting::Type(declared) => Self::of_type(&spelling, Some(declared)),
            Setting::Form(form) => Self::new(spelling, form.to_string()),
            Setting::Rule { name, is_unlawful } => Self { pattern: spelling, rule: name, is_unlawful },
        }
    }
}

impl fmt::Display for FieldSetting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let FieldRule { pattern, rule, .. } = self.clone().into();
        write!(f, "{pattern}={rule}")
    }
}

impl FieldSettings {
    /// All settings, in order.
    pub fn all(&self) -> &[FieldSetting] {
        &self.0
    }

    /// The setting with exactly this pattern.
    pub fn get(&self, pattern: &PathPattern, aspect: Aspect) -> Option<&FieldSetting> {
        self.0.iter().find(|own| own.aspect() == aspect && own.pattern == *pattern)
    }

    /// The first setting of the same aspect that matches all fields of `other`.
    pub fn covering(&self, other: &FieldSetting) -> Option<&FieldSetting> {
        self.0.iter().find(|own| own.covers(other))
    }

    /// Whether its pattern has this setting.
    pub fn contains(&self, other: &FieldSetting) -> bool {
        self.get(&other.pattern, other.aspect()).is_some_and(|own| own.agrees_with(other))
    }

    /// The settings that `other` does not have.
    pub fn missing_from<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = &'a FieldSetting> {
        self.0.iter().filter(|own| !other.contains(own))
    }

    /// Adds or replaces a setting. It comes before the first pattern that would hide it, and otherwise last.
    pub fn assign(&mut self, new: FieldSetting) {
        // A pattern covers itself, so no setting before this position is removed.
        let position = self.0.iter().position(|own| own.covers(&new));
        self.remove(&new.pattern, new.aspect());
        self.0.insert(position.unwrap_or(self.0.len()), new);
    }

    /// Removes the setting with exactly this pattern.
    pub fn remove(&mut self, pattern: &PathPattern, aspect: Aspect) {
        self.0.retain(|own| own.aspect() != aspect || own.pattern != *pattern);
    }

    /// The settings that no earlier one hides.
    pub fn effective(&self) -> Self {
        self.0.iter().filter(|own| self.covering(own).is_some_and(|first| std::ptr::eq(first, *own))).cloned().collect()
    }

    /// The types and the forms.
    pub fn declarations(&self) -> Declarations {
        let mut declarations = Declarations::NONE;
        let mut types = Vec::new();
        for FieldSetting { pattern, setting, .. } in &self.0 {
            match setting {
                Setting::Type(declared) => types.push((pattern.clone(), *declared)),
                Setting::Form(form) => declarations.forms.push((pattern.clone(), form.clone())),
                Setting::Rule { .. } => {}
            }
        }
        declarations.types = types.into_iter().collect();
        declarations
    }

    /// Checks these settings as the successors of `before`, which concurrent additions can have taken past the limit.
    ///
    /// # Errors
    /// The reason.
    pub fn check(&self, before: &Self) -> Result<(), String> {
        let len = self.0.len();
        if len > FIELD_SETTINGS_MAX.max(before.0.len()) {
            return Err(format!(
                "{len} types, forms and merge rules, the limit is {FIELD_SETTINGS_MAX}; use patterns with `*`"
            ));
        }
        let Some((pattern, declared, form)) = self.contradiction() else { return Ok(()) };
        let path = pattern.as_str().escape_debug();
        Err(format!(
            "`{path}` cannot be both `{}` and {declared}. A sum is a number, and `{path}/*` names the parts of an \
             array or an object",
            form.to_string().escape_debug()
        ))
    }

    /// A pattern whose form allows no value of its type.
    pub(super) fn contradiction(&self) -> Option<(&PathPattern, ValueType, &Form)> {
        self.0.iter().find_map(|own| {
            let Setting::Form(form) = &own.setting else { return None };
            let Setting::Type(declared) = self.get(&own.pattern, Aspect::Type)?.setting else { return None };
            (*form != Form::Sum || !declared.is_numeric()).then_some((&own.pattern, declared, form))
        })
    }
}

impl FromIterator<FieldSetting> for FieldSettings {
    fn from_iter<I: IntoIterator<Item = FieldSetting>>(settings: I) -> Self {
        Self(settings.into_iter().collect())
    }
}

/// Omits what this release cannot read.
impl From<FieldRules> for FieldSettings {
    fn from(list: FieldRules) -> Self {
        list.rules.into_iter().filter_map(|rule| rule.try_into().ok()).collect()
    }
}

impl From<FieldSettings> for FieldRules {
    fn from(settings: FieldSettings) -> Self {
        Self { rules: settings.0.into_iter().map(FieldRule::from).collect() }
    }
}
