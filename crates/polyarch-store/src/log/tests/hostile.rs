//! Tests with files that no log wrote, and with files that were corrupted later.

use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::Bytes;
use polyarch_model::model::chain::ChainHeads;
use polyarch_model::storage::{LogPosition, LogReadError, LogSource};
use proptest::prelude::*;

use super::model::{ModelledLog, small_config};
use crate::files::simulated::SimulatedDisk;
use crate::log::format::{SEGMENT_HEADER_BYTES, encode_frame, segment_name};
use crate::log::{Log, LogError, LogInspection, salvage};

/// A log of several segments, all of it synced.
fn written(seed: u64) -> (SimulatedDisk, ModelledLog<SimulatedDisk>) {
    let disk = SimulatedDisk::new(seed, 512);
    let mut modelled = ModelledLog::open(&disk, small_config(), None).unwrap();
    for group in 0..30 {
        modelled.append_group(1 + (seed as usize + group) % 5, 60 + group);
        modelled.log.sync().unwrap();
    }
    (disk, modelled)
}

/// The contents of an opened log. An error of the reader counts as an error.
fn opened(disk: &SimulatedDisk, known_synced: Option<LogPosition>) -> Result<Vec<(LogPosition, Bytes)>, String> {
    let (log, _) = Log::open(disk.clone(), small_config(), known_synced).map_err(|error| error.to_string())?;
    let mut frames = Vec::new();
    let start = log.segments()[0].start;
    log.replay(start, |end, write_set| {
        frames.push((end, write_set));
        Ok::<_, LogReadError>(())
    })
    .map_err(|error| error.to_string())?;
    Ok(frames)
}

#[derive(Debug, Clone)]
enum Mutation {
    Flip(u64, usize, u8),
    Cut(u64, usize),
    Fill(u64, usize, Vec<u8>),
    Lose(u64),
    Copy(u64, u64),
}

fn mutations() -> impl Strategy<Value = Mutation> {
    let segment = 1..6u64;
    prop_oneof![
        4 => (segment.clone(), 0..3_000usize, 0..8u8).prop_map(|(s, at, bit)| Mutation::Flip(s, at, bit)),
        2 => (segment.clone(), 0..4_000usize).prop_map(|(s, len)| Mutation::Cut(s, len)),
        2 => (segment.clone(), 0..3_000usize, prop::collection::vec(any::<u8>(), 1..600)).prop_map(|(s, at, b)| Mutation::Fill(s, at, b)),
        1 => (segment.clone(), 0..3_000usize, 1..600usize).prop_map(|(s, at, len)| Mutation::Fill(s, at, vec![0; len])),
        1 => segment.clone().prop_map(Mutation::Lose),
        1 => (segment.clone(), segment).prop_map(|(from, to)| Mutation::Copy(from, to)),
    ]
}

impl Mutation {
    fn apply(&self, disk: &SimulatedDisk) {
        match self {
            Self::Flip(segment, at, bit) => disk.damage(&segment_name(*segment), |bytes| {
                if let Some(byte) = bytes.get_mut(*at) {
                    *byte ^= 1 << bit;
                }
            }),
            Self::Cut(segment, len) => disk.damage(&segment_name(*segment), |bytes| bytes.truncate(*len)),
            Self::Fill(segment, at, with) => disk.damage(&segment_name(*segment), |bytes| {
                bytes.iter_mut().skip(*at).zip(with).for_each(|(byte, with)| *byte = *with);
            }),
            Self::Lose(segment) => disk.lose(&segment_name(*segment)),
            Self::Copy(from, to) => {
                let bytes = disk.contents(&segment_name(*from)).unwrap_or_default();
                disk.damage(&segment_name(*to), |to| *to = bytes);
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(600))]

    /// With a checkpoint at the end, no change to the files causes silent data loss.
    #[test]
    fn data_known_as_synced_is_returned_or_reported_missing(seed in 0..8u64, mutations in prop::collection::vec(mutations(), 1..4)) {
        let (disk, modelled) = written(seed);
        mutations.iter().for_each(|mutation| mutation.apply(&disk));
        // Missing leading segments may have been removed on purpose. Only the store's marker file records that.
        if let Ok(frames) = opened(&disk, Some(modelled.log.durable_end())) {
            prop_assert!(modelled.frames.ends_with(&frames));
            let segments_lost = modelled.frames.len() != frames.len();
            prop_assert!(!segments_lost || mutations.iter().any(|m| matches!(m, Mutation::Lose(_))));
        }
    }

    /// Without a checkpoint the log is allowed to end early, but never contains data that was not written.
    #[test]
    fn a_damaged_log_opens_as_a_part_of_itself_or_not(seed in 0..8u64, mutations in prop::collection::vec(mutations(), 1..4)) {
        let (disk, modelled) = written(seed);
        mutations.iter().for_each(|mutation| mutation.apply(&disk));
        let inspected: Result<Vec<_>, _> = LogInspection::new(disk.clone(), None).and_then(Iterator::collect);
        let frames = opened(&disk, None);
        prop_assert_eq!(inspected.is_ok(), frames.is_ok());
        if let Ok(frames) = frames {
            let begins = frames.first().and_then(|first| modelled.frames.iter().position(|frame| frame == first));
            prop_assert!(frames.is_empty() || modelled.frames[begins.unwrap()..].starts_with(&frames));
            prop_assert_eq!(opened(&disk, None), Ok(frames));
        }
    }

    #[test]
    fn garbage_is_rejected_or_opens_as_an_empty_log(files in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..2_000), 1..4), first in 1..3u64) {
        let disk = SimulatedDisk::new(1, 512);
        for (number, bytes) in (first..).zip(&files) {
            disk.damage(&segment_name(number), |to| to.clone_from(bytes));
        }
        if let Ok(frames) = opened(&disk, None) {
            prop_assert_eq!(frames, []);
        }
    }
}

