//! The log on a simulated disk, and on a real one.

mod check;
mod crashes;
mod hostile;
mod model;

use std::collections::BTreeSet;
use std::io;

use bytes::Bytes;
use polyarch_crdt::{AppliedSet, Dot, Origin};
use polyarch_model::model::chain::ChainHeads;
use polyarch_model::storage::{LogPosition, LogReadError, LogSource};

use super::format::{
    FRAME_HEADER_BYTES, FrameHeader, Invalid, SEGMENT_HEADER_BYTES, SegmentHeader, aligned, encode_frame, frame_bytes,
};
use super::*;
use crate::files::simulated::SimulatedDisk;
use crate::files::{Directory, Files};
use model::{ModelledLog, small_config};

const ORIGIN: Origin = Origin::new(3, 0x9f2c_01ab);

fn position(segment: u64, offset: u64) -> LogPosition {
    LogPosition { segment, offset }
}

fn open(disk: &SimulatedDisk) -> Log<SimulatedDisk> {
    Log::open(disk.clone(), small_config(), None).expect("the log opens").0
}

fn hex(bytes: &[u8]) -> String {
    let hex: Vec<String> = bytes.chunks(8).map(|row| row.iter().map(|byte| format!("{byte:02x}")).collect()).collect();
    hex.join(" ")
}

#[test]
fn the_bytes_of_a_segment_header_are_frozen() {
    let mut heads = ChainHeads::default();
    heads.extend(Dot::new(ORIGIN, 1), b"write set");
    let (header, bytes) = SegmentHeader::encode(2, 0x1238, 0x1122_3344, 0xa1b2_c3d4, &heads).unwrap();
    assert_eq!(
        hex(&bytes),
        "706f6c79616c6f67 0100000028000000 0200000000000000 3812000044332211 d4c3b2a107e15073 \
         0103ab83b0f90901 94036b3f3889c3e4 ad2726ca723df5aa 4e65fe8deb6f587a 5fd792d34d9b7b0a"
    );
    let len = SegmentHeader::bytes_needed(&bytes).unwrap();
    assert_eq!(SegmentHeader::decode(&bytes[..len]), Ok(header));
    assert_eq!(bytes.len() as u64, aligned(len as u64));
}

#[test]
fn the_bytes_of_a_frame_are_frozen() {
    let mut bytes = Vec::new();
    let link = encode_frame(&mut bytes, b"write set", position(2, 88), position(1, 4664), 0x1122_3344, 0xa1b2_c3d4);
    assert_eq!(
        hex(&bytes),
        "0900000058000000 0200000000000000 0100000000000000 3812000044332211 353aaadcd04238e5 7772697465207365 7400000000000000"
    );
    let header = FrameHeader::decode(bytes.first_chunk().unwrap(), 0xa1b2_c3d4, position(2, 88)).unwrap();
    assert_eq!((header.len, header.synced, header.link), (9, position(1, 4664), 0x1122_3344));
    assert_eq!(header.check(&bytes[FRAME_HEADER_BYTES..FRAME_HEADER_BYTES + 9]), Ok(()));
    assert_eq!(header.next_link(), link);
    assert_eq!(bytes.len() as u64, frame_bytes(9));
}

#[test]
fn a_frame_is_valid_only_at_its_position_in_its_log() {
    let mut bytes = Vec::new();
    encode_frame(&mut bytes, b"write set", position(2, 88), position(1, 4664), 7, 9);
    let read = |salt, at| FrameHeader::decode(bytes.first_chunk().unwrap(), salt, at).map(|header| header.len);
    assert_eq!(read(9, position(2, 88)), Ok(9));
    assert_eq!(read(9, position(2, 96)), Err(Invalid("no frame")));
    assert_eq!(read(9, position(3, 88)), Err(Invalid("no frame")));
    assert_eq!(read(8, position(2, 88)), Err(Invalid("a frame header with a wrong checksum")));
}

