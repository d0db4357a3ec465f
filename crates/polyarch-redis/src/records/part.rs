//! The fields of the records of a `redis` keyspace.

use polyarch_crdt::{FieldPath, Record, Sibling};

use crate::{COLLECTIONS, CollectionType, HASH, SET};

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
}

impl Part {
    /// The parts that a read adds to the string of a cell.
    pub(crate) const INCREMENTS: [Self; 3] = [Self::Totals, Self::Floats, Self::Registers];
    pub(super) const CONTENT: [Self; 5] = [Self::Value, Self::Totals, Self::State, Self::Floats, Self::Registers];

    /// Whether the part makes its key or element exist.
    pub fn is_content(self) -> bool {
        Self::CONTENT.contains(&self)
    }

    /// In the order of their changes in a write set.
    pub(super) fn all() -> impl Iterator<Item = Self> {
        let others = [
            Self::Ttl,
            Self::Passed,
            Self::Kept,
            Self::Marks,
            Self::Totals,
            Self::State,
            Self::FloatMarks,
            Self::Floats,
            Self::Registers,
            Self::Name,
        ];
        [Self::Value].into_iter().chain(Self::markers()).chain(others)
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
        }
    }

    /// Whether release 0.3 does not know this part.
    pub fn needs_level_4(self) -> bool {
        match self {
            Self::Marker(of) => of != HASH && of != SET,
            Self::State | Self::FloatMarks | Self::Floats | Self::Registers | Self::Name => true,
            // No transaction adds passed deadlines.
            Self::Value | Self::Ttl | Self::Passed | Self::Kept | Self::Marks | Self::Totals => false,
        }
    }

    /// The part with this path.
    pub fn of(path: &FieldPath) -> Option<Self> {
        Self::all().find(|part| part.path() == path.as_str())
    }

    /// The values of this part in a record.
    pub(crate) fn siblings(self, record: &Record) -> &[Sibling] {
        let path = self.path();
        let field = record.fields().iter().find(|field| field.path().as_str() == path);
        field.map_or(&[], |field| field.siblings())
    }
}