/// Flips each bit of each synced frame before the last group. Later frames prove that it was synced.
#[test]
fn a_flipped_bit_before_the_last_group_is_always_damage() {
    let (disk, modelled) = written(3);
    let last_group = modelled.frames[modelled.frames.len() - 6].0;
    let names: Vec<_> = (1..=last_group.segment).map(segment_name).collect();
    let originals: Vec<_> = names.iter().map(|name| disk.contents(name).unwrap()).collect();
    for (index, name) in names.iter().enumerate() {
        let number = index as u64 + 1;
        let end = modelled.log.segments()[index].end.offset.min(if number == last_group.segment {
            last_group.offset
        } else {
            u64::MAX
        });
        for at in (0..end as usize).step_by(3) {
            disk.damage(name, |bytes| bytes[at] ^= 1 << (at % 8));
            match opened(&disk, None) {
                // The bit is in the padding after a write set or header, which has no meaning.
                Ok(frames) => assert_eq!(frames, modelled.frames, "{name} byte {at}"),
                Err(error) => assert!(error.contains("damaged") || error.contains("version"), "{error}"),
            }
            disk.damage(name, |bytes| bytes.clone_from(&originals[index]));
        }
    }
}

#[test]
fn a_missing_segment_is_damage() {
    let (disk, _) = written(1);
    disk.lose(&segment_name(2));
    let error = Log::open(disk, small_config(), None).unwrap_err().to_string();
    assert!(error.starts_with("0000000002.log is missing, but 0000000003.log exists."), "{error}");
}

#[test]
fn a_lost_end_is_damage_when_the_checkpoint_knows_of_it() {
    let (disk, modelled) = written(1);
    let end = modelled.log.durable_end();
    let last = segment_name(end.segment);
    disk.damage(&last, |bytes| bytes[end.offset as usize - 20] ^= 1);
    let before = disk.contents(&last);
    assert!(matches!(Log::open(disk.clone(), small_config(), Some(end)), Err(LogError::Damaged(_))));
    assert_eq!(disk.contents(&last), before, "nothing was changed");
    // There is no other evidence of the last group.
    assert!(opened(&disk, None).is_ok());
    disk.lose(&last);
    let lost = Log::open(disk.clone(), small_config(), Some(end)).unwrap_err();
    assert!(matches!(lost, LogError::Lost { synced, .. } if synced == end), "{lost}");
    for number in 1..end.segment {
        disk.lose(&segment_name(number));
    }
    let lost = Log::open(disk.clone(), small_config(), Some(end)).unwrap_err();
    assert!(
        lost.to_string().starts_with(&format!("the log ends at 0:0, but a checkpoint covers it up to {end}:")),
        "{lost}"
    );
    assert_eq!(opened(&disk, None), Ok(Vec::new()));
}

