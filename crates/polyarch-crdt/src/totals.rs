//! The sum of each origin's changes to a number, for Redis values and the sums in documents.
//!
//! A reset supersedes the totals that it has seen and leaves a *mark* of each, because a concurrent change carries the
//! old total in its new one. Unlike in [`crate::counter`], an origin without a live total starts again at 0. A mark
//! therefore matters only to changes that were concurrent with it, and the sweeper can remove it.

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::{Dot, Origin};

/// A kind of number whose sums do not depend on their order.
pub trait Amount: Default + Serialize + DeserializeOwned {
    /// The sum of both.
    #[must_use]
    fn plus(&self, other: &Self) -> Self;
    /// The difference between both.
    #[must_use]
    fn minus(&self, other: &Self) -> Self;
}

impl Amount for i128 {
    fn plus(&self, other: &Self) -> Self {
        self.wrapping_add(*other)
    }

    fn minus(&self, other: &Self) -> Self {
        self.wrapping_sub(*other)
    }
}

/// What an origin has added since its write set number `start`.
#[derive(Debug, Serialize, Deserialize)]
pub struct Total<A> {
    /// The sequence number of the first write set that the sum includes.
    pub start: u64,
    /// The sum.
    pub sum: A,
}

/// A total that a reset superseded.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mark<A> {
    /// The write set that stored the total.
    pub dot: Dot,
    /// Its sum.
    pub sum: A,
}

impl<A: Amount> Total<A> {
    /// What the origin has added since the last reset, given its newest mark.
    pub fn added(self, origin: Origin, mark: Option<&Mark<A>>) -> A {
        match mark.filter(|mark| mark.applies_to(origin, &self)) {
            Some(mark) => self.sum.minus(&mark.sum),
            None => self.sum,
        }
    }
}

impl<A> Mark<A> {
    /// Whether an origin's total continues the marked one.
    pub fn applies_to(&self, origin: Origin, total: &Total<A>) -> bool {
        self.dot.origin == origin && self.dot.seq >= total.start
    }
}

/// The newest mark of each origin.
pub fn newest<A>(marks: impl IntoIterator<Item = Mark<A>>) -> BTreeMap<Origin, Mark<A>> {
    let mut marks: Vec<Mark<A>> = marks.into_iter().collect();
    marks.sort_unstable_by_key(|mark| mark.dot);
    let mut newest = BTreeMap::new();
    newest.extend(marks.into_iter().map(|mark| (mark.dot.origin, mark)));
    newest
}
