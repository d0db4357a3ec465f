//! Pages over a map of records, compared with a plain scan of that map.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::sync::Arc;

use polyarch_crdt::expiry::{self, Expiry};
use polyarch_crdt::marker::Marker;
use polyarch_crdt::register::Register;
use polyarch_crdt::{Dot, FieldPath, Hlc, Origin, Record, Sibling};
use polyarch_model::model::keyspace::KeyspaceId;
use proptest::collection::vec;
use proptest::prelude::*;

use super::*;
use crate::view::gaps::Gaps;

const KEYS: u16 = 700;

#[derive(Debug, Clone, Copy)]
enum Content {
    Value,
    Marker,
    Expiring(u64),
    Swept,
}

impl Content {
    fn record(self) -> Record {
        let sibling = |value| Sibling { dot: Dot::new(Origin::new(1, 1), 1), hlc: Hlc::new(1, 0), value };
        let mut record = Record::default();
        match self {
            Self::Value => record.add_siblings(&FieldPath::opaque(), [sibling("value".into())]),
            Self::Marker => record.add_siblings(&FieldPath::opaque(), [sibling(Marker::Latest.encode())]),
            Self::Expiring(deadline_ms) => {
                record = Self::Value.record();
                let expiry = Expiry { deadline_ms, dots: Vec::new() };
                record.add_siblings(&expiry::FIELD.into(), [sibling(expiry.encode())]);
            }
            Self::Swept => {}
        }
        record
    }
}

#[derive(Debug, Clone)]
struct Scan {
    /// The first byte of the keys.
    prefix: Option<u8>,
    after: Option<u16>,
    is_reverse: bool,
    limit: usize,
}

impl Scan {
    fn remaining(&self) -> Remaining {
        let range = ScanRange::prefix(KeyspaceId::SYSTEM, self.prefix.as_slice());
        match self.after.map(key) {
            before if self.is_reverse => Remaining::Reverse(range, before),
            Some(after) => Remaining::Forward(range.after(after)),
            None => Remaining::Forward(range),
        }
    }
}

fn key(number: u16) -> RecordKey {
    RecordKey::new(KeyspaceId::SYSTEM, &number.to_be_bytes())
}

fn number(key: &RecordKey) -> u16 {
    u16::from_be_bytes(key.key().try_into().unwrap())
}

#[derive(Default)]
struct Table {
    records: RefCell<BTreeMap<RecordKey, Arc<Record>>>,
    gaps: Gaps,
    now_ms: Cell<u64>,
    records_read: Cell<usize>,
}

impl Table {
    fn write(&self, numbers: Range<u16>, content: Content) {
        let record = Arc::new(content.record());
        let keys: Vec<RecordKey> = numbers.map(key).collect();
        self.gaps.publication().change(keys.iter(), |_| Some(&*record));
        self.records.borrow_mut().extend(keys.into_iter().map(|key| (key, record.clone())));
    }

    fn read(&self, remaining: &Remaining, budget: ScanBudget) -> StoredPage {
        let records = self.records.borrow();
        let ordered: Box<dyn Iterator<Item = (&RecordKey, &Arc<Record>)>> = match remaining {
            Remaining::Forward(range) => Box::new(records.range::<RecordKey, _>((range.start(), Bound::Unbounded))),
            Remaining::Reverse(_, Some(before)) => Box::new(records.range::<RecordKey, _>(..before).rev()),
            Remaining::Reverse(_, None) => Box::new(records.iter().rev()),
        };
        let mut page = StoredPage::new(budget);
        for (key, record) in ordered.filter(|(key, _)| remaining.range().reaches(key.as_bytes())) {
            page.push(key.clone(), StoredRecord::Decoded(record.clone()));
            if page.is_full() {
                break;
            }
        }
        page
    }

    fn is_absent(&self, stored: &StoredRecord) -> bool {
        let StoredRecord::Decoded(record) = stored else { panic!("the table has decoded records") };
        Register::at(record, self.now_ms.get()).is_absent()
    }

    fn plain_scan(&self, scan: &Scan) -> Vec<u16> {
        let all = self.read(&scan.remaining(), ScanBudget::UNLIMITED).records;
        all.iter().filter(|(_, stored)| !self.is_absent(stored)).map(|(key, _)| number(key)).collect()
    }