#[test]
fn a_length_beyond_the_limit_is_rejected_before_anything_is_read() {
    let mut bytes = [0; FRAME_HEADER_BYTES];
    bytes[..4].copy_from_slice(&u32::MAX.to_le_bytes());
    bytes[4] = 48;
    bytes[8] = 1;
    let crc = crc32c::crc32c_append(5, &bytes[..32]);
    bytes[32..36].copy_from_slice(&crc.to_le_bytes());
    let header = FrameHeader::decode(bytes.first_chunk().unwrap(), 5, position(1, 48));
    assert_eq!(header, Err(Invalid("a frame with an invalid length")));

    let (_, mut bytes) = SegmentHeader::encode(1, 0, 0, 5, &ChainHeads::default()).unwrap();
    bytes[12..16].copy_from_slice(&u32::MAX.to_le_bytes());
    assert!(SegmentHeader::bytes_needed(&bytes).is_err());
}

#[test]
fn names_of_segments_have_one_form() {
    assert_eq!(format::segment_name(1), "0000000001.log");
    assert_eq!(format::segment_number("0000000001.log"), Some(1));
    assert_eq!(format::segment_number("12345678901.log"), Some(12_345_678_901));
    for name in
        ["1.log", "0000000000.log", "00000000001.log", "0000000001.log.tmp", "+000000001.log", "checkpoint.toml"]
    {
        assert_eq!(format::segment_number(name), None, "{name}");
    }
}

#[test]
fn a_group_costs_one_write_and_one_sync() {
    let disk = SimulatedDisk::new(1, 512);
    let mut modelled = ModelledLog::open(&disk, LogConfig::default(), None).unwrap();
    let before = disk.counts();
    modelled.append_group(64, 170);
    modelled.log.sync().unwrap();
    modelled.log.sync().unwrap();
    let after = disk.counts();
    assert_eq!((after.writes - before.writes, after.syncs - before.syncs), (1, 1));
    assert_eq!(after.directory_syncs, before.directory_syncs);
}

#[test]
fn readers_see_what_is_durable_and_no_more() {
    let disk = SimulatedDisk::new(1, 512);
    let mut modelled = ModelledLog::open(&disk, small_config(), None).unwrap();
    let reader = modelled.log.reader();
    let start = modelled.log.durable_end();
    modelled.append_group(3, 100);
    assert_eq!(reader.read(start, usize::MAX).unwrap().write_sets, Vec::<Bytes>::new());
    assert_eq!(reader.durable_end(), start);
    assert_ne!(modelled.log.staged_end(), start);
    let end = modelled.log.sync().unwrap();
    let batch = reader.read(start, usize::MAX).unwrap();
    assert_eq!((batch.write_sets.len(), batch.next), (3, end));
    assert_eq!(reader.read(end, 1).unwrap().write_sets.len(), 0);
    assert!(matches!(reader.read(position(1, end.offset + 8), 1), Err(LogReadError::Damaged { .. })));
    assert!(matches!(reader.read(position(1, start.offset + 8), 1), Err(LogReadError::Damaged { .. })));
    assert!(matches!(reader.read(position(9, 0), 1), Err(LogReadError::Damaged { .. })));
}

#[test]
fn reads_from_memory_and_from_files_are_equal_across_segments() {
    for tail_bytes_max in [0, 1, 500, 4_000, 1 << 20] {
        let disk = SimulatedDisk::new(1, 512);
        let config = LogConfig { tail_bytes_max, ..small_config() };
        let mut modelled = ModelledLog::open(&disk, config, None).unwrap();
        for group in 0..40 {
            modelled.append_group(group % 5 + 1, 90 + 37 * group);
            modelled.log.sync().unwrap();
        }
        assert!(modelled.log.segments().len() > 5);
        modelled.check_all_reads();
    }
}

