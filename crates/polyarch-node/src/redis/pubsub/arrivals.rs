//! The order in which messages reach a node's subscribers, without I/O or a clock.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use polyarch_crdt::Dot;
use polyarch_model::replication::pubsub::Publication;
use polyarch_redis::ChannelMessage;
use tokio::time::Instant;

/// How long a message waits for the write that it announces.
const HOLD_MAX: Duration = Duration::from_secs(2);
/// The most bytes of one process that wait. Beyond it, the oldest messages are delivered.
const HELD_BYTES_MAX: usize = 8 << 20;
/// The most processes that are remembered. The one that was silent for longest is forgotten first.
const PROCESSES_MAX: usize = 4_096;

#[derive(Default)]
pub(super) struct Arrivals {
    /// For each process, the number of its last message and when that arrived.
    last: BTreeMap<u64, (u64, Instant)>,
    held: BTreeMap<u64, Held>,
}

/// The waiting messages of one process, each with its deadline.
#[derive(Default)]
struct Held {
    queue: VecDeque<(Instant, Publication)>,
    bytes: usize,
}

impl Arrivals {
    /// The number of a process's last message, or 0.
    fn last_number(&self, process: u64) -> u64 {
        self.last.get(&process).map_or(0, |(number, _)| *number)
    }

    /// Accepts a message. Returns false if a later one has overtaken it, which a change of routes can cause.
    pub(super) fn push(&mut self, publication: Publication, now: Instant) -> bool {
        if publication.number <= self.last_number(publication.process) {
            return false;
        }
        self.last.insert(publication.process, (publication.number, now));
        if self.last.len() > PROCESSES_MAX
            && let Some((&silent, _)) = self.last.iter().min_by_key(|(_, (_, arrived))| *arrived)
        {
            self.last.remove(&silent);
        }
        let held = self.held.entry(publication.process).or_default();
        held.bytes += bytes_of(&publication);
        held.queue.push_back((now + HOLD_MAX, publication));
        true
    }

    /// Delivers the messages that wait no longer. Returns the next deadline, if any remain.
    pub(super) fn release(
        &mut self,
        now: Instant,
        is_applied: impl Fn(Dot) -> bool,
        mut deliver: impl FnMut(ChannelMessage),
    ) -> Option<Instant> {
        self.held.retain(|_, Held { queue, bytes }| {
            while let Some((_, publication)) = queue.pop_front_if(|(until, first)| {
                *until <= now || *bytes > HELD_BYTES_MAX || first.after.is_none_or(&is_applied)
            }) {
                *bytes -= bytes_of(&publication);
                deliver(publication.message);
            }
            !queue.is_empty()
        });
        self.held.values().map(|held| held.queue[0].0).min()
    }
}

fn bytes_of(publication: &Publication) -> usize {
    size_of::<Publication>() + publication.message.bytes()
}

#[cfg(test)]
mod tests {
    use polyarch_crdt::Origin;

    use super::*;

    fn publication(process: u64, number: u64, after: Option<u64>) -> Publication {
        let message = ChannelMessage::new(false, format!("{process}.{number}").into(), "".into()).unwrap();
        Publication { process, number, after: after.map(|seq| Dot::new(Origin::RESERVED, seq)), message }
    }

    fn released(arrivals: &mut Arrivals, now: Instant, applied: u64) -> String {
        let mut channels = Vec::new();
        arrivals.release(
            now,
            |dot| dot.seq <= applied,
            |message| channels.push(message.channel.escape_ascii().to_string()),
        );
        channels.join(" ")
    }

    #[test]
    fn a_repeated_or_overtaken_message_is_dropped() {
        let mut arrivals = Arrivals::default();
        let now = Instant::now();
        for (process, number) in [(1, 1), (1, 1), (1, 3), (2, 1), (1, 2), (1, 4)] {
            arrivals.push(publication(process, number, None), now);
        }
        assert_eq!(released(&mut arrivals, now, 0), "1.1 1.3 1.4 2.1");
    }

    #[test]
    fn a_message_waits_for_its_write_until_a_deadline_and_delays_only_its_own_process() {
        let mut arrivals = Arrivals::default();
        let now = Instant::now();
        for (process, number, after) in [(1, 1, Some(5)), (1, 2, None), (1, 3, Some(6)), (2, 1, None)] {
            arrivals.push(publication(process, number, after), now);
        }
        assert_eq!(released(&mut arrivals, now, 4), "2.1");
        assert_eq!(released(&mut arrivals, now, 5), "1.1 1.2");
        assert_eq!(released(&mut arrivals, now + HOLD_MAX, 5), "1.3");
    }

    #[test]
    fn the_oldest_messages_stop_waiting_when_too_many_bytes_wait() {
        let mut arrivals = Arrivals::default();
        let now = Instant::now();
        for number in 1..=3 {
            let mut large = publication(1, number, Some(1));
            large.message.payload = vec![0; 3 << 20].into();
            arrivals.push(large, now);
        }
        assert_eq!(released(&mut arrivals, now, 0), "1.1");
    }
}
