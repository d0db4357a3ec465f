//! Ledger entries of settled conflicts, from their publication to the next checkpoint.
//!
//! Where many write the same keys at once nearly each write makes one, and hardly any is ever read. So they are kept in
//! the bundles that the state will have them in: those that one record settled at about the same time. An entry is
//! appended to a *run* of its bundle, which is *loose*. When loose runs have too many bytes the oldest are *packed*: put in
//! order and compressed, while they are still in the processor's cache. Mostly a bundle has all its entries by then, and the
//! checkpoint hands its one run to the state as it is; an entry that comes later begins another. (Rejected: to keep each
//! entry apart until the checkpoint. It then waits for memory at each one, and at each page that is touched first.)
//!
//! Nothing removes an entry here; checkpoints do.

use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap};
use std::iter;
use std::ops::Bound;
use std::sync::Arc;

use polyarch_crdt::Record;
use polyarch_protocol::{EncodedEntry, RecordKey, Settled};

use super::arena::Stored;
use super::{Entry, batch_bytes, whole_key};
use crate::forgetting::Extent;
use crate::hashing::BuildKeyHasher;
use crate::state::bundle::{BundleEntry, Loose, Packer, Unpacked, unpacked_len};
use crate::state::{BatchEntry, BatchRecord, ScanRange};

/// Beyond so many bytes of loose runs the oldest are packed, until so many are left: what comes while writes are on their
/// way between nodes, and what the processor's second cache has room for.
pub(super) const LOOSE_BYTES_MAX: usize = 384 << 10;
const LOOSE_BYTES_LEFT: usize = 256 << 10;
/// Few bundles have more entries.
const ENTRIES_EXPECTED: usize = 32;
const SOUND: &str = "it was packed here";
/// What a run takes beside its head and its entries.
const RUN_BYTES: usize = 192;

/// The entries of one generation.
#[derive(Debug, Default)]
pub(super) struct SettledEntries {
    /// In the order in which they were begun, so those that are loose come last.
    runs: Vec<Run>,
    /// The place of each bundle's last run, by its head: what the keys of its entries begin with.
    last_runs: BTreeMap<Arc<[u8]>, usize>,
    /// The same of those that are loose. Heads are long and alike, so dear to compare.
    loose_runs: HashMap<Arc<[u8]>, usize, BuildKeyHasher>,
    loose_bytes: usize,
    bytes: usize,
    /// When they were settled.
    span: Extent,
}

/// Entries of one bundle.
#[derive(Debug, Clone)]
struct Run {
    head: Arc<[u8]>,
    entries: Entries,
    /// The place of the bundle's run before it.
    before: Option<usize>,
}

#[derive(Debug, Clone)]
enum Entries {
    Loose(Loose),
    Packed(Arc<[u8]>),
}

/// The oldest loose runs, packed.
pub(super) struct PackedRuns(Vec<Arc<[u8]>>);

impl SettledEntries {
    pub(super) fn get(&self, key: &RecordKey) -> Option<Arc<Record>> {
        let (head, rest) = key.as_bytes().split_at(Settled::coarse_key_len(key)?);
        let last = self.loose_runs.get(head).or_else(|| self.last_runs.get(head))?;
        self.runs_from(*last).find_map(|run| run.entries.get(rest))
    }

    /// Of two with one key the later counts.
    pub(super) fn insert(&mut self, entry: &EncodedEntry) {
        let (head, rest) = entry.parted_key();
        let at = self.loose_runs.get(head).copied().unwrap_or_else(|| self.begin_run(head));
        let Entries::Loose(loose) = &mut self.runs[at].entries else { unreachable!("it is among the loose ones") };
        let before = loose.bytes();
        loose.push(rest, entry.record_bytes());
        self.loose_bytes += loose.bytes() - before;
        self.bytes += loose.bytes() - before;
    }

