//! Tests of the check of segments that opening the log did not read.

use polyarch_model::storage::LogPosition;

use super::model::{ModelledLog, small_config};
use crate::files::simulated::SimulatedDisk;
use crate::log::format::segment_name;
use crate::log::{LogChecked, LogError};

/// A log of several segments that was opened without reading any but the last.
fn reopened() -> (SimulatedDisk, ModelledLog<SimulatedDisk>) {
    let disk = SimulatedDisk::new(5, 512);
    let mut modelled = ModelledLog::open(&disk, small_config(), None).unwrap();
    for _ in 0..40 {
        modelled.append_group(3, 80);
        modelled.log.sync().unwrap();
    }
    let end = modelled.log.durable_end();
    assert!(end.segment > 4);
    let modelled = modelled.reopen(Some(end)).unwrap();
    (disk, modelled)
}

fn checked(modelled: &mut ModelledLog<SimulatedDisk>) -> (LogChecked, Vec<LogPosition>) {
    let mut damaged = Vec::new();
    let checked = modelled.log.check().run(
        || true,
        |problem| match problem {
            LogError::Damaged(damage) => damaged.push(damage.position),
            other => panic!("{other}"),
        },
    );
    (checked, damaged)
}

#[test]
fn every_segment_that_was_not_read_is_checked_once() {
    let (_, mut modelled) = reopened();
    let segments = modelled.log.segments();
    let older = &segments[..segments.len() - 1];
    let bytes: u64 = older.iter().map(|segment| segment.end.offset - segment.start.offset).sum();
    let (found, damaged) = checked(&mut modelled);
    assert_eq!((found.segments, found.bytes, found.problems, damaged.len()), (older.len() as u64, bytes, 0, 0));
    assert!(modelled.log.check().is_empty());
}

#[test]
fn an_open_that_reads_all_segments_leaves_nothing_to_check() {
    let (_, modelled) = reopened();
    let mut modelled = modelled.reopen(None).unwrap();
    assert!(modelled.log.check().is_empty());
}

#[test]
fn damage_in_an_older_segment_is_found_and_later_segments_are_still_checked() {
    let (disk, mut modelled) = reopened();
    let segments = modelled.log.segments();
    let (two, four) = (segments[1].start, segments[3].start);
    disk.damage(&segment_name(2), |bytes| bytes[two.offset as usize + 45] ^= 1);
    disk.damage(&segment_name(4), |bytes| bytes.truncate(four.offset as usize));
    let (found, damaged) = checked(&mut modelled);
    assert_eq!(damaged, [two, four]);
    assert_eq!((found.segments, found.problems), (segments.len() as u64 - 3, 2));
}

#[test]
fn segments_that_are_removed_meanwhile_are_no_problem() {
    let (_, mut modelled) = reopened();
    let check = modelled.log.check();
    modelled.log.remove_segments_before(modelled.log.segments()[2].start).unwrap();
    let found = check.run(|| true, |problem| panic!("{problem}"));
    assert!(found.segments > 0 && found.problems == 0);
}

#[test]
fn a_check_stops_on_request() {
    let (_, mut modelled) = reopened();
    let mut asked = 0;
    let may_continue = || {
        asked += 1;
        asked < 2
    };
    let found = modelled.log.check().run(may_continue, |problem| panic!("{problem}"));
    assert!(found.stopped && found.segments == 2, "{found:?}");
}
