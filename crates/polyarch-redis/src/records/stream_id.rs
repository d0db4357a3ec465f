//! The ids of stream entries.

use std::fmt;

use polyarch_crdt::{Origin, seeded_bug};
use serde::{Deserialize, Serialize};

use crate::{ErrorReply, Value};

const INVALID: ErrorReply = ErrorReply::fixed("ERR Invalid stream ID specified as stream command argument");
const TEXT_BYTES_MAX: usize = 127;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Id {
    pub(crate) ms: u64,
    pub(crate) seq: u64,
}

impl Id {
    pub(crate) const MIN: Self = Self { ms: 0, seq: 0 };
    pub(crate) const MAX: Self = Self { ms: u64::MAX, seq: u64::MAX };
    pub(crate) const BYTES: usize = 16;

    /// Parses `MS-SEQ` or `MS`.
    pub(crate) fn parse(text: &[u8]) -> Result<Self, ErrorReply> {
        Self::parse_with(text, 0).ok_or(INVALID)
    }

    /// Also accepts `-` and `+`.
    pub(crate) fn parse_bound(text: &[u8], default_seq: u64) -> Result<Self, ErrorReply> {
        match text {
            b"-" => Ok(Self::MIN),
            b"+" => Ok(Self::MAX),
            _ => Self::parse_with(text, default_seq).ok_or(INVALID),
        }
    }

    /// The first id of an interval. `(` excludes the given one.
    pub(crate) fn parse_start(text: &[u8]) -> Result<Self, ErrorReply> {
        let Some(excluded) = text.strip_prefix(b"(") else { return Self::parse_bound(text, 0) };
        Self::parse(excluded)?.next().ok_or(ErrorReply::fixed("ERR invalid start ID for the interval"))
    }

    /// The last id of an interval.
    pub(crate) fn parse_end(text: &[u8]) -> Result<Self, ErrorReply> {
        let Some(excluded) = text.strip_prefix(b"(") else { return Self::parse_bound(text, u64::MAX) };
        let excluded = Self::parse_with(excluded, u64::MAX).ok_or(INVALID)?;
        excluded.previous().ok_or(ErrorReply::fixed("ERR invalid end ID for the interval"))
    }

    fn parse_with(text: &[u8], default_seq: u64) -> Option<Self> {
        let text = str::from_utf8(text).ok().filter(|text| text.len() <= TEXT_BYTES_MAX)?;
        Some(match text.split_once('-') {
            Some((ms, seq)) => Self { ms: ms.parse().ok()?, seq: seq.parse().ok()? },
            None => Self { ms: text.parse().ok()?, seq: default_seq },
        })
    }

    pub(crate) fn next(self) -> Option<Self> {
        self.number().checked_add(1).map(Self::from_number)
    }

    pub(crate) fn previous(self) -> Option<Self> {
        self.number().checked_sub(1).map(Self::from_number)
    }

    /// The id that `XADD` generates after this one. Its low 32 bits are the server id, so no other server chooses it. A
    /// certified database has one writer, with the server id 0, and counts as Redis does.
    pub(crate) fn generate_next(self, now_ms: u64, server_id: u32) -> Option<Self> {
        let least = self.next()?.max(Self { ms: now_ms, seq: 0 });
        if server_id == 0 || seeded_bug("stream-id-without-server") {
            return Some(least);
        }
        least.number().checked_add(server_id.wrapping_sub(least.seq as u32).into()).map(Self::from_number)
    }

    /// As [`Id::generate_next`], for a node whose time does not distinguish the id. A process that is restored from the
    /// same backup would choose it too, so the next 16 bits are of the epoch.
    pub(crate) fn generate_next_of(self, now_ms: u64, origin: Origin) -> Option<Self> {
        const MASK: u64 = (1 << 48) - 1;
        let least = self.next()?.max(Self { ms: now_ms, seq: 0 });
        let writer = u64::from(origin.epoch) << 32 | u64::from(origin.server_id);
        let id = Self::from_number(least.number().checked_add((writer.wrapping_sub(least.seq) & MASK).into())?);
        // Some clients read the sequence number as a signed integer.
        if i64::try_from(id.seq).is_err() {
            return Some(Self { ms: id.ms.checked_add(1)?, seq: writer & MASK });
        }
        Some(id)
    }

    /// Bytes that sort as ids do.
    pub(crate) fn to_bytes(self) -> [u8; Self::BYTES] {
        self.number().to_be_bytes()
    }

    /// The id with which an element or a sort key ends.
    pub(crate) fn at_end_of(key: &[u8]) -> Self {
        Self::from_number(key.last_chunk().copied().map_or(0, u128::from_be_bytes))
    }

    fn number(self) -> u128 {
        u128::from(self.ms) << 64 | u128::from(self.seq)
    }

    fn from_number(number: u128) -> Self {
        Self { ms: (number >> 64) as u64, seq: number as u64 }
    }
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.ms, self.seq)
    }
}

impl From<Id> for Value {
    fn from(id: Id) -> Self {
        Self::bulk(id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_generated_id_is_the_least_later_one_that_names_its_server() {
        for (last, server_id, expected) in [
            ("4-9", 3, Some("5-3")),
            ("5-2", 3, Some("5-3")),
            ("5-3", 3, Some("5-4294967299")),
            ("7-18446744073709551614", 3, Some("8-3")),
            ("18446744073709551615-18446744073709551614", 3, None),
            ("4-9", 0, Some("5-0")),
            ("5-3", 0, Some("5-4")),
        ] {
            let generated = Id::parse(last.as_bytes()).unwrap().generate_next(5, server_id);
            assert_eq!(generated.map(|id| id.to_string()).as_deref(), expected, "{last}");
        }
    }

    #[test]
    fn two_processes_of_a_server_that_has_lost_the_time_generate_different_ids() {
        let generate = |last: &str, epoch| {
            Id::parse(last.as_bytes()).unwrap().generate_next_of(5, Origin::new(3, epoch)).unwrap().to_string()
        };
        assert_eq!(generate("9-3", 1), format!("9-{}", 1_u64 << 32 | 3));
        assert_eq!(generate("9-3", 2), format!("9-{}", 2_u64 << 32 | 3));
        assert_eq!(generate(&generate("9-3", 2), 2), format!("9-{}", 1_u64 << 48 | 2 << 32 | 3));
        assert_eq!(generate("9-9223372036854775806", 0x7_0001), format!("10-{}", 1_u64 << 32 | 3));
    }
}
