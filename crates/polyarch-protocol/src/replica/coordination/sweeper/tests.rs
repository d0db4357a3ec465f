use bytes::Bytes;
use polyarch_crdt::{AppliedSet, Hlc};
use polyarch_model::cluster::catalog::SystemRecord;
use polyarch_model::cluster::schema::{Quiesce, absent_key, dropped_key, expiring_key, quiesce_key};
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};
use polyarch_model::model::write_set::{Change, Dependencies, WriteSet};

use super::{Next, Page, Range, Sweep, Sweeper, Wait};
use crate::background_scan::{BackgroundScan, Found, Goal};
use crate::horizon::KeyList;
use crate::replica::coordination::Ids;
use crate::replica::fixture::{Fixture, at, dot, keyspace, keyspace_id};
use crate::replica::write::catalog::system_change;
use crate::replica::write::receipts::RECEIPT_MS;
use crate::replication::call::MemberReport;

const WALL_MS: u64 = 1_000_000_000;

struct Node {
    fixture: Fixture,
    state: Sweep,
    ids: Ids,
    wall_ms: u64,
}

impl Node {
    fn new(records: impl IntoIterator<Item = (Bytes, SystemRecord)>) -> Self {
        let fixture = Fixture::new(records);
        // The node has already found that it stores no receipts.
        let state = Sweep { has_receipts: false, ..Sweep::new(&fixture.catalog) };
        Self { state, fixture, ids: Ids::default(), wall_ms: WALL_MS }
    }

    fn sweeper(&mut self) -> Sweeper<'_> {
        assert_eq!(self.state.validate(), Ok(()));
        let Fixture { config, catalog, peers, applied, counters } = &mut self.fixture;
        let config = &config.coordination;
        Sweeper {
            state: &mut self.state,
            ids: &mut self.ids,
            counters,
            server_id: 1,
            config,
            catalog,
            peers,
            applied,
            wall_ms: self.wall_ms,
        }
    }

    fn tick(&mut self, now_ms: u64) -> Option<BackgroundScan> {
        self.sweeper().begin_pass_if_due(at(now_ms));
        if self.state.has_job_to_start() {
            self.state.start_job(true);
        }
        self.sweeper().continue_job(true, at(now_ms))
    }

    fn page(&mut self, keys: &[RecordKey], next: Option<RecordKey>) -> Page {
        let Next::Delete(page) = self.sweeper().take_page(Some(Found::Keys(keys.to_vec(), next)), false) else {
            panic!("the page needs no barrier")
        };
        page
    }

    /// Sweeps the empty last page of a range.
    fn end_range(&mut self) -> Option<BackgroundScan> {
        let page = self.page(&[], None);
        self.sweeper().finish_page(page, true, at(0))
    }

    /// Passes the barrier that these keys cause.
    fn pass_barrier(&mut self, keys: &[RecordKey], clocks_ms: &[u64], is_complete: bool) {
        assert!(matches!(self.sweeper().take_page(Some(Found::Keys(keys.to_vec(), None)), false), Next::Barrier));
        assert_eq!(self.tick(0), None);
        let missing: &[u32] = if is_complete { &[] } else { &[3] };
        let report = |clock_ms| MemberReport::new(2, AppliedSet::new(), 0, false, clock_ms);
        self.sweeper().take_reports(&clocks_ms.iter().copied().map(report).collect::<Vec<_>>(), missing);
    }

    /// Runs a barrier to which these members respond, and whose earliest clock is `clock_ms`.
    fn confirm(&mut self, members: &[u32], clock_ms: u64) {
        self.sweeper().await_barrier();
        let report = |server_id: &u32| MemberReport::new(*server_id, AppliedSet::new(), 0, false, clock_ms);
        self.sweeper().take_reports(&members.iter().map(report).collect::<Vec<_>>(), &[]);
    }

    /// The time by which the values of a key must have expired.
    fn expired_by_ms(&mut self, key: &RecordKey) -> u64 {
        self.sweeper().holds(key.keyspace()).horizon(key).unwrap().expired_by_ms
    }
}

fn searched_ms(scan: Option<BackgroundScan>) -> u64 {
    let Goal::Garbage(search) = scan.unwrap().goal else { panic!("the scan looks for garbage") };
    search.now_ms
}

fn dropped(name: &str) -> (Bytes, SystemRecord) {
    (dropped_key(keyspace_id(name)), SystemRecord::Dropped(name.to_owned()))
}

fn expiring(name: &str) -> [(Bytes, SystemRecord); 2] {
    [keyspace(name), (expiring_key(keyspace_id(name)), SystemRecord::Expiring)]
}

fn key(name: &str) -> RecordKey {
    RecordKey::new(keyspace_id(name), b"k")
}

