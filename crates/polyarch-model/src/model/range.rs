//! Key ranges, their owners, and what a node does with a write to another node's range.

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The longest bound of a byte range.
pub const BOUND_BYTES_MAX: usize = 256;

/// How the keys of a keyspace are ordered for its ranges. It is fixed when the first range is set.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum KeyOrder {
    /// By their bytes.
    Bytes,
    /// As unsigned decimal numbers of 64 bits. Other keys sort before all numbers. Keys are stored as they were given.
    Integer,
}

impl KeyOrder {
    /// The name on the command line.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Bytes => "bytes",
            Self::Integer => "integer",
        }
    }

    /// Calls `find` with the bytes by which a key is compared with the bounds of ranges.
    pub(crate) fn with_position<T>(self, key: &[u8], find: impl FnOnce(&[u8]) -> T) -> T {
        match (self, integer(key)) {
            (Self::Bytes, _) => find(key),
            (Self::Integer, Some(number)) => find(&number.to_be_bytes()),
            (Self::Integer, None) => find(b""),
        }
    }
}

fn integer(key: &[u8]) -> Option<u64> {
    let digits = std::str::from_utf8(key).ok().filter(|_| key.iter().all(u8::is_ascii_digit))?;
    digits.parse().ok()
}

/// Removes the separators of `1,000,000` or `1_000_000`. Any other text stays as it is.
fn without_separators(bound: &str) -> String {
    let groups: Vec<&str> = bound.split([',', '_']).collect();
    let is_grouped = (1..=3).contains(&groups[0].len()) && groups[1..].iter().all(|group| group.len() == 3);
    if is_grouped { groups.concat() } else { bound.to_owned() }
}

/// Which node accepts the writes to a range.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Owner {
    /// Every node, as in a keyspace without ranges.
    Anyone,
    /// No node: writes are rejected.
    Nobody,
    /// The member with this server id.
    Server(u32),
}

impl fmt::Display for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Anyone => f.write_str("anyone"),
            Self::Nobody => f.write_str("nobody"),
            Self::Server(server_id) => write!(f, "{server_id}"),
        }
    }
}

/// What a node does with a write to a key that another member owns.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum RoutingPolicy {
    /// Forwards it. If the owner is unreachable, the write is rejected.
    #[default]
    Route,
    /// Rejects it with the owner's address.
    Refuse,
    /// Forwards it. If the owner is unreachable, the node accepts a plain write itself, which can cause a conflict.
    Prefer,
}

impl RoutingPolicy {
    /// The name on the command line.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Route => "route",
            Self::Refuse => "refuse",
            Self::Prefer => "prefer",
        }
    }
}

/// A contiguous range of keys.
///
/// Its text is `FIRST-LAST` or `FIRST..LAST`, and either bound may be empty. Both bounds are inclusive. In byte order the
/// range also includes every key that begins with `LAST`, so `a-m` includes `mango`.
///
/// In integer order, a bound or a key is compared as 8 big-endian bytes, and a key that is not a number as the empty
/// string.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyRange {
    pub(crate) order: KeyOrder,
    /// The first position in the range.
    pub(crate) start: Bytes,
    /// The first position after the range, if there is one.
    pub(crate) end: Option<Bytes>,
}

/// The text or the bounds are not a range.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct RangeError(&'static str);

impl KeyRange {
    /// The integer keys from `first` to `last`, inclusive.
    ///
    /// # Errors
    /// If `first` is greater than `last`.
    pub fn integers(first: u64, last: u64) -> Result<Self, RangeError> {
        let position = |number: u64| Bytes::copy_from_slice(&number.to_be_bytes());
        Self { order: KeyOrder::Integer, start: position(first), end: last.checked_add(1).map(position) }.checked()
    }

