//! The values of the permanent keys, computed from the commands and their causal order alone.
//!
//! A command counts until a reset that has seen it is applied. The model has no totals, no marks and no sweeper.

use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;
use polyarch_redis::{Command, Operation};

use super::workload::ELEMENTS;
use crate::registers::{Seen, Written};

/// A key, with its hash field or set member.
pub(crate) type Cell = (Bytes, Option<Bytes>);

/// The commands on each cell, in the order in which they ran.
#[derive(Debug, Default)]
pub(crate) struct Model(BTreeMap<Cell, Vec<(Rc<Written>, Effect)>>);

#[derive(Debug, Clone, Copy)]
enum Effect {
    Add(i64),
    /// With the new value. A set member has the value 1.
    Reset(Option<i64>),
}

impl Model {
    /// Records a command of a write set.
    pub(crate) fn note(&mut self, command: &Command, written: &Rc<Written>) {
        let set = |text: &[u8]| Effect::Reset(String::from_utf8_lossy(text).parse().ok());
        let mut note = |key: &Bytes, element: Option<&Bytes>, effect| {
            self.0.entry((key.clone(), element.cloned())).or_default().push((written.clone(), effect));
        };
        match command {
            Command::Key(key, Operation::Increment(amount)) => note(key, None, Effect::Add(*amount)),
            Command::Key(key, Operation::Set { value, .. }) => note(key, None, set(value)),
            Command::Key(key, Operation::IncrementField(field, amount)) => note(key, Some(field), Effect::Add(*amount)),
            Command::Key(key, Operation::SetFields(pairs)) => note(key, Some(&pairs[0].0), set(&pairs[0].1)),
            Command::Key(key, Operation::AddMembers(members)) => note(key, members.first(), Effect::Reset(Some(1))),
            Command::Key(key, Operation::RemoveFields(elements) | Operation::RemoveMembers(elements)) => {
                note(key, elements.first(), Effect::Reset(None));
            }
            Command::Delete(keys) => {
                for key in keys {
                    note(key, None, Effect::Reset(None));
                    ELEMENTS.into_iter().for_each(|element| note(key, Some(&element.into()), Effect::Reset(None)));
                }
            }
            _ => {}
        }
    }

    /// The value of a cell on a node that has applied `applied`.
    pub(crate) fn value(&self, cell: &Cell, applied: &Seen) -> Option<i64> {
        let (mut reset, mut latest, mut sum) = (Seen::default(), None, None);
        // Backwards, so that a reset comes before all that it has seen.
        for (written, effect) in self.0.get(cell)?.iter().rev() {
            match *effect {
                _ if !applied.includes(written.dot) || reset.includes(written.dot) => {}
                Effect::Add(amount) => *sum.get_or_insert(0) += amount,
                Effect::Reset(value) => {
                    latest = latest.max(value.map(|value| (written.hlc, written.dot, value)));
                    reset.join(&written.saw);
                    reset.add(written.dot);
                }
            }
        }
        latest.map(|(.., value)| value + sum.unwrap_or(0)).or(sum)
    }
}