#[test]
fn a_dropped_keyspace_is_swept_with_its_claims_and_marks_without_a_barrier() {
    let mut node = Node::new([dropped("old")]);
    assert_eq!(node.tick(0).unwrap().keyspace, keyspace_id("old"));
    let page = node.page(&[key("old")], Some(key("old")));
    assert_eq!(node.sweeper().finish_page(page, true, at(0)), None);
    assert_eq!(node.tick(0).unwrap().after, Some(key("old")));
    assert_eq!(node.end_range().unwrap().keyspace, KeyspaceId::REVIEWS);
    assert_eq!(node.end_range().unwrap().keyspace, KeyspaceId::IDS);
    assert_eq!(node.end_range(), None);
    assert_eq!(node.tick(0), None);
}

#[test]
fn an_unswept_page_is_scanned_again_and_an_unreadable_one_in_the_next_pass() {
    let mut node = Node::new([dropped("old")]);
    node.tick(0).unwrap();
    let page = node.page(&[key("old")], Some(key("old")));
    assert_eq!(node.sweeper().finish_page(page, false, at(0)), None);
    assert_eq!(node.tick(0).unwrap().after, None);
    assert!(matches!(node.sweeper().take_page(None, false), Next::Tick));
    assert_eq!(node.tick(1), None);
    let interval_ms = node.fixture.config.coordination.sweep_interval_ms;
    assert_eq!(node.tick(interval_ms).unwrap().keyspace, keyspace_id("old"));
}

#[test]
fn values_expire_by_the_earliest_clock_that_every_member_has_confirmed_in_some_barrier() {
    let mut node = Node::new(expiring("cache"));
    let mut after_barrier = |members: &[u32], clock_ms| {
        node.confirm(members, clock_ms);
        node.expired_by_ms(&key("cache"))
    };
    assert_eq!(after_barrier(&[1, 2], 1_000), 0, "member 3 has never responded");
    assert_eq!(after_barrier(&[1, 3], 2_000), 1_000, "members that are absent in turn do not stop the sweep");
    assert_eq!(after_barrier(&[1, 3], 9_000), 1_000);
    assert_eq!(after_barrier(&[1, 2, 3], 9_500), 9_500);
    assert_eq!(after_barrier(&[1, 2], 5_000), 0, "the clocks were ahead when member 3 responded");
}

#[test]
fn an_absence_is_recorded_after_the_grace_period_unless_the_member_has_had_a_link() {
    let mut node = Node::new(expiring("cache"));
    node.tick(0).unwrap();
    let unrecorded =
        |node: &Node, now_ms| node.state.absences.unrecorded(node.fixture.catalog.schema(), 100, at(now_ms));
    assert_eq!([99, 100].map(|now_ms| unrecorded(&node, now_ms)), [vec![], vec![2, 3]]);
    node.state.absences.note_return(2);
    assert_eq!(unrecorded(&node, 100), [3]);
}

#[test]
fn a_recorded_member_holds_back_only_the_keys_that_were_listed_after_a_barrier() {
    let mut node = Node::new(expiring("cache").into_iter().chain([(absent_key(3), SystemRecord::Absent)]));
    node.sweeper().begin_pass_if_due(at(0));
    node.state.start_job(true);
    assert!(node.sweeper().awaits_barrier_for_list());
    node.fixture.applied.reach(node.fixture.catalog.schema().absent()[&3]);
    node.confirm(&[1, 2], WALL_MS);
    assert!(!node.sweeper().awaits_barrier_for_list());
    let new = RecordKey::new(keyspace_id("cache"), b"new");
    assert_eq!(node.expired_by_ms(&new), 0);
    assert_eq!(node.tick(0).unwrap().goal, Goal::Keys);
    node.sweeper().take_page(Some(Found::List(KeyList::new(vec![KeyList::hash(&key("cache"))]))), false);
    assert_eq!([&key("cache"), &new].map(|key| node.expired_by_ms(key)), [0, WALL_MS]);
    assert_eq!(searched_ms(node.tick(0)), WALL_MS);
    node.fixture.catalog = Fixture::new(expiring("cache")).catalog;
    assert_eq!(node.expired_by_ms(&new), 0, "the list goes with the record");
}

#[test]
fn a_list_is_discarded_when_a_member_first_confirms_its_record() {
    let mut node = Node::new(expiring("cache").into_iter().chain([(absent_key(3), SystemRecord::Absent)]));
    let record = node.fixture.catalog.schema().absent()[&3];
    node.fixture.applied.reach(record);
    node.confirm(&[1], WALL_MS);
    let new = RecordKey::new(keyspace_id("cache"), b"new");
    for expected_ms in [0, WALL_MS] {
        node.state.absences.note_list(&[(3, record)], keyspace_id("cache"), &KeyList::new(Vec::new()));
        node.confirm(&[1, 2], WALL_MS);
        assert_eq!(node.expired_by_ms(&new), expected_ms);
    }
}