#[test]
fn a_batch_ends_when_it_has_passed_its_limit_and_holds_at_least_one() {
    let disk = SimulatedDisk::new(1, 512);
    let mut modelled = ModelledLog::open(&disk, small_config(), None).unwrap();
    let start = modelled.log.durable_end();
    modelled.append_group(10, 100);
    modelled.log.sync().unwrap();
    let reader = modelled.log.reader();
    for (bytes_max, count) in [(0, 1), (1, 1), (100, 1), (101, 2), (250, 3), (5_000, 10)] {
        assert_eq!(reader.read(start, bytes_max).unwrap().write_sets.len(), count, "{bytes_max}");
    }
}

#[test]
fn a_frame_longer_than_a_segment_has_one_to_itself() {
    let disk = SimulatedDisk::new(1, 512);
    let mut modelled = ModelledLog::open(&disk, small_config(), None).unwrap();
    modelled.append_group(1, 10);
    modelled.append_group(1, 3 << 20);
    modelled.append_group(1, 10);
    modelled.log.sync().unwrap();
    let segments = modelled.log.segments();
    assert_eq!(segments.len(), 3);
    assert!(segments[1].end.offset > small_config().segment_bytes);
    modelled.check_all_reads();
    disk.crash();
    modelled.reopen(None).unwrap().check_all_reads();
}

#[test]
fn a_write_set_of_invalid_length_is_rejected() {
    let disk = SimulatedDisk::new(1, 512);
    let mut log = open(&disk);
    let heads = ChainHeads::default();
    assert!(matches!(log.append(&[], &heads), Err(LogError::WriteSetLength { len: 0, .. })));
    let long = vec![0; wire::LARGE_WRITE_SET_BYTES_MAX + 1];
    assert!(matches!(log.append(&long, &heads), Err(LogError::WriteSetLength { .. })));
    log.append(&long[..=wire::WRITE_SET_BYTES_MAX], &heads).unwrap();
    log.sync().unwrap();
}

#[test]
fn a_seek_point_has_the_chain_heads_before_it() {
    let disk = SimulatedDisk::new(1, 512);
    let config = LogConfig { mark_bytes: 600, marks_max: 7, ..small_config() };
    let mut modelled = ModelledLog::open(&disk, config, None).unwrap();
    for _ in 0..200 {
        modelled.append_group(1, 100);
        modelled.log.sync().unwrap();
    }
    let reader = modelled.log.reader();
    let mut marks = BTreeSet::new();
    for seq in 0..=200 {
        let applied: AppliedSet = (seq > 0).then(|| Dot::new(model::ORIGIN, seq)).into_iter().collect();
        let mark = reader.last_mark(&|heads| applied.includes_all(heads.applied())).unwrap();
        assert_eq!(mark.position, modelled.position_after(mark.heads.applied().write_sets()));
        assert!(mark.heads.applied().write_sets() <= seq);
        marks.insert(mark.position);
    }
    let segments = modelled.log.segments();
    assert_eq!(marks.len(), segments.len() + 7);

    let second = segments[1].start;
    modelled.log.remove_segments_before(second).unwrap();
    assert_eq!(reader.last_mark(&|heads| heads.applied().is_empty()), None);
    let applied = segments[1].heads.applied();
    let mark = reader.last_mark(&|heads| applied.includes_all(heads.applied())).unwrap();
    assert_eq!(mark.position, second);
}

#[test]
fn seek_points_of_staged_frames_are_not_returned() {
    let disk = SimulatedDisk::new(1, 512);
    let mut modelled = ModelledLog::open(&disk, small_config(), None).unwrap();
    modelled.append_group(100, 100);
    let reader = modelled.log.reader();
    assert_eq!(reader.last_mark(&|_| true).unwrap().position, modelled.log.durable_end());
    modelled.log.sync().unwrap();
    assert_eq!(reader.last_mark(&|_| true).unwrap().position.segment, modelled.log.durable_end().segment);
}

