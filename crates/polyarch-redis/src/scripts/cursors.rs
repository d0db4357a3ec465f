//! The cursors of scans in scripts. They outlast a run, because a script can return one and get it back as an argument.

use std::collections::VecDeque;

use bytes::Bytes;

use crate::{ErrorReply, parse_integer};

/// Beyond these, the oldest cursors expire.
const CURSORS_MAX: usize = 4_096;
const POSITION_BYTES_MAX: usize = 16 << 20;

#[derive(Debug, Default)]
pub(super) struct Cursors(VecDeque<(i64, Bytes)>);

impl Cursors {
    /// A cursor has at most 14 digits, which Lua prints exactly.
    pub(super) fn issue(&mut self, position: Bytes, random: u64) -> i64 {
        let cursor = (random >> 18) as i64 + 1;
        self.0.push_front((cursor, position));
        let mut bytes = 0;
        let fitting = self.0.iter().take(CURSORS_MAX).take_while(|(_, position)| {
            bytes += position.len();
            bytes <= POSITION_BYTES_MAX
        });
        self.0.truncate(fitting.count());
        cursor
    }

    /// The position of a cursor, which is `None` for 0.
    pub(super) fn position(&self, cursor: &[u8]) -> Result<Option<Bytes>, ErrorReply> {
        match parse_integer(cursor) {
            Some(0) => Ok(None),
            Some(cursor) if let Some((_, position)) = self.0.iter().find(|(issued, _)| *issued == cursor) => {
                Ok(Some(position.clone()))
            }
            _ => Err(ErrorReply::fixed("ERR invalid cursor: it has expired or is not from a script on this node")),
        }
    }
}
