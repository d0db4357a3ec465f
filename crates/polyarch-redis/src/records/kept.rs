//! What a write records of its time: the key's deadline, and the wall clock.

use polyarch_crdt::expiry::NEVER;
use polyarch_crdt::{Dot, Sibling};

use crate::records::draft::{Draft, decode};
use crate::records::horizon::{Bound, Undated, latest_ms};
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
        self.kept(value.dot).and_then(|kept| kept.at_ms).unwrap_or(latest_ms(value.hlc))
    }

    /// What the writers of a head knew about the times of their own values.
    pub(crate) fn kept_bounds(&self) -> impl Iterator<Item = Bound> {
        self.get(Part::Kept).iter().filter_map(|stored| {
            let Kept { deadline_ms, at_ms } = Kept::read(stored)?;
            let before_ms = at_ms.map_or(deadline_ms, |at_ms| at_ms.saturating_add(1));
            Some(Bound {
                before_ms,
                after: None,
                server_id: at_ms.map(|_| stored.dot.origin.server_id),
                last: stored.hlc,
                undated: Undated::OfEpoch(stored.dot.origin.epoch),
            })
        })
    }

    /// Excludes from a bound the values that its server has written since it reset its timestamps.
    pub(crate) fn without_resets(&self, bound: Bound) -> Bound {
        let of_server = self.get(Part::Kept).iter().filter(|one| Some(one.dot.origin.server_id) == bound.server_id);
        let after = of_server.filter(|one| one.hlc < bound.last && marks_reset(one)).map(|one| one.hlc).max();
        Bound { after, ..bound }
    }

    pub(crate) fn put_kept(&mut self, deadline_ms: u64, at_ms: Option<u64>, marks_reset: bool) {
        match at_ms {
            Some(at_ms) if marks_reset => self.put_encoded(Part::Kept, &(deadline_ms, at_ms, true)),
            Some(at_ms) => self.put_encoded(Part::Kept, &(deadline_ms, at_ms)),
            None => self.put_encoded(Part::Kept, &deadline_ms),
        }
    }

    fn kept(&self, dot: Dot) -> Option<Kept> {
        self.get(Part::Kept).iter().find(|stored| stored.dot == dot).and_then(Kept::read)
    }
}

/// Whether a value of [`Part::Kept`] was written after writes of its server that have later timestamps.
pub(crate) fn marks_reset(stored: &Sibling) -> bool {
    decode::<(u64, u64, bool)>(stored).is_some_and(|(.., is_marked)| is_marked)
}
