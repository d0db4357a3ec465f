//! Incompressible values under random keys, and the record of those that a node has acknowledged.

use std::ops::Range;
use std::time::{Duration, Instant};

use redis::{Cmd, cmd};

use crate::support::eventually;
use crate::support::redis::Redis;
use crate::support::writers::Rng;

/// How long a node may take to free space. An unoptimized build rewrites only a few MiB per second.
pub(super) const WITHIN: Duration = Duration::from_secs(240);
/// A node that has rejected all writes for this long is full, and not only waiting for a checkpoint.
const FULL_AFTER: Duration = Duration::from_secs(3);
/// The most commands and bytes of values in one pipeline.
const PIPELINE_LEN: usize = 500;
const PIPELINE_BYTES: usize = 512 << 10;

/// The lengths of values. Each range is as likely as its weight.
pub(super) type Lengths = &'static [(u64, Range<u64>)];

/// A key, from which its value is derived.
#[derive(Clone, Copy)]
struct Entry {
    seed: u64,
    len: usize,
}

impl Entry {
    fn key(self) -> String {
        format!("{:016x}", self.seed)
    }

    fn value(self) -> Vec<u8> {
        let mut rng = Rng(self.seed);
        let mut value = Vec::with_capacity(self.len + 8);
        while value.len() < self.len {
            value.extend_from_slice(&rng.next().to_le_bytes());
        }
        value.truncate(self.len);
        value
    }
}

pub(super) struct Data {
    pub(super) rng: Rng,
    lengths: Lengths,
    acknowledged: Vec<Entry>,
    /// Deleted keys, and those whose writes were rejected.
    absent: Vec<Entry>,
}

impl Data {
    pub(super) fn new(lengths: Lengths) -> Self {
        Self { rng: Rng::from_environment().1, lengths, acknowledged: Vec::new(), absent: Vec::new() }
    }

    /// The bytes of the acknowledged values.
    pub(super) fn bytes(&self) -> u64 {
        self.acknowledged.iter().map(|entry| entry.len as u64).sum()
    }

    /// Sends one pipeline of new keys, and returns the bytes that were acknowledged.
    pub(super) fn write_some(&mut self, redis: &mut Redis) -> u64 {
        let mut entries = Vec::new();
        let mut bytes = 0;
        while entries.len() < PIPELINE_LEN && bytes < PIPELINE_BYTES {
            let entry = self.new_entry();
            bytes += entry.len;
            entries.push(entry);
        }
        send(redis, &entries, |entry| cmd("SET").arg(entry.key()).arg(entry.value()).take());
        let mut written = 0;
        for entry in entries {
            let reply = redis.receive();
            if reply == "OK" {
                written += entry.len as u64;
                self.acknowledged.push(entry);
            } else {
                assert!(reply.starts_with("OOM"), "{reply}");
                self.absent.push(entry);
            }
        }
        written
    }

    /// Adds this many bytes, and waits for space where necessary.
    #[track_caller]
    pub(super) fn write(&mut self, redis: &mut Redis, bytes: u64) {
        let mut written = 0;
        while written < bytes {
            written += eventually("an accepted write", WITHIN, || Some(self.write_some(redis)).filter(|new| *new > 0));
        }
    }

    /// Writes random keys again with their values, which the node must accept.
    pub(super) fn overwrite(&mut self, redis: &mut Redis, keys: usize) {
        let len = self.acknowledged.len() as u64;
        let entries: Vec<_> = (0..keys).map(|_| self.acknowledged[self.rng.below(len) as usize]).collect();
        for entries in entries.chunks(PIPELINE_LEN) {
            send(redis, entries, |entry| cmd("SET").arg(entry.key()).arg(entry.value()).take());
            entries.iter().for_each(|_| assert_eq!(redis.receive(), "OK"));
        }
    }

    /// Writes until the node has rejected all writes for a while.
    pub(super) fn fill(&mut self, redis: &mut Redis) {
        let mut accepted = Instant::now();
        while accepted.elapsed() < FULL_AFTER {
            if self.write_some(redis) > 0 {
                accepted = Instant::now();
            } else {
                std::thread::sleep(FULL_AFTER / 20);
            }
        }
    }

    /// Deletes random keys with half of the bytes.
    pub(super) fn delete_half(&mut self, redis: &mut Redis) {
        let half = self.bytes() / 2;
        let mut deleted = Vec::new();
        let mut bytes = 0;
        while bytes < half {
            let entry = self.acknowledged.swap_remove(self.rng.below(self.acknowledged.len() as u64) as usize);
            bytes += entry.len as u64;
            deleted.push(entry);
        }
        for entries in deleted.chunks(PIPELINE_LEN) {
            send(redis, entries, |entry| cmd("DEL").arg(entry.key()).take());
            entries.iter().for_each(|_| assert_eq!(redis.receive(), "1"));
        }
        self.absent.append(&mut deleted);
    }

    pub(super) fn delete_all(&mut self, redis: &mut Redis) {
        redis.expect("FLUSHDB", "OK");
        self.absent.append(&mut self.acknowledged);
    }

    /// Checks that the node has exactly the acknowledged values.
    pub(super) fn check(&self, redis: &mut Redis) {
        for (entries, is_present) in [(&self.acknowledged, true), (&self.absent, false)] {
            for entries in entries.chunks(PIPELINE_LEN) {
                send(redis, entries, |entry| cmd("GET").arg(entry.key()).take());
                for entry in entries {
                    let found = redis.0.recv_response().unwrap();
                    let expected = if is_present { redis::Value::BulkString(entry.value()) } else { redis::Value::Nil };
                    assert!(found == expected, "{}: {:.200}", entry.key(), format!("{found:?}"));
                }
            }
        }
    }

    fn new_entry(&mut self) -> Entry {
        let weighted = || self.lengths.iter().flat_map(|(weight, range)| (0..*weight).map(move |_| range));
        let weights = self.lengths.iter().map(|(weight, _)| weight).sum();
        let range = weighted().nth(self.rng.below(weights) as usize).unwrap();
        Entry { seed: self.rng.next(), len: (range.start + self.rng.below(range.end - range.start)) as usize }
    }
}

fn send(redis: &mut Redis, entries: &[Entry], command: impl Fn(Entry) -> Cmd) {
    let packed: Vec<_> = entries.iter().map(|entry| command(*entry).get_packed_command()).collect();
    redis.0.send_packed_command(&packed.concat()).unwrap();
}