    /// The keys from `first` up to and including those that begin with `last`. An empty bound is open.
    ///
    /// # Errors
    /// If the range is empty, or a bound is longer than [`BOUND_BYTES_MAX`].
    pub fn bytes(first: impl AsRef<[u8]>, last: impl AsRef<[u8]>) -> Result<Self, RangeError> {
        let last = last.as_ref();
        let end =
            last.iter().rposition(|byte| *byte < u8::MAX).map(|at| [&last[..at], &[last[at] + 1]].concat().into());
        Self { order: KeyOrder::Bytes, start: Bytes::copy_from_slice(first.as_ref()), end }.checked()
    }

    /// Parses a range in the given order.
    ///
    /// # Errors
    /// If the text has no unambiguous separator, or its bounds are invalid.
    pub fn parse(text: &str, order: KeyOrder) -> Result<Self, RangeError> {
        let separator = if text.contains("..") { ".." } else { "-" };
        let [first, last] = text.split(separator).collect::<Vec<_>>()[..] else {
            return Err(RangeError("a range is FIRST-LAST, or FIRST..LAST if a bound contains `-`"));
        };
        let number = |bound: &str, open: u64| match bound {
            "" => Ok(open),
            _ => integer(without_separators(bound).as_bytes())
                .ok_or(RangeError("the bounds of an integer range are unsigned 64-bit numbers")),
        };
        match order {
            KeyOrder::Bytes => Self::bytes(first, last),
            KeyOrder::Integer => Self::integers(number(first, 0)?, number(last, u64::MAX)?),
        }
    }

    /// The order of its keys.
    pub fn order(&self) -> KeyOrder {
        self.order
    }

    /// The first position in the range.
    pub fn start(&self) -> &Bytes {
        &self.start
    }

    /// The first position after the range, if there is one.
    pub fn end(&self) -> Option<&Bytes> {
        self.end.as_ref()
    }

    /// Whether a key is in the range.
    pub fn contains(&self, key: &[u8]) -> bool {
        self.order.with_position(key, |at| *self.start <= *at && self.end.as_deref().is_none_or(|end| at < end))
    }

    /// Validates a range, also one that a client has encoded.
    pub fn checked(self) -> Result<Self, RangeError> {
        let lengths = [self.start.len(), self.end.as_ref().unwrap_or(&self.start).len()];
        match self.order {
            _ if self.end.as_ref().is_some_and(|end| *end <= self.start) => {
                Err(RangeError("the first key of a range must not be after the last"))
            }
            KeyOrder::Integer if lengths != [size_of::<u64>(); 2] => {
                Err(RangeError("the bounds of an integer range are unsigned 64-bit numbers"))
            }
            KeyOrder::Bytes if lengths.iter().any(|&length| length > BOUND_BYTES_MAX) => {
                Err(RangeError("a bound of a range has at most 256 bytes"))
            }
            _ => Ok(self),
        }
    }
}

impl fmt::Display for KeyRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let number = |position: &[u8]| position.try_into().ok().map(u64::from_be_bytes);
        let text = |bytes: &[u8]| {
            String::from_utf8_lossy(bytes).escape_debug().to_string().replace("\\'", "'").replace("\\\"", "\"")
        };
        let (first, last) = match (self.order, self.end.as_deref()) {
            (_, None) if self.start.is_empty() => return f.write_str("all keys"),
            (KeyOrder::Integer, end) => {
                let last = match end.and_then(number) {
                    Some(0) => return f.write_str("keys that are not integers"),
                    end => end.map(|end| (end - 1).to_string()),
                };
                (number(&self.start).map(|first| first.to_string()).unwrap_or_default(), last.unwrap_or_default())
            }
            (KeyOrder::Bytes, Some([prefix @ .., last @ 1..=u8::MAX])) => {
                (text(&self.start), text(&[prefix, &[last - 1]].concat()))
            }
            (KeyOrder::Bytes, Some([prefix @ .., _])) => (text(&self.start), text(prefix)),
            (KeyOrder::Bytes, _) => (text(&self.start), String::new()),
        };
        let separator = if first.contains('-') || last.contains('-') { ".." } else { "-" };
        write!(f, "{first}{separator}{last}")
    }
}
