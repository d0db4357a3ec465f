//! The messages that subscribers have not read yet, in bounded memory.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::task::Waker;

use bytes::Bytes;
use polyarch_redis::ChannelMessage;

/// The most unread bytes of one subscriber.
const MAILBOX_BYTES_MAX: usize = 32 << 20;
/// The memory of all mailboxes, in which a message counts once. Beyond it, the fullest mailbox overflows.
const BYTES_MAX: usize = 256 << 20;
/// What a message counts in each mailbox, in addition to its length.
const ENTRY_BYTES: usize = 128;
/// An empty mailbox keeps space for this many messages.
const ENTRIES_KEPT: usize = 16;

/// A message for one subscription.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReceivedMessage {
    /// The pattern that matched, if the subscription is to one.
    pub pattern: Option<Bytes>,
    /// The message.
    pub message: ChannelMessage,
}

/// The mailboxes by subscriber. One that overflows is removed.
#[derive(Debug, Default)]
pub(super) struct Mailboxes {
    open: BTreeMap<u64, Mailbox>,
    bytes: usize,
    last_id: u64,
}

#[derive(Debug, Default)]
struct Mailbox {
    unread: VecDeque<(Option<Bytes>, Arc<ChannelMessage>)>,
    bytes: usize,
    waker: Option<Waker>,
}

impl Mailboxes {
    pub(super) fn open(&mut self) -> u64 {
        self.last_id += 1;
        self.open.insert(self.last_id, Mailbox::default());
        self.last_id
    }

    pub(super) fn close(&mut self, id: u64) {
        while self.pop(id).is_some() {}
        if let Some(waker) = self.open.remove(&id).and_then(|mailbox| mailbox.waker) {
            waker.wake();
        }
    }

    pub(super) fn close_all(&mut self) {
        while let Some(id) = self.open.keys().next() {
            self.close(*id);
        }
    }

    /// Adds a message for some subscribers, each with the pattern that matched.
    pub(super) fn push<'a>(&mut self, message: ChannelMessage, to: impl Iterator<Item = (u64, Option<&'a Bytes>)>) {
        self.bytes += message.bytes();
        let message = Arc::new(message);
        for (id, pattern) in to {
            let Some(mailbox) = self.open.get_mut(&id) else { continue };
            mailbox.unread.push_back((pattern.cloned(), message.clone()));
            mailbox.bytes += unread_bytes(pattern, &message);
            self.bytes += ENTRY_BYTES;
            if mailbox.bytes > MAILBOX_BYTES_MAX {
                self.close(id);
            } else if let (1, Some(waker)) = (mailbox.unread.len(), &mailbox.waker) {
                waker.wake_by_ref();
            }
        }
        self.release(message);
        while self.bytes > BYTES_MAX
            && let Some((fullest, _)) = self.open.iter().max_by_key(|(_, mailbox)| mailbox.bytes)
        {
            self.close(*fullest);
        }
    }

    pub(super) fn pop(&mut self, id: u64) -> Option<ReceivedMessage> {
        let mailbox = self.open.get_mut(&id)?;
        let (pattern, message) = mailbox.unread.pop_front()?;
        mailbox.bytes -= unread_bytes(pattern.as_ref(), &message);
        if mailbox.unread.is_empty() {
            mailbox.unread.shrink_to(ENTRIES_KEPT);
        }
        self.bytes -= ENTRY_BYTES;
        Some(ReceivedMessage { pattern, message: self.release(message) })
    }

    /// The number of unread messages, or `None` after an overflow.
    pub(super) fn unread(&self, id: u64) -> Option<usize> {
        self.open.get(&id).map(|mailbox| mailbox.unread.len())
    }

    pub(super) fn unread_bytes(&self, id: u64) -> usize {
        self.open.get(&id).map_or(0, |mailbox| mailbox.bytes)
    }

    /// Sets the task that is woken when the mailbox stops being empty, or overflows.
    pub(super) fn register(&mut self, id: u64, waker: &Waker) {
        if let Some(mailbox) = self.open.get_mut(&id) {
            mailbox.waker = Some(waker.clone());
        }
    }

    fn release(&mut self, message: Arc<ChannelMessage>) -> ChannelMessage {
        if Arc::strong_count(&message) == 1 {
            self.bytes -= message.bytes();
        }
        Arc::unwrap_or_clone(message)
    }
}

fn unread_bytes(pattern: Option<&Bytes>, message: &ChannelMessage) -> usize {
    ENTRY_BYTES + pattern.map_or(0, Bytes::len) + message.bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mebibyte() -> ChannelMessage {
        ChannelMessage::new(false, "c".into(), vec![0; 1 << 20].into()).unwrap()
    }

    #[test]
    fn only_the_mailboxes_that_are_not_read_overflow() {
        let mut mailboxes = Mailboxes::default();
        let ids: Vec<u64> = (0..100).map(|_| mailboxes.open()).collect();
        for count in 1..=32 {
            mailboxes.push(mebibyte(), ids.iter().map(|id| (*id, None)));
            assert!(mailboxes.pop(ids[0]).is_some());
            assert!(ids[1..].iter().all(|id| mailboxes.unread(*id) == (count < 32).then_some(count)));
        }
        assert_eq!(mailboxes.bytes, 0);
    }

    #[test]
    fn the_fullest_mailbox_overflows_when_all_together_are_full() {
        let mut mailboxes = Mailboxes::default();
        let message = mebibyte();
        for count in [30, 31, 30, 30, 30, 30, 30, 30, 30] {
            let id = mailboxes.open();
            (0..count).for_each(|_| mailboxes.push(message.clone(), std::iter::once((id, None))));
        }
        assert!((1..=9).filter(|id| mailboxes.unread(*id).is_none()).eq([2]));
    }
}
