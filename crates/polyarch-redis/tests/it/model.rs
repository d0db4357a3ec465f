//! The promises about concurrent commands, as conditions on the history of commands. The model has no records, horizons
//! or stored histories: it knows when each command ran, and which commands its site had applied.

use std::collections::BTreeMap;

use polyarch_crdt::expiry::NEVER;
use polyarch_crdt::{AppliedSet, Dot};

/// A string is a multiple of this, and each increment is a different power of two below it. A value therefore shows which
/// increments it counts.
pub(crate) const STRING_UNIT: i64 = 1 << 32;

/// What an acknowledged command has added to the key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Addition {
    /// To the string (the name "") or a hash field.
    Value(&'static str, String),
    Increment(&'static str, i64),
    Member(&'static str),
}

/// An acknowledged command. Times are true times: a site's clock is ahead of them by at most [`Model::skew_ms`].
#[derive(Debug, Clone)]
pub(crate) struct Event {
    pub(crate) dot: Dot,
    pub(crate) saw: AppliedSet,
    pub(crate) at_ms: u64,
    pub(crate) adds: Option<Addition>,
    /// The name whose values it replaces; "" stands for the whole key.
    pub(crate) replaces: Option<&'static str>,
    /// The deadline that it states.
    pub(crate) deadline_ms: Option<u64>,
    /// Whether it starts a new lifetime or ends one: a plain `SET`, a delete, or a write to an absent key.
    pub(crate) restarts: bool,
    /// What its site returned for the key just before.
    pub(crate) found: Content,
}

pub(crate) type Content = BTreeMap<String, String>;

impl Addition {
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Value(name, _) | Self::Increment(name, _) | Self::Member(name) => name,
        }
    }

    fn is_in(&self, content: &Content) -> bool {
        let Some(shown) = content.get(self.name()) else { return false };
        match (self, shown.parse::<i64>()) {
            (Self::Member(_), _) => true,
            (Self::Increment(_, amount), number) => number.is_ok_and(|number| number & amount != 0),
            (Self::Value(_, value), Ok(number)) => *value == (number - number % STRING_UNIT).to_string(),
            (Self::Value(_, value), Err(_)) => value == shown,
        }
    }
}

/// The commands that one site has applied, and the time.
pub(crate) struct Model<'a> {
    pub(crate) events: Vec<&'a Event>,
    pub(crate) now_ms: u64,
    pub(crate) skew_ms: u64,
}

