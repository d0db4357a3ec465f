//! An ordering of events, and the choice of one representative among equivalent orderings.
//!
//! Three transformations give equivalent orderings. *Renaming*: the nodes are symmetric, so renaming them only renames
//! the outcome. *Exchange*: two adjacent events without a common node can be swapped (this includes nodes that an event
//! only reads; a node's clock advances only with its own events). *Naming*: a write can use any context that names the
//! same writes. Of each class of equivalent orderings, the lexicographically least by [`Event`]'s `Ord` is run. No
//! transformation makes that ordering, or any prefix of it, smaller. This module and the generation of next events
//! therefore omit only orderings that one transformation makes smaller, and orderings with an event that has no effect,
//! which are equivalent to a shorter one. Some orderings that are not the least are run too.

use std::fmt;

use super::event::Event;

/// Events in the order in which they happen.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Order(pub Vec<Event>);

impl Order {
    /// Whether this ordering may be the least of its class, given that it passed this test without its last event.
    pub(super) fn is_least(&self) -> bool {
        self.names_in_order() && !self.ends_exchanged()
    }

    /// Whether the nodes first appear in the order of their indices.
    fn names_in_order(&self) -> bool {
        let mut next = 0;
        let named = self.0.iter().flat_map(|event| event.named()).flatten();
        named.into_iter().all(|at| {
            let is_in_order = at <= next;
            next = next.max(at + 1);
            is_in_order
        })
    }

    fn ends_exchanged(&self) -> bool {
        match self.0.as_slice() {
            [.., one, two] => one.nodes() & two.nodes() == 0 && two < one,
            _ => false,
        }
    }

    /// The number of orderings that differ from this one only by renaming nodes, including itself.
    pub(super) fn renamings(&self) -> u64 {
        let nodes = self.0.iter().fold(0, |nodes, event| nodes | event.nodes());
        match nodes.count_ones() {
            0 => 1,
            1 => 3,
            _ => 6,
        }
    }
}

impl fmt::Display for Order {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let words: Vec<String> = self.0.iter().map(Event::to_string).collect();
        f.write_str(&words.join("; "))
    }
}

impl std::str::FromStr for Order {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let words = text.split(';').map(str::trim).filter(|word| !word.is_empty());
        words.map(str::parse).collect::<Result<_, _>>().map(Self)
    }
}
