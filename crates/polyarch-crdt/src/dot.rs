use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// The process that accepted a write: a server id and an epoch.
///
/// `server_id` is chosen by the operator and is unique in the cluster. `epoch` is a random number generated at the
/// process's first write, so a GTID never identifies two payloads, even if the process started from a disk image or a
/// clone. Printed as `3-9f2c01ab` (epoch in hex).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Origin {
    /// The server, 1 or greater. Write sets of certified keyspaces have 0.
    pub server_id: u32,
    /// The server's epoch, random.
    pub epoch: u32,
}

/// The id of a write set: its origin and a sequence number that starts at 1 and has no gaps.
///
/// Replication calls this a GTID, and CRDT theory a dot. Printed as `3-9f2c01ab:42`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Dot {
    /// The origin that wrote the write set.
    pub origin: Origin,
    /// The sequence number within the origin; the first is 1.
    pub seq: u64,
}

impl Origin {
    /// The origin of no write set. The ids of keyspaces use it.
    pub const RESERVED: Self = Self::new(0, 0);

    /// The origin of one server's epoch.
    pub const fn new(server_id: u32, epoch: u32) -> Self {
        Self { server_id, epoch }
    }
}

impl Dot {
    /// The `seq`-th write set of `origin`.
    pub const fn new(origin: Origin, seq: u64) -> Self {
        Self { origin, seq }
    }
}

impl From<Dot> for crdts::Dot<Origin> {
    fn from(dot: Dot) -> Self {
        crdts::Dot::new(dot.origin, dot.seq)
    }
}

impl From<crdts::Dot<Origin>> for Dot {
    fn from(dot: crdts::Dot<Origin>) -> Self {
        Dot::new(dot.actor, dot.counter)
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{:08x}", self.server_id, self.epoch)
    }
}

impl fmt::Display for Dot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.origin, self.seq)
    }
}

impl fmt::Debug for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Debug for Dot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The text is not a GTID of the form `SERVER_ID-EPOCH:SEQ`, as in `3-9f2c01ab:42`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "`{text}` is not a GTID; expected a server id, an epoch of 8 hex digits and a sequence number, such as \
    3-9f2c01ab:42"
)]
pub struct ParseDotError {
    text: String,
}

impl FromStr for Dot {
    type Err = ParseDotError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parsed = (|| {
            let (origin, seq) = text.split_once(':')?;
            let (server_id, epoch) = origin.split_once('-')?;
            let dot =
                Dot::new(Origin::new(server_id.parse().ok()?, u32::from_str_radix(epoch, 16).ok()?), seq.parse().ok()?);
            // Only the canonical form is a GTID: no signs, no leading zeros, no short epochs.
            let is_canonical = dot.to_string() == text;
            (is_canonical && dot.seq > 0 && dot.origin != Origin::RESERVED).then_some(dot)
        })();
        parsed.ok_or_else(|| ParseDotError { text: text.chars().take(80).collect() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gtid_prints_and_parses_as_itself() {
        let dot = Dot::new(Origin::new(3, 0x9f2c_01ab), 42);
        assert_eq!(dot.to_string(), "3-9f2c01ab:42");
        assert_eq!("3-9f2c01ab:42".parse(), Ok(dot));
        assert_eq!("3-00000001:1".parse(), Ok(Dot::new(Origin::new(3, 1), 1)));
    }

    #[test]
    fn a_text_that_is_not_canonical_is_not_a_gtid() {
        for text in ["", "3", "3:1", "3-1:1", "+3-00000001:1", "3-00000001:01", "3-00000001:", "3-0000000A:1"] {
            assert!(text.parse::<Dot>().is_err(), "{text}");
        }
    }
}
