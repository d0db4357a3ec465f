//! The state of the streams in this process.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use crate::source::{ColumnType, Columns};

/// A stream counts as current while it stores an ordinary update.
const CURRENT_LAG_MAX: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, Default)]
pub(crate) struct TableProgress {
    /// Whether this process has the table's lock.
    pub(crate) is_active: bool,
    /// By placement.
    pub(crate) streams: BTreeMap<String, StreamProgress>,
    /// A problem that stops no stream.
    pub(crate) warning: Option<String>,
}

impl TableProgress {
    /// The placements whose streams have committed a position since their last failure.
    pub(crate) fn synced(&self) -> Vec<&str> {
        self.streams.iter().filter(|(_, stream)| stream.is_synced).map(|(placement, _)| placement.as_str()).collect()
    }

    /// The columns of all placements. Only text can show a path on whose type they disagree.
    pub(crate) fn columns(&self) -> Columns {
        let mut columns = Columns::new();
        for (path, kind) in self.streams.values().flat_map(|stream| &stream.columns) {
            let common = columns.entry(path.clone()).or_insert(*kind);
            if common != kind {
                *common = ColumnType::Text;
            }
        }
        columns
    }

    /// A warning for each path on whose type placements disagree. It names one placement of each side.
    pub(crate) fn disagreements(&self) -> BTreeMap<String, String> {
        let mut first = BTreeMap::new();
        let mut warnings = BTreeMap::new();
        for (placement, stream) in &self.streams {
            for (path, kind) in &stream.columns {
                let (other, other_kind) = *first.entry(path).or_insert((placement, kind));
                if other_kind != kind {
                    let warning = format!("`{}` has different types in {other} and {placement}", path.escape_debug());
                    warnings.insert(path.clone(), warning);
                }
            }
        }
        warnings
    }
}

#[derive(Debug, Clone, Default)]
pub(crate) struct StreamProgress {
    /// `None` while the stream has committed everything and waits for the node.
    behind_since: Option<Instant>,
    is_synced: bool,
    pub(crate) error: Option<String>,
    /// Why the nodes may be missing writes.
    pub(crate) gap: Option<String>,
    pub(crate) columns: Columns,
    pub(crate) keys: u64,
    pub(crate) listings: u64,
}

impl StreamProgress {
    pub(crate) fn behind_by(seconds: u64) -> Self {
        let now = Instant::now();
        Self { behind_since: Some(now.checked_sub(Duration::from_secs(seconds)).unwrap_or(now)), ..Self::default() }
    }

    pub(crate) fn begin_change(&mut self) {
        self.behind_since.get_or_insert_with(Instant::now);
    }

    /// Returns whether the stream has caught up with this commit.
    pub(crate) fn commit(&mut self) -> bool {
        self.behind_since = None;
        self.error = None;
        !std::mem::replace(&mut self.is_synced, true)
    }

    /// Returns whether the error is new.
    pub(crate) fn fail(&mut self, error: &str) -> bool {
        self.begin_change();
        self.is_synced = false;
        self.error.replace(error.to_owned()).is_none_or(|previous| previous != error)
    }

    pub(crate) fn lag(&self) -> Duration {
        self.behind_since.map(|since| since.elapsed()).unwrap_or_default()
    }

    /// Whether it has all writes of its node.
    pub(crate) fn is_current(&self) -> bool {
        self.error.is_none() && self.is_synced && self.lag() < CURRENT_LAG_MAX
    }

    pub(crate) fn state(&self) -> &'static str {
        if self.error.is_some() {
            "failing"
        } else if !self.is_current() {
            "behind"
        } else if self.gap.is_some() {
            "incomplete"
        } else {
            "current"
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lag_of_an_earlier_process_lasts_until_a_commit() {
        let mut stream = StreamProgress::behind_by(60);
        assert_eq!(stream.state(), "behind");
        assert_eq!([stream.fail("a"), stream.fail("a"), stream.fail("b")], [true, false, true]);
        assert!(stream.state() == "failing" && stream.lag().as_secs() >= 60);
        assert_eq!([stream.commit(), stream.commit()], [true, false]);
        assert_eq!((stream.state(), stream.lag()), ("current", Duration::ZERO));
    }

    #[test]
    fn a_path_with_different_types_is_text() {
        let mut table = TableProgress::default();
        for (placement, kind) in [("a", ColumnType::Time), ("b", ColumnType::Number), ("c", ColumnType::Time)] {
            let columns = Columns::from([("/x".to_owned(), kind), ("/y".to_owned(), ColumnType::Time)]);
            table.streams.entry(placement.to_owned()).or_default().columns = columns;
        }
        assert_eq!(Vec::from_iter(table.columns().into_values()), [ColumnType::Text, ColumnType::Time]);
    }
}
