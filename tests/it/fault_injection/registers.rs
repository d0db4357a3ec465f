//! Keys that only one session writes, through varying nodes, so that their expected values are known exactly.

use std::collections::BTreeSet;

use polyarch_client::Dot;

/// The values that a read of such a key may return.
#[derive(Debug, Clone, Default)]
pub(crate) struct Register {
    /// The acknowledged writes in order, starting with the initial value. `None` is a delete.
    acked: Vec<(Option<Dot>, Option<String>)>,
    /// A final write with an unknown outcome. It may still take effect, so the key is not written again.
    unknown: Option<Option<String>>,
}

impl Register {
    pub(crate) fn acked(&mut self, gtid: Option<Dot>, value: Option<String>) {
        self.acked.push((gtid, value));
    }

    pub(crate) fn unknown(&mut self, value: Option<String>) {
        self.unknown = Some(value);
    }

    /// The last acknowledged value.
    pub(crate) fn last(&self) -> Option<&str> {
        self.acked.last().and_then(|(_, value)| value.as_deref())
    }

    /// The GTIDs that were acknowledged since the last `reset`.
    pub(crate) fn gtids(&self) -> impl Iterator<Item = Dot> {
        self.acked.iter().filter_map(|(gtid, _)| *gtid)
    }

    /// Whether a read may return this value, ignoring the lost writes.
    pub(crate) fn may_show(&self, shown: Option<&str>, lost: &BTreeSet<Dot>) -> bool {
        let is_kept = |(gtid, _): &&(Option<Dot>, _)| gtid.is_none_or(|gtid| !lost.contains(&gtid));
        let last = self.acked.iter().rfind(is_kept).and_then(|(_, value)| value.as_deref());
        shown == last || self.unknown.as_ref().is_some_and(|unknown| shown == unknown.as_deref())
    }

    /// Makes the value that all nodes agree on the new initial value.
    pub(crate) fn reset(&mut self, shown: Option<&str>) {
        *self = Self { acked: vec![(None, shown.map(str::to_owned))], unknown: None };
    }
}