    /// Packs the oldest loose runs, if there are too many. That changes nothing here, so it may go on beside readers.
    pub(super) fn pack_oldest(&self) -> Option<PackedRuns> {
        if self.loose_bytes <= LOOSE_BYTES_MAX {
            return None;
        }
        let (mut left, mut packer, mut packed) = (self.loose_bytes, Packer::default(), Vec::new());
        let mut oldest = self.runs[self.first_loose()..].iter();
        while left > LOOSE_BYTES_LEFT
            && let Some(run) = oldest.next()
        {
            left -= run.entries.bytes();
            packed.push(with_entries([run], |entries| packer.pack(entries).into()));
        }
        Some(PackedRuns(packed))
    }

    /// Takes what was packed since the last change.
    pub(super) fn take_packed(&mut self, PackedRuns(packed): PackedRuns) {
        let first = self.first_loose();
        for (run, packed) in self.runs[first..].iter_mut().zip(packed) {
            self.loose_bytes -= run.entries.bytes();
            self.loose_runs.remove(&run.head);
            run.entries = Entries::Packed(packed);
        }
    }

    /// Adds to `copies` the runs of so many bundles that the first `limit` entries of a range are among them.
    pub(super) fn copy(&self, range: &ScanRange, limit: usize, copies: &mut CopiedRuns) {
        let first = match range.start() {
            Bound::Included(key) | Bound::Excluded(key) => {
                &key.as_bytes()[..Settled::coarse_key_len(key).unwrap_or(key.as_bytes().len())]
            }
            Bound::Unbounded => &[],
        };
        let bundles = self.last_runs.range::<[u8], _>((Bound::Included(first), Bound::Unbounded));
        // Each has an entry, and those of the first may lie before the range.
        let bundles = bundles.take_while(|(head, _)| range.reaches_some(head)).take(limit.saturating_add(1));
        copies.0.extend(bundles.flat_map(|(_, last)| self.runs_from(*last)).cloned());
    }

    /// All bundles, as a state takes them, in order.
    pub(super) fn batch(&self) -> impl Iterator<Item = BatchEntry<'_>> {
        let mut packer = Packer::default();
        self.last_runs.iter().map(move |(head, last)| {
            let packed = match &self.runs[*last] {
                Run { entries: Entries::Packed(packed), before: None, .. } => Cow::Borrowed(&**packed),
                _ => with_entries(self.runs_from(*last), |entries| packer.pack(entries).to_vec().into()),
            };
            (whole_key(head), Some(BatchRecord::Bundle(packed)))
        })
    }

    /// Calls `visit` with the head of each bundle, and about how many bytes the state will have of it.
    pub(super) fn weigh(&self, mut visit: impl FnMut(RecordKey, usize)) {
        for (head, last) in &self.last_runs {
            visit(whole_key(head), head.len() + self.runs_from(*last).map(|run| run.entries.bytes()).sum::<usize>());
        }
    }

    /// With the bytes that they take here, which are more than in the state.
    pub(super) fn extent(&self) -> Extent {
        self.span.with_bytes(self.bytes)
    }

    pub(super) fn bundles_len(&self) -> usize {
        self.last_runs.len()
    }

    /// About how many bytes of memory they would take if none were compressed. Checkpoints are due by this, so that however
    /// well entries compress the ledger stays near its bounds, which count them uncompressed too.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns its place.
    fn begin_run(&mut self, head: &[u8]) -> usize {
        let (key, head, at) = (whole_key(head), Arc::<[u8]>::from(head), self.runs.len());
        self.bytes += RUN_BYTES + head.len() + batch_bytes(&key);
        self.span = self.span.united(Extent::of(&key));
        let before = self.last_runs.insert(Arc::clone(&head), at);
        self.loose_runs.insert(Arc::clone(&head), at);
        self.runs.push(Run { head, entries: Entries::Loose(Loose::default()), before });
        at
    }

    fn first_loose(&self) -> usize {
        self.runs.len() - self.loose_runs.len()
    }

    /// Those of a bundle, the newest first.
    fn runs_from(&self, last: usize) -> impl Iterator<Item = &Run> {
        iter::successors(Some(&self.runs[last]), |run| run.before.map(|at| &self.runs[at]))
    }
}

