//! The encoded replies that a client has not received.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::{Buf, Bytes, BytesMut};

use crate::memory::{Budget, FREE_BYTES, SharedReply};

/// The rest of a longer output is not shared, so it counts towards the allowance of one large connection.
const SHARED_BYTES_MAX: usize = 64 << 20;

/// Unsent bytes. Connections share the memory of equal large replies, such as a message for many subscribers.
pub(crate) struct Output {
    budget: Arc<Budget>,
    /// What precedes the tail. No part is empty.
    parts: VecDeque<(Bytes, Option<Arc<SharedReply>>)>,
    tail: BytesMut,
    /// The bytes of all parts, and of those that are not shared.
    part_bytes: usize,
    own_part_bytes: usize,
    has_overdrawn: bool,
}

impl Output {
    pub(crate) fn new(budget: Arc<Budget>) -> Self {
        Self {
            budget,
            parts: VecDeque::new(),
            tail: BytesMut::new(),
            part_bytes: 0,
            own_part_bytes: 0,
            has_overdrawn: false,
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.part_bytes + self.tail.len()
    }

    /// The bytes that the connection must reserve. The budget counts the shared ones by itself.
    pub(crate) fn own_bytes(&self) -> usize {
        self.own_part_bytes + self.tail.len()
    }

    /// Whether one of its replies has exceeded the budget.
    pub(crate) fn has_overdrawn(&self) -> bool {
        self.has_overdrawn
    }

    /// Frees the memory of an empty output.
    pub(crate) fn shrink(&mut self) {
        debug_assert_eq!(self.len(), 0);
        self.tail = BytesMut::new();
        self.parts = VecDeque::new();
    }

    /// See [`Budget::await_turn`].
    pub(crate) async fn await_turn(&self, bytes: usize) {
        self.budget.await_turn(bytes).await;
    }

    /// Adds the reply that `encode` appends to a buffer.
    pub(crate) fn push(&mut self, encode: impl FnOnce(&mut BytesMut)) {
        let start = self.tail.len();
        encode(&mut self.tail);
        if self.tail.len() - start <= FREE_BYTES || self.len() > SHARED_BYTES_MAX {
            return;
        }
        let buffer = std::mem::take(&mut self.tail).freeze();
        self.part_bytes += buffer.len();
        if start > 0 {
            // A slice would keep the whole buffer.
            self.parts.push_back((Bytes::copy_from_slice(&buffer[..start]), None));
            self.own_part_bytes += start;
        }
        let reply = if start > FREE_BYTES { Bytes::copy_from_slice(&buffer[start..]) } else { buffer.slice(start..) };
        let (shared, fits) = self.budget.share(reply);
        self.has_overdrawn |= !fits;
        self.parts.push_back((shared.bytes().clone(), Some(shared)));
    }
}

impl Buf for Output {
    fn remaining(&self) -> usize {
        self.len()
    }

    fn chunk(&self) -> &[u8] {
        self.parts.front().map_or(&self.tail[..], |(bytes, _)| &bytes[..])
    }

    fn advance(&mut self, mut count: usize) {
        while count > 0
            && let Some((bytes, shared)) = self.parts.front_mut()
        {
            let taken = count.min(bytes.len());
            bytes.advance(taken);
            count -= taken;
            self.part_bytes -= taken;
            if shared.is_none() {
                self.own_part_bytes -= taken;
            }
            self.parts.pop_front_if(|(bytes, _)| bytes.is_empty());
        }
        self.tail.advance(count);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn output(budget: &Arc<Budget>, replies: &[&[u8]]) -> Output {
        let mut output = Output::new(budget.clone());
        replies.iter().for_each(|reply| output.push(|buffer| buffer.extend_from_slice(reply)));
        output
    }

    #[test]
    fn equal_replies_count_once_and_keep_their_order() {
        let budget = Arc::default();
        let large = vec![1; 4 << 20];
        let mut similar = large.clone();
        similar[2 << 20] = 2;
        let replies = [b"first", &large[..], b"second", &similar, b"third"];
        let mut outputs: Vec<_> = (0..100).map(|_| output(&budget, &replies)).collect();
        assert!(outputs.iter().all(|output| !output.has_overdrawn() && output.own_bytes() == 16));
        let sent = outputs[99].len();
        assert!(outputs[99].copy_to_bytes(sent) == replies.concat());
        assert_eq!((outputs[99].len(), outputs[99].own_bytes()), (0, 0));
    }

    #[test]
    fn different_replies_exhaust_the_budget_until_they_are_sent() {
        let budget = Arc::default();
        let mut outputs: Vec<_> = (0..17).map(|byte| output(&budget, &[&vec![byte; 16 << 20]])).collect();
        assert_eq!(outputs.iter().position(Output::has_overdrawn), Some(16));
        outputs.iter_mut().for_each(|output| output.advance(16 << 20));
        assert!(budget.reservation().resize(256 << 20));
    }
}