    /// The keys of a page, and its end. `after_read` runs after each read.
    fn page(&self, scan: &Scan, mut after_read: impl FnMut()) -> (Vec<u16>, Option<u16>) {
        let whole = scan.remaining();
        let probe = self.gaps.probe(whole.range(), || self.now_ms.get());
        let mut keys = Vec::new();
        let read = |remaining: &Remaining, budget| {
            let page = self.read(remaining, budget);
            self.records_read.update(|count| count + page.records.len());
            after_read();
            Ok(page)
        };
        let next = Pager::new(probe, whole, scan.limit).fill(read, |key, stored| {
            if self.is_absent(stored) {
                return Ok(Visit::Absent);
            }
            keys.push(number(key));
            Ok(Visit::Added)
        });
        (keys, next.unwrap().as_ref().map(number))
    }
}

#[derive(Debug, Clone)]
enum Step {
    Write(Range<u16>, Content),
    Clock(u64),
    /// A page, and the write that follows each of its reads.
    Page(Scan, Vec<(Range<u16>, Content)>),
}

fn any_write() -> impl Strategy<Value = (Range<u16>, Content)> {
    let absent = prop_oneof![Just(Content::Marker), Just(Content::Swept), (1..4u64).prop_map(Content::Expiring)];
    prop_oneof![
        (0..KEYS, 1..3u16).prop_map(|(first, len)| (first..first + len, Content::Value)),
        (0..KEYS, 1..200u16, absent).prop_map(|(first, len, content)| (first..first + len, content)),
    ]
}

fn any_step() -> impl Strategy<Value = Step> {
    let parts = (proptest::option::of(0..3u8), proptest::option::of(0..KEYS), any::<bool>(), 1..20usize);
    let scan = parts.prop_map(|(prefix, after, is_reverse, limit)| Scan { prefix, after, is_reverse, limit });
    prop_oneof![
        3 => any_write().prop_map(|(numbers, content)| Step::Write(numbers, content)),
        1 => (0..5u64).prop_map(Step::Clock),
        6 => (scan, vec(any_write(), 0..4)).prop_map(|(scan, writes)| Step::Page(scan, writes)),
    ]
}

/// Whether a page has all keys of a plain scan up to its end.
fn agrees(scan: &Scan, (keys, next): &(Vec<u16>, Option<u16>), plain: &[u16]) -> bool {
    let is_passed = |key: &&u16| next.is_none_or(|next| if scan.is_reverse { **key >= next } else { **key <= next });
    plain.iter().filter(is_passed).eq(keys)
}

proptest! {
    #[test]
    fn a_page_equals_a_plain_scan_at_one_moment_whatever_is_written_meanwhile(steps in vec(any_step(), 1..40)) {
        let table = Table::default();
        table.write(0..KEYS, Content::Marker);
        for step in steps {
            match step {
                Step::Write(numbers, content) => table.write(numbers, content),
                Step::Clock(now_ms) => table.now_ms.set(now_ms),
                Step::Page(scan, mut writes) => {
                    let mut moments = vec![table.plain_scan(&scan)];
                    let page = table.page(&scan, || {
                        if let Some((numbers, content)) = writes.pop() {
                            table.write(numbers, content);
                            moments.push(table.plain_scan(&scan));
                        }
                    });
                    prop_assert!(moments.iter().any(|plain| agrees(&scan, &page, plain)), "{page:?} {moments:?}");

                    let plain = table.plain_scan(&scan);
                    let quiet = table.page(&scan, || ());
                    prop_assert!(agrees(&scan, &quiet, &plain), "{quiet:?} {plain:?}");
                    prop_assert_eq!(quiet.0.len(), plain.len().min(scan.limit));
                }
            }
        }
    }
}

#[test]
fn the_consumer_of_a_queue_reads_a_few_records_for_each_item() {
    for is_reverse in [false, true] {
        let table = Table::default();
        table.now_ms.set(2);
        table.write(0..20_000, Content::Marker);
        table.write(20_000..20_200, Content::Value);
        table.write(20_200..40_000, Content::Expiring(1));
        let scan = Scan { prefix: None, after: None, is_reverse, limit: 1 };
        for (round, item) in table.plain_scan(&scan).into_iter().enumerate() {
            table.records_read.set(0);
            assert_eq!(table.page(&scan, || ()).0, [item]);
            assert!(round == 0 || table.records_read.get() <= 1 + READ_RECORDS_MIN, "round {round}");
            table.write(item..item + 1, Content::Marker);
        }
        assert_eq!(table.page(&scan, || ()), (Vec::new(), None));
    }
}