impl Entries {
    fn get(&self, rest: &[u8]) -> Option<Arc<Record>> {
        let decode = |record: &[u8]| Stored::Encoded(record).to_record();
        match self {
            Self::Loose(loose) => loose.entries().filter(|entry| entry.0 == rest).last().map(|entry| decode(entry.1)),
            Self::Packed(packed) => {
                Unpacked::of(packed).and_then(|bundle| Ok(bundle.get(rest)?.map(decode))).expect(SOUND)
            }
        }
    }

    fn loose(&self) -> Cow<'_, Loose> {
        match self {
            Self::Loose(loose) => Cow::Borrowed(loose),
            Self::Packed(packed) => Cow::Owned(Loose::of(packed).expect(SOUND)),
        }
    }

    /// Before compression.
    fn bytes(&self) -> usize {
        match self {
            Self::Loose(loose) => loose.bytes(),
            Self::Packed(packed) => unpacked_len(packed),
        }
    }
}

/// Runs that were taken out under a lock, the newest of each bundle first, and are read when nobody waits for it any more.
#[derive(Default)]
pub(super) struct CopiedRuns(Vec<Run>);

impl CopiedRuns {
    /// The first `limit` entries of a range, in order.
    pub(super) fn decoded(mut self, range: &ScanRange, limit: usize) -> Vec<Entry> {
        self.0.sort_by(|one, other| one.head.cmp(&other.head));
        let mut found = Vec::new();
        for runs in self.0.chunk_by(|one, next| one.head == next.head) {
            let room = limit - found.len();
            if room == 0 {
                break;
            }
            with_entries(runs, |entries| {
                let entries =
                    entries.iter().map(|(rest, record)| (whole_key(&[&runs[0].head, *rest].concat()), record));
                let within = entries.filter(|(key, _)| !range.starts_behind(key) && range.reaches(key.as_bytes()));
                found.extend(within.take(room).map(|(key, record)| (key, Stored::Encoded(record).to_record())));
            });
        }
        found
    }
}

/// Lends the entries of one bundle's runs, which come the newest first: in order, and of each key the newest.
fn with_entries<'a, T>(runs: impl IntoIterator<Item = &'a Run>, work: impl FnOnce(&[BundleEntry<'_>]) -> T) -> T {
    let runs: Vec<Cow<'_, Loose>> = runs.into_iter().map(|run| run.entries.loose()).collect();
    let mut entries = Vec::with_capacity(ENTRIES_EXPECTED);
    runs.iter().rev().for_each(|run| entries.extend(run.entries()));
    // Now they are nearly in order, since the keys of newer entries are less.
    entries.reverse();
    entries.sort_by_key(|(rest, _)| *rest);
    entries.dedup_by_key(|(rest, _)| *rest);
    work(&entries)
}

#[cfg(test)]
mod tests {
    use polyarch_crdt::FieldPath;

    use super::*;
    use crate::memtable::tests::{OF_CLIENTS, any_sibling};

    #[test]
    fn old_entries_are_compressed_and_one_that_comes_late_joins_their_bundle() {
        let entry = |number: u64| {
            let of = RecordKey::new(OF_CLIENTS, b"k");
            let (key, record) = Settled::late(&of, &FieldPath::opaque(), &any_sibling(1_000, number)).unwrap();
            EncodedEntry::of(&key, &record).unwrap()
        };
        let (mut entries, late) = (SettledEntries::default(), 7);
        for number in (0..4_000).filter(|number| *number != late).chain([late]) {
            entries.insert(&entry(number));
            entries.pack_oldest().into_iter().for_each(|packed| entries.take_packed(packed));
        }
        let held = |run: &Run| match &run.entries {
            Entries::Loose(loose) => loose.bytes(),
            Entries::Packed(packed) => packed.len(),
        };
        assert!(entries.runs.iter().map(held).sum::<usize>() < 2 * LOOSE_BYTES_MAX && entries.bytes() > 4_000_000);
        assert_eq!((entries.bundles_len(), entries.runs.len()), (250, 251));
        let len = |(_, bundle): BatchEntry<'_>| match bundle {
            Some(BatchRecord::Bundle(packed)) => Loose::of(&packed).unwrap().entries().count(),
            other => panic!("{other:?}"),
        };
        assert!(entries.batch().map(len).all(|len| len == 16));
    }
}