#[test]
fn segments_are_removed_oldest_first_and_the_last_stays() {
    let disk = SimulatedDisk::new(1, 512);
    let mut modelled = ModelledLog::open(&disk, small_config(), None).unwrap();
    modelled.append_group(200, 100);
    modelled.log.sync().unwrap();
    let segments = modelled.log.segments();
    let reader = modelled.log.reader();
    let inside = position(3, segments[2].start.offset + 8);
    assert_eq!(modelled.log.remove_segments_before(inside).unwrap(), [1, 2]);
    assert_eq!(modelled.log.segments(), segments[2..]);
    assert_eq!(reader.read(segments[0].start, 1), Err(LogReadError::Removed(1)));
    assert_eq!(modelled.log.remove_segments_before(segments[2].end).unwrap(), [3]);
    let end = modelled.log.durable_end();
    assert!(!modelled.log.remove_segments_before(end).unwrap().contains(&end.segment));
    assert_eq!(modelled.log.segments().len(), 1);
    disk.crash();
    assert_eq!(open(&disk).segments(), segments[segments.len() - 1..]);
}

#[test]
fn the_end_of_a_removed_segment_is_the_start_of_the_next() {
    let disk = SimulatedDisk::new(1, 512);
    let mut modelled = ModelledLog::open(&disk, small_config(), None).unwrap();
    modelled.append_group(100, 100);
    modelled.log.sync().unwrap();
    let end = modelled.log.segments()[1].end;
    modelled.log.remove_segments_before(end).unwrap();
    let mut ends = Vec::new();
    let replayed: Result<(), LogReadError> = modelled.log.replay(end, |end, _| {
        ends.push(end);
        Ok(())
    });
    replayed.unwrap();
    assert_eq!(ends.first().map(|end| end.segment), Some(3));
    assert_eq!(ends.last(), Some(&modelled.log.durable_end()));
    disk.crash();
    let (log, _) = Log::open(disk, small_config(), Some(end)).unwrap();
    assert_eq!(log.durable_end(), modelled.log.durable_end());
}

#[test]
fn position_zero_is_the_beginning_while_the_first_segment_exists() {
    let disk = SimulatedDisk::new(1, 512);
    let mut modelled = ModelledLog::open(&disk, small_config(), None).unwrap();
    modelled.append_group(100, 100);
    modelled.log.sync().unwrap();
    let reader = modelled.log.reader();
    assert_eq!(reader.read(LogPosition::default(), usize::MAX).unwrap().write_sets.len(), 100);
    modelled.log.remove_segments_before(position(2, 0)).unwrap();
    assert_eq!(reader.read(LogPosition::default(), 1), Err(LogReadError::Removed(0)));
}

#[test]
fn after_a_failed_sync_or_write_the_log_accepts_no_more_writes() {
    let faults: [fn(&SimulatedDisk); 2] = [|disk| disk.fail_sync_after(0), |disk| disk.fail_write_after(0)];
    for fault in faults {
        let disk = SimulatedDisk::new(1, 512);
        let mut modelled = ModelledLog::open(&disk, small_config(), None).unwrap();
        modelled.append_group(5, 100);
        let end = modelled.log.sync().unwrap();
        modelled.append_group(50, 100);
        fault(&disk);
        assert!(matches!(modelled.log.sync(), Err(LogError::Write { .. })));
        let counts = disk.counts();
        let heads = ChainHeads::default();
        assert!(matches!(modelled.log.append(b"more", &heads), Err(LogError::Poisoned(_))));
        assert!(matches!(modelled.log.has_room(1, &heads), Err(LogError::Poisoned(_))));
        assert!(matches!(modelled.log.sync(), Err(LogError::Poisoned(_))));
        assert!(matches!(modelled.log.remove_segments_before(end), Err(LogError::Poisoned(_))));
        assert_eq!(disk.counts(), counts, "nothing is tried again");
        assert_eq!((modelled.log.durable_end(), modelled.log.reader().durable_end()), (end, end));
        assert_eq!(modelled.log.reader().read(end, usize::MAX).unwrap().write_sets.len(), 0);
    }
}

/// The total size of a disk's files.
fn used(disk: &SimulatedDisk) -> u64 {
    disk.list().unwrap().iter().map(|name| disk.contents(name).unwrap().len() as u64).sum()
}

