//! The fields of the records of a `redis` keyspace.

use polyarch_crdt::{FieldPath, Record, Sibling};

use crate::{COLLECTIONS, CollectionType, HASH, LIST, SET, SORTED_SET, STREAM, ScoreRule};

/// A field of the records of a `redis` keyspace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Part {
    /// A string, or the empty value of a set member.
    Value,
    /// The marker of a collection.
    Marker(CollectionType),
    /// Deadlines.
    Ttl,
    /// Deadlines that have passed, and hide the values that were written before them. Only 0.4 writes it.
    Passed,
    /// The deadline under which the string, total or marker with the same dot was written, and the time.
    Kept,
    /// The totals that a `SET` or `DEL` has reset.
    Marks,
    /// The sum of each origin's increments.
    Totals,
    /// Data of an element that its type merges when it reads it. Concurrent values are no conflict.
    State,
    /// The float totals that a `SET` or `DEL` has reset.
    FloatMarks,
    /// The sum of each origin's float increments.
    Floats,
    /// HyperLogLogs, of which a read returns the union.
    Registers,
    /// The whole name of a [long](crate::is_long_name) field or member.
    Name,
    /// The lifetime that a write has found ended, and left in the key.
    Ended,
    /// The flag of the score with the same dot, if `ZADD GT` or `ZADD LT` wrote it.
    ScoreFlag(ScoreRule),
}

/// All parts, in the order of their changes in a write set.
static ALL: [Part; 19] = [
    Part::Value,
    Part::Marker(HASH),
    Part::Marker(SET),
    Part::Marker(LIST),
    Part::Marker(SORTED_SET),
    Part::Marker(STREAM),
    Part::Ttl,
    Part::Passed,
    Part::Kept,
    Part::Marks,
    Part::Totals,
    Part::State,
    Part::FloatMarks,
    Part::Floats,
    Part::Registers,
    Part::Name,
    Part::Ended,
    Part::ScoreFlag(ScoreRule::Greatest),
    Part::ScoreFlag(ScoreRule::Least),
];

/// A set of parts. It has one bit for each, in the order of their changes in a write set.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Parts(u32);

impl Part {
    /// The parts that a read adds to the string of a cell.
    pub(crate) const INCREMENTS: [Self; 3] = [Self::Totals, Self::Floats, Self::Registers];

    /// Whether the part makes its key or element exist.
    pub fn is_content(self) -> bool {
        Parts::CONTENT.contains(self)
    }

    /// The markers of all collections.
    pub fn markers() -> impl Iterator<Item = Self> {
        COLLECTIONS.into_iter().map(Self::Marker)
    }

    /// The field's path.
    pub fn path(self) -> &'static str {
        match self {
            Self::Value => "",
            Self::Marker(of) => of.marker_path(),
            Self::Ttl => "ttl",
            Self::Passed => "passed",
            Self::Kept => "kept",
            Self::Marks => "marks",
            Self::Totals => "totals",
            Self::State => "state",
            Self::FloatMarks => "float-marks",
            Self::Floats => "floats",
            Self::Registers => "registers",
            Self::Name => "name",
            Self::Ended => "ended",
            Self::ScoreFlag(ScoreRule::Greatest) => "greatest",
            Self::ScoreFlag(ScoreRule::Least) => "least",
        }
    }

    /// The part with this path.
    pub fn of(path: &FieldPath) -> Option<Self> {
        match path.as_str() {
            "" => Some(Self::Value),
            "ttl" => Some(Self::Ttl),
            "passed" => Some(Self::Passed),
            "kept" => Some(Self::Kept),
            "marks" => Some(Self::Marks),
            "totals" => Some(Self::Totals),
            "state" => Some(Self::State),
            "float-marks" => Some(Self::FloatMarks),
            "floats" => Some(Self::Floats),
            "registers" => Some(Self::Registers),
            "name" => Some(Self::Name),
            "ended" => Some(Self::Ended),
            "greatest" => Some(Self::ScoreFlag(ScoreRule::Greatest)),
            "least" => Some(Self::ScoreFlag(ScoreRule::Least)),
            other => Self::markers().find(|marker| marker.path() == other),
        }
    }

    /// The values of this part in a record.
    pub(crate) fn siblings(self, record: &Record) -> &[Sibling] {
        let path = self.path();
        let field = record.fields().iter().find(|field| field.path().as_str() == path);
        field.map_or(&[], |field| field.siblings())
    }
}

impl Parts {
    /// The parts that make a key or an element exist.
    pub(crate) const CONTENT: Self = Self::of_kinds(&[Part::Value, Part::State]).union(Self::INCREMENTS);
    pub(crate) const INCREMENTS: Self = Self::of_kinds(&Part::INCREMENTS);
    pub(crate) const MARKERS: Self = Self(((1 << COLLECTIONS.len()) - 1) << 1);

    /// The parts, where a marker stands for all markers. A constant cannot call a method of a type.
    const fn of_kinds(parts: &[Part]) -> Self {
        match parts {
            [] => Self(0),
            [first, rest @ ..] => Self::of_kind(*first).union(Self::of_kinds(rest)),
        }
    }

    #[inline]
    const fn of_kind(part: Part) -> Self {
        let after_markers = match part {
            Part::Value => return Self(1),
            Part::Marker(_) => return Self::MARKERS,
            Part::Ttl => 1,
            Part::Passed => 2,
            Part::Kept => 3,
            Part::Marks => 4,
            Part::Totals => 5,
            Part::State => 6,
            Part::FloatMarks => 7,
            Part::Floats => 8,
            Part::Registers => 9,
            Part::Name => 10,
            Part::Ended => 11,
            Part::ScoreFlag(ScoreRule::Greatest) => 12,
            Part::ScoreFlag(ScoreRule::Least) => 13,
        };
        Self(1 << (COLLECTIONS.len() + after_markers))
    }

    /// The set of one part.
    #[inline]
    pub(crate) fn of(part: Part) -> Self {
        match part {
            Part::Marker(of) => Self(1 << (1 + of.position())),
            other => Self::of_kind(other),
        }
    }

    /// The parts of which a record has values.
    pub(crate) fn of_record(record: &Record) -> Self {
        let live = record.fields().iter().filter(|field| !field.siblings().is_empty());
        live.filter_map(|field| Part::of(field.path())).map(Self::of).fold(Self::default(), Self::union)
    }

    pub(crate) const fn union(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    pub(crate) fn intersection(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }

    pub(crate) fn difference(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }

    pub(crate) fn is_empty(self) -> bool {
        self.0 == 0
    }

    #[inline]
    pub(crate) fn contains(self, part: Part) -> bool {
        self.0 & Self::of(part).0 != 0
    }

    /// In the order of their changes in a write set.
    pub(crate) fn iter(self) -> impl Iterator<Item = Part> {
        let mut rest = self.0;
        std::iter::from_fn(move || {
            let part = ALL.get(rest.trailing_zeros() as usize)?;
            rest &= rest - 1;
            Some(*part)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_part_is_found_by_its_bit_and_by_its_path() {
        for part in ALL {
            assert!(Parts::of(part).iter().eq([part]), "{part:?}");
            assert_eq!(Part::of(&part.path().into()), Some(part));
        }
        assert!(Parts::MARKERS.iter().eq(Part::markers()));
        assert!(Parts::CONTENT.iter().eq([Part::Value, Part::Totals, Part::State, Part::Floats, Part::Registers]));
        assert_eq!(Part::of(&"/other".into()), None);
    }
}
