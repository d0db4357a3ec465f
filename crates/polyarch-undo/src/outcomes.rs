//! The outcome of an undo for each key.

use std::collections::BTreeMap;

use crate::key::KeyHistory;
use crate::plan::{self, Unsafe};
use crate::replay::{KeyName, Replay};
use crate::requests::{Note, Plan};

/// What an undo does with one key.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum KeyOutcome {
    /// It becomes what it would be without the selected writes.
    Reverted,
    /// Old data is put next to later writes, which might have been meant to replace it.
    Merged,
    /// A later write has replaced a value, and stays.
    Kept {
        /// Whether other values of the key are reverted.
        is_partly: bool,
    },
    /// No rule applies, or the write was rejected.
    Unresolved(String),
}

/// The keys that need a write or that the user must know of.
#[non_exhaustive]
pub struct Outcomes(BTreeMap<KeyName, KeyOutcome>);

impl KeyOutcome {
    /// `None` if the key is as it should be, and no later write has replaced a value.
    fn of(key: &KeyHistory, needs_write: Result<bool, Unsafe>) -> Option<Self> {
        match needs_write {
            Err(cause) => Some(Self::Unresolved(cause.to_string())),
            Ok(is_partly) if key.later.has_replaced || key.deadlines.is_uncertain => Some(Self::Kept { is_partly }),
            Ok(true) if plan::is_merge(key) => Some(Self::Merged),
            Ok(false) if key.first_revert.is_none() && plan::has_changed_list(key) => {
                Some(Self::Kept { is_partly: false })
            }
            Ok(needs_write) => needs_write.then_some(Self::Reverted),
        }
    }

    /// Whether the undo writes the key.
    pub fn has_write(&self) -> bool {
        matches!(self, Self::Reverted | Self::Merged | Self::Kept { is_partly: true })
    }

    /// Whether the result is right only if no later increment was meant to correct the mistake.
    pub fn is_guess(&self, key: &KeyHistory) -> bool {
        self.has_write() && key.doubts.has_guessed
    }

    /// The name in the output.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Reverted => "reverted",
            Self::Merged => "merged",
            Self::Kept { .. } => "kept",
            Self::Unresolved(_) => "unresolved",
        }
    }

    /// Why a key is not simply reverted.
    pub fn reason(&self, key: &KeyHistory) -> Option<&str> {
        match self {
            _ if self.is_guess(key) => {
                Some("later increments stay, because their sign or size suggests no correction; check the value")
            }
            Self::Reverted => None,
            Self::Merged | Self::Kept { .. } if key.deadlines.is_uncertain => {
                Some("its deadline is uncertain; check the value and `polyarch ttl`")
            }
            Self::Merged => Some("it has the old data and later writes"),
            Self::Kept { is_partly: false } => Some("it was written or deleted later"),
            Self::Kept { is_partly: true } => Some("a part was written or deleted later; the rest is reverted"),
            Self::Unresolved(reason) => Some(reason),
        }
    }
}

impl Outcomes {
    /// The outcomes that are expected before the first write.
    pub fn planned(replay: &mut Replay, now_ms: u64) -> Self {
        let mut outcomes = Self(BTreeMap::new());
        for unit in replay.transactions.units(replay.keys.keys()) {
            outcomes.0.extend(plan_unit(replay, &unit, now_ms).0);
        }
        outcomes
    }

    /// Records a later finding about a key. A plain revert does not replace what the user must know.
    pub fn update(&mut self, name: &KeyName, outcome: KeyOutcome) {
        if outcome != KeyOutcome::Reverted || !self.0.get(name).is_some_and(KeyOutcome::has_write) {
            self.0.insert(name.clone(), outcome);
        }
    }

    /// The keys with certain outcomes, in order.
    pub fn keys(&self, matches: impl Fn(&KeyOutcome) -> bool) -> Vec<&KeyName> {
        self.0.iter().filter(|(_, outcome)| matches(outcome)).map(|(name, _)| name).collect()
    }

    /// All keys with their outcomes, in order.
    pub fn iter(&self) -> impl Iterator<Item = (&KeyName, &KeyOutcome)> {
        self.0.iter()
    }

    /// The keys that need a write, in units. A unit is one key, or all keys that certified transactions tie together.
    pub fn units(&self, replay: &Replay) -> Vec<Vec<KeyName>> {
        replay.transactions.units(self.keys(KeyOutcome::has_write))
    }

    /// What a unit needs now. It also updates the outcomes.
    pub fn plan(&mut self, replay: &mut Replay, unit: &[KeyName], now_ms: u64) -> Option<Plan> {
        let (outcomes, plan) = plan_unit(replay, unit, now_ms);
        for (name, mut outcome) in outcomes {
            if let KeyOutcome::Kept { is_partly } = &mut outcome {
                *is_partly |= replay.keys[&name].first_revert.is_some();
            }
            self.update(&name, outcome);
        }
        (!plan.0.is_empty()).then_some(plan)
    }

    /// The notes to write after the reverts.
    pub fn notes(&self, replay: &Replay) -> impl Iterator<Item = Note> {
        let overwritten = replay.keys.iter().filter(|(name, key)| {
            let is_unresolved = matches!(self.0.get(*name), Some(KeyOutcome::Unresolved(_)));
            (key.later.has_replaced || key.later.has_overwritten) && !is_unresolved
        });
        overwritten.flat_map(|((index, _), key)| {
            key.notes.missing.iter().map(|hash| Note::new(&replay.keyspaces[*index], *hash))
        })
    }
}

fn plan_unit(replay: &mut Replay, unit: &[KeyName], now_ms: u64) -> (BTreeMap<KeyName, KeyOutcome>, Plan) {
    let mut outcomes = BTreeMap::new();
    let mut reverts = Vec::new();
    for name in unit {
        let Some(key) = replay.keys.get_mut(name) else { continue };
        let planned = plan::plan(key, &replay.keyspaces[name.0], &replay.selection, now_ms);
        let needs_write = planned.as_ref().map(Option::is_some).map_err(Unsafe::clone);
        outcomes.extend(key.inspect(|key| KeyOutcome::of(key, needs_write)).map(|outcome| (name.clone(), outcome)));
        reverts.extend(planned.ok().flatten().map(|revert| (name.clone(), revert)));
    }
    if let Some(cause) = obstacle(replay, unit, &outcomes) {
        reverts.clear();
        outcomes.retain(|_, outcome| matches!(outcome, KeyOutcome::Unresolved(_)));
        let reason = format!("{cause}; --split-transactions reverts each key alone");
        for name in unit {
            outcomes.entry(name.clone()).or_insert_with(|| KeyOutcome::Unresolved(reason.clone()));
        }
    }
    (outcomes, Plan(reverts))
}

/// Why the transactions of a unit cannot be reverted completely.
fn obstacle(replay: &Replay, unit: &[KeyName], outcomes: &BTreeMap<KeyName, KeyOutcome>) -> Option<String> {
    if let Some(dot) = replay.transactions.group(unit.first()?)?.split {
        return Some(format!("transaction {dot} also changed a key or field that is not selected"));
    }
    let (_, key) = unit.iter().find(|name| {
        replay.keys[*name].later.has_overwritten
            || matches!(outcomes.get(*name), Some(KeyOutcome::Kept { .. } | KeyOutcome::Unresolved(_)))
    })?;
    let key = String::from_utf8_lossy(key);
    Some(format!(
        "it is in a transaction whose change of `{}` was overwritten or cannot be reverted; see --split-transactions",
        key.escape_debug()
    ))
}