#[test]
fn a_full_disk_rejects_new_writes_and_puts_no_data_at_risk() {
    for spare in (0..4_000).step_by(150) {
        let disk = SimulatedDisk::new(spare, 512);
        let mut modelled = ModelledLog::open(&disk, small_config(), None).unwrap();
        modelled.append_group(5, 100);
        disk.set_space(Some(used(&disk) + spare));
        let full = loop {
            if let Err(error) = modelled.append(100) {
                break error;
            }
        };
        assert!(matches!(full, LogError::Full { .. }), "{full}");
        let (staged, changes) = (modelled.log.staged_end(), disk.counts());
        assert!(matches!(modelled.append(100), Err(LogError::Full { .. })));
        assert_eq!((modelled.log.staged_end(), disk.counts().syncs), (staged, changes.syncs));
        assert!(!modelled.log.has_room(100, &ChainHeads::default()).unwrap());
        assert_eq!(modelled.log.sync().unwrap(), staged, "what is staged has its room");
        modelled.check_all_reads();

        disk.set_space(None);
        assert!(modelled.log.has_room(100, &ChainHeads::default()).unwrap());
        modelled.append_group(40, 100);
        modelled.log.sync().unwrap();
        modelled.check_all_reads();
        disk.crash();
        modelled.reopen(None).unwrap().check_all_reads();
    }
}

#[test]
fn a_log_recovers_from_a_crash_on_a_full_disk() {
    for seed in 0..100 {
        let disk = SimulatedDisk::new(seed, 512);
        let mut modelled = ModelledLog::open(&disk, small_config(), None).unwrap();
        modelled.append_group(20 + seed as usize % 10, 100);
        modelled.log.sync().unwrap();
        disk.set_space(Some(used(&disk) + seed * 37));
        while modelled.append(100).is_ok() {}
        disk.crash();
        // The data that an open rewrites needs no additional space.
        let mut modelled = modelled.reopen(None).unwrap();
        while modelled.append(100).is_ok() {}
        disk.set_space(None);
        modelled.append_group(30, 100);
        modelled.log.sync().unwrap();
        modelled.reopen(None).unwrap().check_all_reads();
    }
}

#[test]
fn the_log_leaves_the_reserve_free() {
    let disk = SimulatedDisk::new(1, 512);
    let config = LogConfig { reserve_bytes: 5_000, ..small_config() };
    let mut modelled = ModelledLog::open(&disk, config, None).unwrap();
    disk.set_space(Some(used(&disk) + 20_000));
    while modelled.append(100).is_ok() {}
    let free = disk.free_bytes().unwrap();
    assert!((5_000..5_300).contains(&free), "{free}");
    assert!(!modelled.log.has_room(100, &ChainHeads::default()).unwrap());
    // Removing segments needs no free space. Every member has their contents, so no reader needs them.
    let end = modelled.log.sync().unwrap();
    modelled.log.remove_segments_before(end).unwrap();
    modelled.append_group(10, 100);
    assert!(disk.free_bytes().unwrap() >= 5_000);
    modelled.log.sync().unwrap();
}

#[test]
fn a_sync_neither_creates_nor_extends_a_file() {
    let disk = SimulatedDisk::new(1, 512);
    let mut modelled = ModelledLog::open(&disk, small_config(), None).unwrap();
    for group in 1..60 {
        modelled.append_group(group, 90);
        let before = used(&disk);
        disk.set_space(Some(0));
        modelled.log.sync().unwrap();
        disk.set_space(None);
        assert_eq!(used(&disk), before);
    }
    modelled.check_all_reads();
}

#[test]
fn a_log_of_another_version_is_left_alone() {
    let disk = SimulatedDisk::new(1, 512);
    drop(open(&disk));
    disk.damage("0000000001.log", |bytes| {
        bytes[8] = 2;
        let crc = crc32c::crc32c_append(crc32c::crc32c(&bytes[..36]), &bytes[40..40 + usize::from(bytes[12])]);
        bytes[36..40].copy_from_slice(&crc.to_le_bytes());
    });
    let error = Log::open(disk, small_config(), None).unwrap_err();
    assert!(matches!(error, LogError::Version { version: 2, .. }), "{error}");
}

