//! What a write records of its time: the key's deadline, and the wall clock.

use polyarch_crdt::expiry::NEVER;
use polyarch_crdt::{Dot, Sibling};

use crate::records::draft::{Draft, decode};
use crate::records::horizon::Bound;
use crate::records::part::Part;

/// A value of [`Part::Kept`]. It describes the string, total or marker with the same dot.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Kept {
    /// The deadline under which the value was written.
    pub(crate) deadline_ms: u64,
    /// The time of the write, by the wall clock. Releases before 0.5 neither write nor read it.
    at_ms: Option<u64>,
}

impl Kept {
    fn read(stored: &Sibling) -> Option<Self> {
        let timed = decode(stored).map(|(deadline_ms, at_ms)| Self { deadline_ms, at_ms: Some(at_ms) });
        timed.or_else(|| decode(stored).map(|deadline_ms| Self { deadline_ms, at_ms: None }))
    }
}

impl Draft {
    /// The deadline under which a total or marker was written.
    pub(crate) fn kept_deadline_ms(&self, value: &Sibling) -> u64 {
        self.kept(value.dot).map_or(NEVER, |kept| kept.deadline_ms)
    }

    /// The time at which a value of the head was written, or a later one.
    pub(crate) fn written_ms(&self, value: &Sibling) -> u64 {
        self.kept(value.dot).and_then(|kept| kept.at_ms).unwrap_or(value.hlc.millis())
    }

    /// What the writers of a head knew about the times of their own values.
    pub(crate) fn kept_bounds(&self) -> impl Iterator<Item = Bound> {
        self.get(Part::Kept).iter().filter_map(|stored| {
            let Kept { deadline_ms, at_ms } = Kept::read(stored)?;
            let before_ms = at_ms.map_or(deadline_ms, |at_ms| at_ms.saturating_add(1));
            Some(Bound { before_ms, server_id: at_ms.map(|_| stored.dot.origin.server_id), last: stored.hlc })
        })
    }

    pub(crate) fn put_kept(&mut self, deadline_ms: u64, at_ms: Option<u64>) {
        match at_ms {
            Some(at_ms) => self.put_encoded(Part::Kept, &(deadline_ms, at_ms)),
            None => self.put_encoded(Part::Kept, &deadline_ms),
        }
    }

    fn kept(&self, dot: Dot) -> Option<Kept> {
        self.get(Part::Kept).iter().find(|stored| stored.dot == dot).and_then(Kept::read)
    }
}
