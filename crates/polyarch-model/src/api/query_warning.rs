//! What a query could not compare or add.

use polyarch_crdt::document::printable;
use serde::{Deserialize, Serialize};

use crate::api::query::shell_words;

/// A reason why the result of a query may differ from what its author meant. It depends only on the keys that the client
/// may read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct QueryWarning {
    /// The path of a condition, a sort or a total.
    pub path: String,
    /// What the query found there.
    pub cause: WarningCause,
    /// The number of such values that it met. There can be more.
    pub count: u64,
}

/// The cause of a [`QueryWarning`]. Variants are appended only.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub enum WarningCause {
    /// No examined document has the path.
    MissingPath,
    /// Numbers are stored as strings.
    NumberAsString,
    /// Times with offsets were compared as text.
    TimeAsString,
    /// Durations were compared as text.
    DurationAsString,
    /// The values are arrays, and the query expects single values.
    Array,
    /// The values have another type than the query expects.
    OtherType,
    /// The condition has an array or an object, and the values are neither.
    NestedOperand,
    /// The values do not fit their declared type.
    Mistyped,
    /// A period without a zone was read in UTC, and the stored offsets would give another result.
    TimeZone,
    /// A sum includes all elements of an array, although a condition is about some of them. Only nodes of release 0.9
    /// send it.
    AllElements,
    /// A report groups by periods, and the values are not times.
    NotATime,
    /// A report without a zone has its periods in UTC, and the stored offsets would give other groups.
    MissingZone,
    /// A report omits a list of a matching document, because no single element meets all conditions.
    NoElement,
    /// A range has compared a date with text in another form.
    DateAndText,
}

impl WarningCause {
    /// Its name in JSON.
    pub fn code(self) -> &'static str {
        match self {
            Self::MissingPath => "missing-path",
            Self::NumberAsString => "number-as-string",
            Self::TimeAsString => "time-as-string",
            Self::DurationAsString => "duration-as-string",
            Self::Array => "array",
            Self::OtherType => "other-type",
            Self::NestedOperand => "nested-operand",
            Self::Mistyped => "mistyped",
            Self::TimeZone => "time-zone",
            Self::AllElements => "all-elements",
            Self::NotATime => "not-a-time",
            Self::MissingZone => "missing-zone",
            Self::NoElement => "no-element",
            Self::DateAndText => "date-and-text",
        }
    }
}

impl QueryWarning {
    /// A warning about `count` values.
    pub fn new(path: impl Into<String>, cause: WarningCause, count: u64) -> Self {
        Self { path: path.into(), cause, count }
    }

    /// One line with the cause and the remedy.
    pub fn message(&self, keyspace: &str) -> String {
        let path = printable(&self.path);
        let values = format!("{} examined value{} of `{path}`", self.count, if self.count == 1 { "" } else { "s" });
        let declare = |name: &str| {
            format!("`polyarch keyspace type{}`", shell_words([keyspace, &format!("{}={name}", self.path)]))
        };
        match self.cause {
            WarningCause::MissingPath => format!("no examined document has `{path}`{}", spelling_advice(&path)),
            WarningCause::NumberAsString => format!(
                "{values} had a number in a string, which is not compared or added as a number; run {}, or declare the \
                 type `string` for codes",
                declare("number")
            ),
            WarningCause::TimeAsString => {
                format!("{values} had a time that was compared as text, not as an instant; run {}", declare("time"))
            }
            WarningCause::DurationAsString => {
                format!("{values} had a duration that was compared as text; store seconds")
            }
            WarningCause::Array => format!("{values} had an array; name its elements with `{path}/*`"),
            WarningCause::OtherType => format!(
                "{values} had another type than the query needs. {} makes conditions and writes agree",
                declare("TYPE")
            ),
            WarningCause::NestedOperand => format!(
                "{values} had a single value, and the condition has an array or an object; use an operator, and pass \
                 alternatives one by one"
            ),
            WarningCause::TimeZone => format!(
                "{values} had an offset that gives another result than UTC, in which the condition was read; name the \
                 zone, as in `2026-03-31[Europe/Paris]` or `2026-03-31[UTC]`"
            ),
            WarningCause::AllElements => format!(
                "the sum of `{path}` includes all elements of each matching document, also those that do not meet the \
                 conditions; a report (`polyarch report`, or `report` in a client) adds only the matching elements"
            ),
            WarningCause::NotATime => format!(
                "{values} had neither a date nor a time with an offset, such as `2026-03-31T09:30:00+02:00`, and went \
                 to the group null"
            ),
            WarningCause::MissingZone => format!(
                "{values} had an offset that gives another period than UTC, in which the report was grouped; set its \
                 zone, such as Europe/Paris or UTC"
            ),
            WarningCause::NoElement => format!(
                "a document met the conditions only with different elements at `{path}`, so the result has none of \
                 them; to require one element, use the operator `element` (`has` on the command line)"
            ),
            WarningCause::DateAndText => format!(
                "{values} and the condition are not both dates such as 2026-03-31, and were compared as text; convert \
                 them with `polyarch update --convert`, and run {}",
                declare("time")
            ),
            WarningCause::Mistyped => format!(
                "{values} did not fit the declared type; `polyarch find{}` lists the documents",
                shell_words([keyspace, &format!("{} mistyped", self.path)])
            ),
        }
    }
}

fn spelling_advice(path: &str) -> String {
    if path.starts_with("/-") {
        "; for a descending order, write the `-` before the `/`".to_owned()
    } else if path.contains(',') {
        "; pass several paths one by one".to_owned()
    } else if path.contains('.') {
        format!("; a nested member is named `{}`", path.replace('.', "/"))
    } else if path.contains(':') {
        "; check its spelling. Only the groups of a report take :hour, :day, :week, :month or :year".to_owned()
    } else {
        "; check its spelling".to_owned()
    }
}