#[test]
fn a_partially_written_header_is_not_mistaken_for_another_version() {
    let disk = SimulatedDisk::new(1, 512);
    let mut modelled = ModelledLog::open(&disk, small_config(), None).unwrap();
    modelled.append_group(30, 100);
    let end = modelled.log.sync().unwrap();
    let next = format::segment_name(end.segment + 1);
    let mut header = disk.contents(&format::segment_name(end.segment)).unwrap();
    header.truncate(11);
    header[8] = 9;
    header.resize(1_000, 0);
    disk.damage(&next, |bytes| bytes.clone_from(&header));
    let inspected = LogInspection::new(disk.clone(), None).unwrap().last().unwrap().unwrap();
    assert!(matches!(inspected, Inspected::End { unborn_segment: Some(number), .. } if number == end.segment + 1));
    let modelled = modelled.reopen(None).unwrap();
    assert_eq!((modelled.recovery.removed_segment, modelled.log.durable_end()), (Some(end.segment + 1), end));
}

#[test]
fn a_small_segment_allocates_no_more_than_its_size() {
    let disk = SimulatedDisk::new(1, 512);
    let config = LogConfig { segment_bytes: 10_000, ..LogConfig::default() };
    let mut modelled = ModelledLog::open(&disk, config, None).unwrap();
    for _ in 0..30 {
        modelled.append_group(10, 100);
        modelled.log.sync().unwrap();
    }
    let lengths: Vec<usize> = disk.list().unwrap().iter().map(|name| disk.contents(name).unwrap().len()).collect();
    assert!(lengths.len() > 3 && lengths.iter().all(|length| *length == 10_000), "{lengths:?}");
    // A frame that is longer than a segment has one of its own.
    modelled.append(20_000).unwrap();
    modelled.log.sync().unwrap();
    modelled.check_all_reads();
}

#[test]
fn other_files_in_the_directory_are_left_alone() {
    let disk = SimulatedDisk::new(1, 512);
    for name in ["checkpoint.toml", "1.log", "0000000007.log.bak"] {
        disk.damage(name, |bytes| bytes.extend(b"something"));
    }
    let mut modelled = ModelledLog::open(&disk, small_config(), None).unwrap();
    modelled.append_group(100, 100);
    modelled.log.sync().unwrap();
    modelled.reopen(None).unwrap().check_all_reads();
    assert_eq!(disk.contents("1.log").as_deref(), Some(&b"something"[..]));
}

#[test]
fn the_salt_stays_with_the_log() {
    let disk = SimulatedDisk::new(1, 512);
    let salted = |salt| LogConfig { salt, ..small_config() };
    let mut modelled = ModelledLog::open(&disk, salted(77), None).unwrap();
    modelled.append_group(50, 100);
    modelled.log.sync().unwrap();
    let mut modelled = ModelledLog::reopen_with(modelled, salted(78), None).unwrap();
    modelled.append_group(50, 100);
    modelled.log.sync().unwrap();
    modelled.reopen(None).unwrap().check_all_reads();
}

