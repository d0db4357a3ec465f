//! One stored expiry, with the parts that follow its [`Expiry`].

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::lives::Lives;
use super::{Expiry, VERSION, VERSION_WITH_LIVES};
use crate::decimal::Decimal;
use crate::document::sums::Mark;
use crate::lifetime::{History, Lifetime};
use crate::{Dot, Origin, Sibling};

/// What follows an [`Expiry`] since level 4.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Details {
    /// `None` if the write only copied the deadline.
    pub(super) at_ms: Option<u64>,
    pub(super) earlier: History,
    /// Whether the write replaced all expiries of its node, so that any other renewal is concurrent with it.
    pub(super) is_sole: bool,
    /// Whether it is that of [`Update::Rewritten`](super::Update::Rewritten).
    pub(super) is_rewrite: bool,
}

/// A total that an expiry has seen. These follow the [`Details`] if there are any, or if the dots of
/// [`Stored::ended`] follow them.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct ListedTotal {
    pub(super) number: String,
    /// `None` for a total of the expiry's own write set.
    pub(super) dot: Option<Dot>,
    pub(super) sum: Decimal,
}

/// A readable value of the field [`FIELD`](super::FIELD).
pub(super) struct Stored {
    pub(super) dot: Dot,
    pub(super) expiry: Expiry,
    pub(super) lifetime: Lifetime,
    pub(super) is_sole: bool,
    pub(super) is_rewrite: bool,
    /// Whether it has a history, and was set for values that existed before.
    pub(super) is_renewal: bool,
    /// The totals that it has seen, by the path of their number and their origin.
    pub(super) listed: BTreeMap<String, BTreeMap<Origin, Mark>>,
    /// The expiries that its writer found to have passed, and left in the record. It and they do not extend each other.
    pub(super) ended: Vec<Dot>,
    /// The patterns of the objects that leave a [tombstone](super::fragments) when they expire.
    pub(super) objects: Vec<String>,
    /// Its deadline, unless [`Deadlines::at`](super::deadlines::Deadlines::at) has lowered that.
    pub(super) passes_ms: u64,
    /// Only in version 2.
    pub(super) lives: Option<Lives>,
}

impl Stored {
    pub(super) fn read(sibling: &Sibling) -> Option<Self> {
        if let Some(body) = sibling.value.strip_prefix(&[VERSION_WITH_LIVES]) {
            return Self::read_with_lives(sibling.dot, body);
        }
        let (mut expiry, rest) = postcard::take_from_bytes::<Expiry>(sibling.value.strip_prefix(&[VERSION])?).ok()?;
        expiry.dots.sort_unstable();
        let (details, rest) = postcard::take_from_bytes::<Details>(rest).ok().unzip();
        let (totals, rest): (Vec<ListedTotal>, _) =
            rest.and_then(|rest| postcard::take_from_bytes(rest).ok()).unwrap_or_default();
        let (ended, rest) = postcard::take_from_bytes(rest).unwrap_or_default();
        let objects = postcard::from_bytes(rest).unwrap_or_default();
        let is_renewal =
            details.is_some() && (!expiry.dots.is_empty() || totals.iter().any(|total| total.dot.is_some()));
        let mut listed: BTreeMap<String, BTreeMap<Origin, Mark>> = BTreeMap::new();
        for ListedTotal { number, dot, sum } in totals {
            let dot = dot.unwrap_or(sibling.dot);
            listed.entry(number).or_default().insert(dot.origin, Mark { dot, sum });
        }
        let is_sole = details.as_ref().is_some_and(|details| details.is_sole);
        let is_rewrite = details.as_ref().is_some_and(|details| details.is_rewrite);
        let history = match details {
            Some(Details { at_ms: Some(at_ms), earlier, .. }) => earlier.with(at_ms, sibling.dot),
            Some(copied) => copied.earlier,
            None => History::unknown(sibling),
        };
        let lifetime = Lifetime { deadline_ms: expiry.deadline_ms, history };
        let passes_ms = expiry.deadline_ms;
        Some(Self {
            dot: sibling.dot,
            expiry,
            lifetime,
            is_sole,
            is_rewrite,
            is_renewal,
            listed,
            ended,
            objects,
            passes_ms,
            lives: None,
        })
    }

    fn read_with_lives(dot: Dot, body: &[u8]) -> Option<Self> {
        let (mut expiry, mut lives): (Expiry, Lives) = postcard::from_bytes(body).ok()?;
        expiry.dots.sort_unstable();
        let mut history = std::mem::take(&mut lives.earlier);
        if let Some(at_ms) = lives.at_ms {
            history = history.with(at_ms, dot);
        }
        Some(Self {
            dot,
            lifetime: Lifetime { deadline_ms: expiry.deadline_ms, history },
            is_sole: false,
            is_rewrite: false,
            is_renewal: !expiry.dots.is_empty(),
            listed: BTreeMap::new(),
            ended: std::mem::take(&mut lives.ended),
            objects: Vec::new(),
            passes_ms: expiry.deadline_ms,
            expiry,
            lives: Some(lives),
        })
    }

    pub(super) fn mark(&self, number: &str, origin: Origin) -> Option<&Mark> {
        self.listed.get(number)?.get(&origin)
    }

    /// Whether this expiry keeps a shorter one from passing, for a value that it `covers` or not.
    pub(super) fn extends(&self, shorter: &Self, covers: bool) -> bool {
        let is_rewritten = self.is_rewrite && covers && self.expiry.deadline_ms > shorter.expiry.deadline_ms;
        let is_other_lifetime = self.ended.contains(&shorter.dot) || shorter.ended.contains(&self.dot);
        is_rewritten || (self.lifetime.extends(&shorter.lifetime) && !is_other_lifetime)
    }

    pub(super) fn covers(&self, dot: Dot) -> bool {
        self.dot == dot || self.expiry.dots.binary_search(&dot).is_ok()
    }
}