#[test]
fn a_pass_does_not_continue_with_the_time_from_before_a_correction() {
    let mut node = Node::new(expiring("cache"));
    node.tick(0).unwrap();
    node.pass_barrier(&[key("cache")], &[WALL_MS], true);
    node.tick(0).unwrap();
    node.wall_ms -= 60_000;
    assert!(matches!(node.sweeper().take_page(Some(Found::Keys(vec![key("cache")], None)), false), Next::Barrier));
}

#[test]
fn a_long_pass_finds_what_has_expired_since_its_barrier_unless_a_member_is_missing() {
    for is_complete in [true, false] {
        let mut node = Node::new(expiring("cache"));
        node.tick(0).unwrap();
        node.pass_barrier(&[key("cache")], &[WALL_MS], is_complete);
        let first_ms = searched_ms(node.tick(0));
        let page = node.page(&[key("cache")], Some(key("cache")));
        node.sweeper().finish_page(page, true, at(0));
        node.wall_ms += 5_000;
        assert_eq!(searched_ms(node.tick(5_000)), if is_complete { node.wall_ms } else { first_ms });
        let next = node.sweeper().take_page(Some(Found::Keys(vec![key("cache")], None)), false);
        assert_eq!(matches!(next, Next::Barrier), is_complete);
    }
}

#[test]
fn the_sweeper_speeds_up_while_it_is_behind_unless_members_follow_slowly() {
    let mut node = Node::new(expiring("cache"));
    node.tick(0).unwrap();
    node.pass_barrier(&[key("cache")], &[WALL_MS], true);
    let mut pages_of_step = |now_ms, expired| {
        node.tick(now_ms).unwrap();
        let last = (1..100).find(|_| {
            let page = node.page(&vec![key("cache"); expired], Some(key("cache")));
            node.sweeper().finish_page(page, true, at(now_ms)).is_none()
        });
        last.unwrap()
    };
    assert_eq!([0, 100].map(|ms| pages_of_step(ms, 10)), [1, 1]);
    assert_eq!([2, 3, 4, 5, 6, 7, 8].map(|tick| pages_of_step(tick * 100, 2_000)), [1, 2, 4, 8, 16, 32, 32]);
    assert_eq!([1, 2, 3, 4, 5].map(|step| pages_of_step(step * 5_000, 2_000)), [8, 4, 2, 1, 1]);
}

#[test]
fn only_old_receipts_are_deleted() {
    let receipt = |time_ms: u64| RecordKey::new(KeyspaceId::RECEIPTS, &(u128::from(time_ms) << 80).to_be_bytes());
    let keys = [receipt(WALL_MS - RECEIPT_MS - 1), receipt(WALL_MS - RECEIPT_MS)];
    let mut node = Node::new([]);
    node.state.has_receipts = true;
    assert_eq!(node.tick(0).unwrap().keyspace, KeyspaceId::RECEIPTS);
    node.pass_barrier(&keys, &[WALL_MS], true);
    node.tick(0).unwrap();
    let page = node.page(&keys, Some(keys[1].clone()));
    assert_eq!((&page.keys[..], page.next), (&keys[..1], None));
    assert!(node.state.has_receipts);
}

#[test]
fn a_quiesced_keyspace_does_not_delay_the_others() {
    let quiesce = SystemRecord::Quiesce(Quiesce { keyspace: Some(keyspace_id("a")), until_ms: u64::MAX });
    let mut node = Node::new(expiring("a").into_iter().chain(expiring("b")).chain([(quiesce_key(dot(1)), quiesce)]));
    let mut scanned = Vec::new();
    for _ in 0..3 {
        if let Some(scan) = node.tick(0) {
            scanned.push(scan.keyspace);
            node.end_range();
        }
    }
    assert_eq!(scanned, [keyspace_id("b")]);
}

#[test]
fn every_late_write_is_swept_and_the_first_is_reported() {
    let mut node = Node::new([dropped("old")]);
    let put = Change { keyspace: keyspace_id("old"), ..system_change("k".into(), Vec::new(), &SystemRecord::Expiring) };
    let dependencies = Dependencies::Changed(AppliedSet::new());
    let late = WriteSet { dot: dot(2), hlc: Hlc::default(), dependencies, changes: vec![put] };
    for events in [1, 0] {
        node.state.dirty.clear();
        assert_eq!(node.sweeper().note_late_writes(&late).len(), events);
        assert!(node.state.has_job_to_start());
    }
}

#[test]
fn validation_finds_a_needless_barrier() {
    let mut node = Node::new([dropped("old")]);
    node.tick(0).unwrap();
    let job = node.state.job.as_mut().unwrap();
    assert_eq!(job.range, Range::Dropped);
    job.wait = Some(Wait::Barrier);
    assert!(node.state.validate().is_err());
}