impl Model<'_> {
    /// Checks that what a site returns for the key misses nothing. `is_in_ledger` takes the name of an addition.
    pub(crate) fn check_losses(&self, content: &Content, is_in_ledger: impl Fn(&str) -> bool) -> Result<(), String> {
        for write in &self.events {
            let Some(addition) = &write.adds else { continue };
            if !addition.is_in(content) {
                let is_explained = self.is_replaced(write, addition)
                    || self.was_hidden(write, addition)
                    || self.may_have_expired(write)
                    || is_in_ledger(addition.name());
                if !is_explained {
                    return Err(format!("{addition:?} of {} is lost", write.dot));
                }
            }
        }
        Ok(())
    }

    /// Checks that what a site returns for the key has nothing that was replaced or has expired.
    pub(crate) fn check_returns(&self, content: &Content) -> Result<(), String> {
        for write in &self.events {
            let Some(addition) = write.adds.as_ref().filter(|addition| addition.is_in(content)) else { continue };
            // A member that was added several times is there if any addition stands.
            let mut alike = self.events.iter().filter(|other| other.adds == write.adds);
            if alike.all(|one| self.is_removed(one, addition) || self.has_expired(one, addition)) {
                return Err(format!("{addition:?} of {} has returned", write.dot));
            }
        }
        Ok(())
    }

    fn after<'a>(&'a self, event: &'a Event) -> impl Iterator<Item = &'a Event> {
        self.events.iter().copied().filter(|later| later.saw.includes(event.dot))
    }

    /// The other events that this one had not seen.
    fn unseen_by<'a>(&'a self, event: &'a Event) -> impl Iterator<Item = &'a Event> {
        self.events.iter().copied().filter(|other| other.dot != event.dot && !event.saw.includes(other.dot))
    }

    fn is_replaced(&self, write: &Event, addition: &Addition) -> bool {
        self.after(write).any(|later| later.replaces.is_some_and(|name| name.is_empty() || name == addition.name()))
    }

    /// Like `is_replaced`, but an overwrite can leave what has expired at its site.
    fn is_removed(&self, write: &Event, addition: &Addition) -> bool {
        let may_have_left = |later: &Event| {
            let has_passed = |(statement, at_ms): (&Event, u64)| {
                later.saw.includes(statement.dot) && at_ms <= later.at_ms + self.skew_ms
            };
            later.adds.is_some() && !addition.is_in(&later.found) && self.deadlines().any(has_passed)
        };
        let mut later = self.after(write).filter(|later| !may_have_left(later));
        later.any(|later| later.replaces.is_some_and(|name| name.is_empty() || name == addition.name()))
    }

    /// A command that empties a key also deletes the values that a conflict of types has hidden.
    fn was_hidden(&self, write: &Event, addition: &Addition) -> bool {
        self.after(write).any(|later| !later.found.is_empty() && !addition.is_in(&later.found) && later.adds.is_none())
    }

    fn deadlines(&self) -> impl Iterator<Item = (&Event, u64)> {
        self.events.iter().filter_map(|event| Some((*event, event.deadline_ms.filter(|ms| *ms != NEVER)?)))
    }

    /// Whether a deadline later than the write has come, and was not certainly extended.
    fn may_have_expired(&self, write: &Event) -> bool {
        self.deadlines().any(|(statement, deadline_ms)| {
            write.at_ms < deadline_ms + self.skew_ms
                && deadline_ms <= self.now_ms + self.skew_ms
                && !self.is_extended(statement, deadline_ms)
                && !(write.restarts && write.saw.includes(statement.dot))
        })
    }

    /// Whether a longer lifetime was stated in time, and was neither shortened nor ended since.
    fn is_extended(&self, statement: &Event, deadline_ms: u64) -> bool {
        let is_longer = |other_ms: u64| other_ms > deadline_ms + self.skew_ms;
        self.unseen_by(statement).any(|extension| {
            extension.deadline_ms.is_some_and(is_longer)
                && extension.at_ms + self.skew_ms < deadline_ms
                && self.after(extension).all(|later| !later.restarts && later.deadline_ms.is_none_or(is_longer))
        })
    }

    /// Whether a deadline later than the write has certainly passed.
    fn has_expired(&self, write: &Event, addition: &Addition) -> bool {
        // An origin's total counts whole, so its time is that of the origin's last increment.
        let is_of_same_total = |other: &&Event| {
            other.dot.origin == write.dot.origin
                && matches!((&other.adds, addition), (Some(Addition::Increment(a, _)), Addition::Increment(b, _)) if a == b)
        };
        let written_ms =
            self.after(write).filter(is_of_same_total).map(|later| later.at_ms).fold(write.at_ms, u64::max);
        self.deadlines().any(|(statement, deadline_ms)| {
            written_ms + self.skew_ms < deadline_ms
                && deadline_ms + self.skew_ms <= self.now_ms
                && !self.unseen_by(statement).any(|other| self.may_cancel(other, statement, deadline_ms))
        })
    }

    fn may_cancel(&self, other: &Event, statement: &Event, deadline_ms: u64) -> bool {
        let is_in_time = other.at_ms < deadline_ms + self.skew_ms;
        if other.saw.includes(statement.dot) {
            return is_in_time && (other.restarts || other.deadline_ms.is_some());
        }
        let is_longer = other.deadline_ms.is_some_and(|ms| ms.saturating_add(self.skew_ms) > deadline_ms);
        // The documented exception: a lifetime that one site has restarted is extended by any that overlaps it.
        let is_restarted = self.events.iter().any(|restart| {
            restart.restarts
                && (restart.dot == statement.dot || statement.saw.includes(restart.dot))
                && !other.saw.includes(restart.dot)
        });
        let has_begun_in_time = self.events.iter().any(|earlier| {
            other.saw.includes(earlier.dot)
                && earlier.deadline_ms.is_some()
                && earlier.at_ms < deadline_ms + self.skew_ms
        });
        is_longer && (is_in_time || (is_restarted && has_begun_in_time))
    }
}
