//! The history and the guards of a keyspace, and the login to which they apply.

use std::fmt;

use bytes::Bytes;
pub use polyarch_crdt::controls::{Guard, LargeValue, PathChange};
use polyarch_crdt::document::{Declarations, printable};
use serde::{Deserialize, Serialize};

use crate::api::admin::Command;
pub use crate::api::entry::{EntryKind, HistoryEntry};
use crate::cluster::catalog::is_keyspace_name;
pub use crate::cluster::catalog::{Controls, HistorySetting};
use crate::codec;

/// The most guards of a keyspace.
pub const GUARDS_MAX: usize = 64;

/// The author of a write, as the node that received it has authenticated them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Login {
    /// The name of a user or a certificate, or `jwt:` and a subject.
    pub name: String,
    /// The groups that exempt it from guards.
    #[serde(deserialize_with = "codec::changes")]
    pub groups: Vec<String>,
    /// Whether it has the role `admin`, which exempts it from all guards.
    pub is_admin: bool,
    /// The server that its client first reached, unless that is the node which has this value.
    #[serde(skip)]
    pub home: Option<u32>,
}

/// A write that a guard has rejected.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct GuardViolation {
    /// The name of the login.
    pub login: String,
    /// The name of the guard.
    pub guard: String,
    /// The keyspace.
    pub keyspace: String,
    /// The key.
    pub key: Bytes,
    /// A protected path that the write changes. It is empty for a delete or a change of the deadline.
    pub path: String,
    /// Whether the write deletes the document.
    pub is_delete: bool,
    /// The groups that may make the write.
    #[serde(deserialize_with = "codec::changes")]
    pub except: Vec<String>,
}

impl Login {
    /// A login without a name, groups or a role.
    pub const NONE: &Self = &Self::new(String::new(), Vec::new(), false);

    /// A login.
    pub const fn new(name: String, groups: Vec<String>, is_admin: bool) -> Self {
        Self { name, groups, is_admin, home: None }
    }

    /// The same login with a home.
    #[must_use]
    pub fn with_home(self, home: u32) -> Self {
        Self { home: Some(home), ..self }
    }

    /// What `{sub}` stands for in a guard.
    pub fn subject(&self) -> &str {
        self.name.strip_prefix("jwt:").unwrap_or(&self.name)
    }

    /// Whether a guard does not apply to it.
    pub fn is_exempt(&self, guard: &Guard) -> bool {
        self.is_admin || guard.except.iter().any(|group| self.groups.contains(group))
    }
}

/// Checks the name of a group. Identity providers allow almost any.
///
/// # Errors
/// The rule for names.
pub fn check_group(name: &str) -> Result<(), &'static str> {
    if matches!(name, "." | "..") {
        return Err("a group cannot be named `.` or `..`, which a URL cannot have");
    }
    let is_valid = (1..=250).contains(&name.len()) && name == name.trim() && !name.contains(char::is_control);
    if is_valid { Ok(()) } else { Err("a group's name has 1 to 250 bytes, without control characters or outer spaces") }
}

/// Checks a guard against the types of its keyspace.
///
/// # Errors
/// The name and the reason.
pub fn check_guard(name: &str, guard: &Guard, declarations: &Declarations) -> Result<(), String> {
    let invalid = |cause: &str| format!("guard `{:.128}`: {cause}", printable(name));
    if !is_keyspace_name(name) {
        return Err(invalid("a name starts with a letter, and has up to 128 letters, digits, `_`, `-` and `.`"));
    }
    guard.except.iter().try_for_each(|group| check_group(group)).map_err(invalid)?;
    guard.parse().and_then(|parsed| parsed.check_types(declarations)).map_err(|cause| invalid(&cause))
}

/// Like [`check_guard`], for one that is not among the `stored` settings yet. It must also be clear, and able to apply.
pub(crate) fn check_new_guard(
    name: &str,
    guard: &Guard,
    stored: &Controls,
    declarations: &Declarations,
) -> Result<(), String> {
    let invalid = |cause: String| format!("guard `{name}`: {cause}");
    check_guard(name, guard, declarations)?;
    guard.check_new_conditions(&Vec::from_iter(stored.guards.values())).map_err(invalid)?;
    guard.parse()?.check_can_apply(declarations).map_err(invalid)
}

impl Controls {
    /// Whether there is neither a history nor a guard.
    pub fn is_empty(&self) -> bool {
        self.history.is_none() && self.guards.is_empty()
    }

    /// The commands that give a keyspace with these settings those of `target`. Removals are last, so that a renamed
    /// guard always applies.
    pub fn commands_to(&self, target: &Self, keyspace: &str) -> Vec<Command> {
        let repeats = self.has_losers && !target.has_losers;
        let set = |name: &String| Command::SetGuard {
            keyspace: keyspace.to_owned(),
            name: name.clone(),
            guard: target.guards.get(name).cloned().map(Box::new),
        };
        let changed = target.guards.keys().filter(|name| repeats || self.guards.get(*name) != target.guards.get(*name));
        let removed = self.guards.keys().filter(|name| !target.guards.contains_key(*name));
        let mut commands: Vec<Command> = changed.chain(removed).map(set).collect();
        if repeats || self.history != target.history {
            commands.push(Command::SetHistory { keyspace: keyspace.to_owned(), history: target.history.clone() });
        }
        commands
    }
}

impl GuardViolation {
    /// What is not permitted, and why.
    pub(crate) fn action(&self) -> String {
        let change = match &*self.path {
            "" if self.is_delete => "delete".to_owned(),
            "" => "change the deadline of".to_owned(),
            path => format!("change `{:.256}` of", printable(path)),
        };
        let key = printable(&String::from_utf8_lossy(&self.key));
        format!("{change} key `{key:.128}` in `{}`, because of the guard `{}`", self.keyspace, self.guard)
    }
}

impl fmt::Display for GuardViolation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`{}` is not permitted to {}; nothing was written", self.login, self.action())?;
        if self.except.is_empty() { Ok(()) } else { write!(f, ". It needs the group `{}`", self.except.join("` or `")) }
    }
}
