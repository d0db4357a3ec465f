//! The patterns that may match key events. The driver compares an event only with those that start like its channel.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::successors;

use bytes::Bytes;
use polyarch_redis::{EventChannel, matches};

/// The patterns by the length and the bytes of what precedes their first wildcard.
#[derive(Debug, Default)]
pub(super) struct EventPatterns(BTreeMap<(usize, Bytes), BTreeSet<Bytes>>);

impl EventPatterns {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Ignores a pattern that matches no event.
    pub(super) fn insert(&mut self, pattern: &Bytes) {
        if let Some(start) = start_of(pattern) {
            self.0.entry(start).or_default().insert(pattern.clone());
        }
    }

    pub(super) fn remove(&mut self, pattern: &Bytes) {
        let Some(start) = start_of(pattern) else { return };
        let Some(patterns) = self.0.get_mut(&start) else { return };
        patterns.remove(pattern);
        if patterns.is_empty() {
            self.0.remove(&start);
        }
    }

    pub(super) fn matching(&self, channel: &Bytes) -> Vec<&Bytes> {
        let length_from = |min: usize| self.0.range((min, Bytes::new())..).next().map(|((length, _), _)| *length);
        let lengths = successors(length_from(0), |length| length_from(length + 1));
        let starts =
            lengths.take_while(|length| *length <= channel.len()).map(|length| (length, channel.slice(..length)));
        starts.filter_map(|start| self.0.get(&start)).flatten().filter(|pattern| matches(pattern, channel)).collect()
    }
}

fn start_of(pattern: &Bytes) -> Option<(usize, Bytes)> {
    EventChannel::literal_start(pattern).map(|length| (length, pattern.slice(..length)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_channel_finds_all_its_patterns_whatever_their_start() {
        let matching = ["*", "__key*:user:7:*", "__keyspace@0__:user:7:*", "__keyspace@0__:user:7:a"];
        let others = ["__keyspace@0__:user:8:*", "__keyspace@0__:user:7:ab*", "__key*:other", "news.*"];
        let all: Vec<Bytes> = matching.into_iter().chain(others).map(Bytes::from).collect();
        let mut patterns = EventPatterns::default();
        all.iter().for_each(|pattern| patterns.insert(pattern));
        assert_eq!(patterns.matching(&"__keyspace@0__:user:7:a".into()), matching);
        all.iter().for_each(|pattern| patterns.remove(pattern));
        assert!(patterns.is_empty());
    }
}