/// A value that looks like a frame must not be trusted after the enclosing frame was torn.
#[test]
fn a_value_that_looks_like_a_frame_is_no_evidence() {
    let disk = SimulatedDisk::new(1, 512);
    let mut modelled = ModelledLog::open(&disk, small_config(), None).unwrap();
    let at = modelled.log.durable_end();
    let claims = LogPosition { segment: 9, offset: 8 };
    let forge = |salt| {
        let mut value = vec![0; 8];
        let inner = LogPosition { offset: at.offset + 48, ..at };
        encode_frame(&mut value, b"forged", inner, claims, 0, salt);
        value
    };
    modelled.log.append(&forge(0), &Default::default()).unwrap();
    modelled.log.sync().unwrap();
    let torn = |bytes: &mut Vec<u8>| bytes[at.offset as usize] ^= 1;
    disk.damage(&segment_name(1), torn);
    assert_eq!(opened(&disk, None), Ok(Vec::new()));

    // With the correct salt the value would be trusted, which is why the salt exists.
    let disk = SimulatedDisk::new(1, 512);
    let mut modelled = ModelledLog::open(&disk, small_config(), None).unwrap();
    modelled.log.append(&forge(small_config().salt), &Default::default()).unwrap();
    modelled.log.sync().unwrap();
    disk.damage(&segment_name(1), torn);
    assert!(opened(&disk, None).is_err());
}

#[test]
fn a_reader_reports_where_a_file_is_damaged() {
    let (disk, modelled) = written(1);
    let segments = modelled.log.segments();
    let at = segments[1].start;
    disk.damage(&segment_name(2), |bytes| bytes[at.offset as usize + 45] ^= 1);
    let reader = modelled.log.reader();
    let read = reader.read(at, 1);
    assert!(matches!(read, Err(LogReadError::Damaged { position, .. }) if position == at), "{read:?}");
    // The frames before the damage are returned first.
    let batch = reader.read(segments[0].start, usize::MAX).unwrap();
    assert!(!batch.write_sets.is_empty());
    assert!(reader.read(batch.next, 1).is_err());
    let told = || modelled.log.published.lock().damage_logged.iter().copied().collect::<Vec<_>>();
    assert_eq!(told(), [at], "it is logged once");
    disk.lose(&segment_name(1));
    assert!(matches!(reader.read(segments[0].start, 1), Err(LogReadError::Damaged { .. })));
}

#[test]
fn no_bytes_make_the_formats_panic() {
    let run = AssertUnwindSafe(|| {
        let mut random = crate::files::simulated::SplitMix64::new(1);
        for len in 0..200 {
            let mut bytes: Vec<u8> = (0..len).map(|_| random.next_u64() as u8).collect();
            for (byte, with) in bytes.iter_mut().zip(crate::log::format::MAGIC.into_iter().chain([1, 0, 0, 0])) {
                *byte = with;
            }
            drop(crate::log::format::SegmentHeader::decode(&bytes));
        }
    });
    assert!(catch_unwind(run).is_ok());
}

/// Salvages a log of two frames, "one" and "two". The first frame's header is damaged, and so is this byte of the
/// segment's header.
fn salvaged_of_two(seed: u64, segment_byte: usize) -> (Vec<Vec<u8>>, u64) {
    let disk = SimulatedDisk::new(seed, 512);
    let (mut log, _) = Log::open(disk.clone(), small_config(), None).unwrap();
    let first = log.durable_end();
    for write_set in [&b"one"[..], b"two"] {
        log.append(write_set, &ChainHeads::default()).unwrap();
        log.sync().unwrap();
    }
    drop(log);
    let link = first.offset as usize + 29;
    disk.damage(&segment_name(1), |bytes| [segment_byte, link].iter().for_each(|at| bytes[*at] ^= 1));
    let mut found = Vec::new();
    let take = |_, bytes: &[u8]| {
        found.push(bytes.to_vec());
        Ok::<_, LogError>(())
    };
    let salvaged = salvage(&disk, take).unwrap();
    (found, salvaged.damaged_places)
}

#[test]
fn a_frame_with_a_damaged_header_does_not_determine_the_salt() {
    assert_eq!(salvaged_of_two(3, SEGMENT_HEADER_BYTES - 1), (vec![b"two".to_vec()], 1));
}

/// The two frames vote for different salts, and the segment header for a third.
#[test]
fn no_intact_frame_is_lost_if_the_salt_is_ambiguous() {
    const SALT_AT: usize = 32;
    for seed in 0..8 {
        let (found, _) = salvaged_of_two(seed, SALT_AT);
        assert!(found.contains(&b"two".to_vec()), "{seed}: {found:?}");
    }
}
