//! Reports: sums, averages, least and greatest values, for each group of documents.

use std::borrow::Cow;
use std::fmt;

use bytes::Bytes;
use polyarch_crdt::decimal::Decimal;
use polyarch_crdt::document::printable;
use serde::{Deserialize, Serialize};

use crate::codec;

/// What a query computes instead of returning its documents.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ReportRequest {
    /// The paths of the groups. Each can end with a period, as `/paid:day` does.
    #[serde(deserialize_with = "codec::changes")]
    pub by: Vec<String>,
    /// The functions, each with its path.
    #[serde(deserialize_with = "codec::changes")]
    pub measures: Vec<(Aggregate, String)>,
    /// The time zone of the periods in groups and conditions. Default: UTC.
    pub zone: Option<String>,
    /// Only this many groups: those with the largest first measure, or else the largest count.
    pub top: Option<u32>,
}

impl ReportRequest {
    /// The most paths of its groups.
    pub const BY_MAX: usize = 4;
    /// The most measures.
    pub const MEASURES_MAX: usize = 16;
    /// The most `*` in one path.
    pub const WILDCARDS_MAX: usize = 4;
    /// The longest name of a zone.
    pub const ZONE_BYTES_MAX: usize = 64;
    /// The longest JSON text of a group's value.
    pub const GROUP_BYTES_MAX: usize = 16 << 10;

    /// A report with the paths of its sums, averages, minima and maxima.
    pub fn of_measures(paths: [Vec<String>; 4]) -> Self {
        let mut request = Self::default();
        for (function, paths) in [Aggregate::Sum, Aggregate::Avg, Aggregate::Min, Aggregate::Max].into_iter().zip(paths)
        {
            request.measures.extend(paths.into_iter().map(|path| (function, path)));
        }
        request
    }
}

/// The function of a measure. Variants are appended only.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Aggregate {
    /// The sum of numbers.
    Sum,
    /// The average of numbers.
    Avg,
    /// The least number or the earliest time.
    Min,
    /// The greatest number or the latest time.
    Max,
}

impl Aggregate {
    /// Its name in options and output.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Sum => "sum",
            Self::Avg => "avg",
            Self::Min => "min",
            Self::Max => "max",
        }
    }
}

/// One group of a report.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ReportRow {
    /// The JSON text of its value at each path of the groups. An absent value is `null`.
    #[serde(deserialize_with = "codec::changes")]
    pub group: Vec<Bytes>,
    /// The number of its documents.
    pub count: u64,
    /// The result of each measure.
    #[serde(deserialize_with = "codec::changes")]
    pub values: Vec<Measured>,
}

/// The result of a measure. It prints as a decimal number, as a time, or as nothing. Variants are appended only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Measured {
    /// The group has no value for an average, a minimum or a maximum.
    Empty,
    /// An exact number.
    Number(Decimal),
    /// A time, as it is stored.
    Time(String),
    /// The sum and the count of the values of an average, so that several averages combine exactly.
    Average(Decimal, u64),
}

impl Measured {
    /// Its number. An average is rounded to 12 decimal places, or to those of its sum if that has more.
    pub fn number(&self) -> Option<Cow<'_, Decimal>> {
        const PLACES_MIN: i64 = 12;
        match self {
            Self::Number(number) => Some(Cow::Borrowed(number)),
            Self::Average(sum, count) => sum.divided(*count, sum.digits().1.max(PLACES_MIN)).map(Cow::Owned),
            Self::Empty | Self::Time(_) => None,
        }
    }
}

impl fmt::Display for Measured {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self, self.number()) {
            (_, Some(number)) => number.fmt(f),
            (Self::Time(time), _) => time.fmt(f),
            _ => f.pad(""),
        }
    }
}

/// Why a node rejects a report. Variants are appended only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum ReportError {
    /// It has too many measures or paths of groups.
    #[error(
        "a report can have {} measures, and groups by {} paths",
        ReportRequest::MEASURES_MAX,
        ReportRequest::BY_MAX
    )]
    TooManyPaths,
    /// This path has too many `*`.
    #[error("`{:.200}` has too many `*`; a path of a report can have {}", printable(.0), ReportRequest::WILDCARDS_MAX)]
    TooManyWildcards(String),
    /// Its groups exceed a limit.
    #[error(
        "a report can have {groups_max} groups, with {bytes_max} bytes of results, also if only the largest are \
         returned; add conditions, or use longer periods or fewer measures"
    )]
    TooManyGroups {
        /// The limit of their number.
        groups_max: u64,
        /// The limit of their size.
        bytes_max: u64,
    },
    /// A value at this path is too long for a group.
    #[error("a value of `{:.200}` exceeds {} bytes; group by another path", printable(.0), ReportRequest::GROUP_BYTES_MAX)]
    GroupTooLong(String),
    /// No time zone has this name.
    #[error(
        "`{}` is not a time zone; expected a name such as Europe/Paris or UTC, or an offset such as +01:00",
        printable(.0)
    )]
    UnknownZone(String),
    /// The paths of the groups are in these two lists, of which neither contains the other.
    #[error("a report cannot group by both `{:.200}` and `{:.200}`; run one for each list", printable(.0), printable(.1))]
    SeparateLists(String, String),
    /// It asks for the largest groups, and has no groups or asks for 0.
    #[error("`top` needs `by`, and must be at least 1")]
    InvalidTop,
}
