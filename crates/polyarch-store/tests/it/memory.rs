//! The memtable's memory is bounded, even if checkpoints stall or fail.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use polyarch_crdt::Record;
use polyarch_model::model::keyspace::RecordKey;
use polyarch_store::files::simulated::SimulatedDisk;
use polyarch_store::state::{
    BatchEntry, Checkpoint, MemoryOpener, MemoryState, ScanBudget, ScanPage, ScanRange, StateError, StateOpener,
    StateStore,
};
use polyarch_store::{CheckpointConfig, CheckpointError, StoreConfig};

use crate::support::Node;

fn config() -> StoreConfig {
    let checkpoint = CheckpointConfig {
        memtable_bytes_max: 4_000,
        memtable_times_max: 3,
        retry_log_bytes: u64::MAX / 2,
        ..CheckpointConfig::default()
    };
    StoreConfig { checkpoint, ..StoreConfig::default() }
}

/// Writes until the memtable is full, and returns the number of writes.
fn fill<S: StateStore>(node: &mut Node<SimulatedDisk, S>) -> u32 {
    for number in 0..1_000 {
        if node.store.is_memtable_full() {
            return number;
        }
        node.put(number);
        node.store.sync().unwrap();
    }
    panic!("memory is never full");
}

#[test]
fn the_memtable_is_full_while_a_checkpoint_runs_and_has_space_afterwards() {
    let mut node = Node::open(SimulatedDisk::new(1, 512), MemoryOpener::new(MemoryState::new()), &config()).unwrap();
    (0..20).for_each(|number| node.put(number));
    node.store.sync().unwrap();
    let job = node.store.begin_checkpoint_now(&node.frontier).unwrap();
    assert!(fill(&mut node) > 0);
    assert!(node.store.begin_checkpoint(&node.frontier).is_none(), "one runs");
    node.store.finish_checkpoint(job.run().unwrap());
    assert!(!node.store.is_memtable_full());
}

#[test]
fn a_failed_checkpoint_is_retried_immediately_when_the_memtable_is_full() {
    let state = MemoryState::new();
    let mut node = Node::open(SimulatedDisk::new(1, 512), MemoryOpener::new(state.clone()), &config()).unwrap();
    node.put(0);
    node.store.sync().unwrap();
    state.fail_after(0);
    assert!(node.store.begin_checkpoint_now(&node.frontier).unwrap().run().is_err());
    node.put(1);
    node.store.sync().unwrap();
    assert!(node.store.begin_checkpoint(&node.frontier).is_none(), "there is time");
    fill(&mut node);
    let failed = node.store.begin_checkpoint(&node.frontier).expect("there is none").run();
    assert!(matches!(failed, Err(CheckpointError::State(_))));
    state.crash(polyarch_store::state::Rollback::Unflushed);
    let job = node.store.begin_checkpoint(&node.frontier).expect("once more");
    node.store.finish_checkpoint(job.run().unwrap());
}

/// More write sets than are replayed between two checks of the memtable's size.
const REPLAYED: u32 = 1_100;

/// A disk with a log that no checkpoint covers, and no free space.
fn full_disk() -> SimulatedDisk {
    let disk = SimulatedDisk::new(1, 512);
    let mut node = Node::open(disk.clone(), MemoryOpener::new(MemoryState::new()), &config()).unwrap();
    (0..REPLAYED).for_each(|number| node.put(number));
    node.store.sync().unwrap();
    drop(node);
    disk.set_space(Some(0));
    disk
}

#[test]
fn a_start_without_disk_space_for_a_checkpoint_continues_in_memory() {
    let mut config = config();
    config.checkpoint.memtable_times_max = 1_000;
    let node = Node::open(full_disk(), MemoryOpener::new(MemoryState::new()), &config).unwrap();
    assert_eq!(node.frontier.heads.applied().write_sets(), u64::from(REPLAYED));
}

#[test]
fn a_start_without_space_on_disk_or_in_memory_fails_with_that_cause() {
    let disk = full_disk();
    let open = || Node::open(disk.clone(), MemoryOpener::new(MemoryState::new()), &config());
    let refused = open().err().expect("memory has no room");
    assert!(refused.is_full(), "{refused}");
    disk.set_space(None);
    assert_eq!(open().unwrap().frontier.heads.applied().write_sets(), u64::from(REPLAYED));
}

/// A state store that panics on demand.
#[derive(Clone, Default)]
struct Panicking {
    state: MemoryState,
    panics: Arc<AtomicBool>,
}

impl StateStore for Panicking {
    fn get(&self, key: &RecordKey) -> Result<Option<Record>, StateError> {
        self.state.get(key)
    }

    fn scan(&self, range: &ScanRange, budget: ScanBudget) -> Result<ScanPage<Record>, StateError> {
        self.state.scan(range, budget)
    }

    fn apply_sorted(&self, batch: Vec<BatchEntry>, checkpoint: &Checkpoint) -> Result<(), StateError> {
        assert!(!self.panics.load(Ordering::Relaxed), "it was told to");
        self.state.apply_sorted(batch, checkpoint)
    }

    fn flush(&self) -> Result<(), StateError> {
        self.state.flush()
    }

    fn checkpoint(&self) -> Result<Option<Checkpoint>, StateError> {
        self.state.checkpoint()
    }

    fn size(&self) -> Result<u64, StateError> {
        self.state.size()
    }
}

impl StateOpener for Panicking {
    type State = Self;

    fn open(&mut self) -> Result<Self, StateError> {
        Ok(self.clone())
    }

    fn set_aside(&mut self) -> Result<String, StateError> {
        unreachable!("it is sound")
    }
}

#[test]
fn a_checkpoint_that_panics_has_a_result_and_can_be_restarted() {
    let state = Panicking::default();
    let mut node = Node::open(SimulatedDisk::new(1, 512), state.clone(), &config()).unwrap();
    node.put(0);
    node.store.sync().unwrap();
    state.panics.store(true, Ordering::Relaxed);
    let abandoned = node.store.begin_checkpoint_now(&node.frontier).unwrap().run().err().expect("it panics");
    assert!(matches!(&abandoned, CheckpointError::Abandoned(why) if why.contains("told to")), "{abandoned}");
    state.panics.store(false, Ordering::Relaxed);
    let job = node.store.begin_checkpoint_now(&node.frontier).expect("none runs");
    assert_eq!(node.store.finish_checkpoint(job.run().unwrap()).records, 1);
}