#[test]
fn an_inspection_reports_everything_and_changes_nothing() {
    let disk = SimulatedDisk::new(1, 512);
    assert_eq!(LogInspection::new(disk.clone(), None).unwrap().count(), 0);
    let mut modelled = ModelledLog::open(&disk, small_config(), None).unwrap();
    modelled.append_group(60, 100);
    let end = modelled.log.sync().unwrap();
    let segments = modelled.log.segments();
    let counts = disk.counts();
    let found: Vec<_> = LogInspection::new(disk.clone(), Some(end)).unwrap().map(Result::unwrap).collect();
    assert_eq!(disk.counts(), counts);
    let frames = found.iter().filter(|found| matches!(found, Inspected::Frame { .. })).count();
    let starts = found.iter().filter_map(|found| match found {
        Inspected::Segment { start, heads, .. } => Some((*start, heads.clone())),
        _ => None,
    });
    let starts: Vec<_> = starts.collect();
    assert_eq!(frames, 60);
    assert_eq!(starts, segments.iter().map(|s| (s.start, ChainHeads::clone(&s.heads))).collect::<Vec<_>>());
    let Some(Inspected::End { at, unsynced_bytes, .. }) = found.last() else { panic!("{:?}", found.last()) };
    assert_eq!((*at, *unsynced_bytes), (end, 0));

    disk.damage("0000000002.log", |bytes| bytes[200] ^= 1);
    let error = LogInspection::new(disk.clone(), None).unwrap().find_map(Result::err).unwrap();
    let LogError::Damaged(damage) = error else { panic!("{error}") };
    assert_eq!((damage.file.as_str(), damage.position.segment), ("0000000002.log", 2));
    assert!(damage.position.offset <= 200, "{damage}");
}

#[test]
fn a_reader_follows_the_appender_from_another_thread() {
    let disk = SimulatedDisk::new(1, 512);
    let mut modelled = ModelledLog::open(&disk, small_config(), None).unwrap();
    let (reader, mut next) = (modelled.log.reader(), modelled.log.durable_end());
    let read = std::thread::scope(|scope| {
        let follower = scope.spawn(move || {
            let mut read = Vec::new();
            while read.len() < 2_000 {
                let batch = reader.clone().read(next, 500).expect("it can be read");
                next = batch.next;
                read.extend(batch.write_sets);
            }
            read
        });
        for _ in 0..200 {
            modelled.append_group(10, 100);
            modelled.log.sync().unwrap();
        }
        follower.join().unwrap()
    });
    assert!(read.iter().eq(modelled.frames.iter().map(|(_, write_set)| write_set)));
}

#[test]
fn a_checkpoint_at_position_zero_is_no_evidence() {
    let disk = SimulatedDisk::new(1, 512);
    assert!(Log::open(disk, small_config(), Some(LogPosition::default())).is_ok());
}

#[test]
fn it_works_in_a_real_directory() -> io::Result<()> {
    let temporary = tempfile::tempdir()?;
    let files = Directory::open(temporary.path().join("log"))?;
    let config =
        LogConfig { segment_bytes: 64 << 10, allocate_bytes: 16 << 10, tail_bytes_max: 10_000, ..LogConfig::default() };
    let mut modelled = ModelledLog::open(&files, config.clone(), None).unwrap();
    for _ in 0..20 {
        modelled.append_group(64, 170);
        modelled.log.sync().unwrap();
    }
    modelled.check_all_reads();
    let end = modelled.log.durable_end();
    let mut modelled = modelled.reopen(Some(end)).unwrap();
    assert_eq!(modelled.log.durable_end(), end);
    modelled.append_group(64, 170);
    let end = modelled.log.sync().unwrap();
    modelled.check_all_reads();
    modelled.log.remove_segments_before(end).unwrap();
    assert_eq!(files.list()?, [format::segment_name(end.segment)]);
    assert_eq!(Log::open(files.clone(), config, Some(end)).unwrap().0.durable_end(), end);

    assert_eq!(files.read_small("small.toml", 10)?, None);
    files.write_atomically("small.toml", b"1")?;
    files.write_atomically("small.toml", b"22")?;
    assert_eq!(files.read_small("small.toml", 10)?.as_deref(), Some(&b"22"[..]));
    assert!(files.read_small("small.toml", 1).is_err());
    assert_eq!(files.create("small.toml").unwrap_err().kind(), io::ErrorKind::AlreadyExists);
    assert_eq!(files.list()?.len(), 2);
    Ok(())
}

#[test]
fn header_and_frame_sizes_match_the_documented_layout() {
    assert_eq!((SEGMENT_HEADER_BYTES, FRAME_HEADER_BYTES), (40, 40));
    assert_eq!((frame_bytes(1), frame_bytes(8), frame_bytes(9), frame_bytes(170)), (48, 48, 56, 216));
}
