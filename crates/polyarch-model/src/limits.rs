//! Size limits of requests and replication: a node's [`Limits`], and the [`wire`] format's fixed limits. Limits that
//! only one module uses are constants in that module.

/// A node's size limits for writes, frames and feeds.
///
/// A node rejects a *local* write that exceeds a limit. It never rejects a write that another member accepted within
/// the limits of the wire format.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Limits {
    /// Longest key, in bytes. Default 4 KiB. [Redis keys](Limits::redis_key_bytes_max) can be longer.
    pub key_bytes_max: usize,
    /// Longest value, in bytes. Default 1 MiB.
    pub value_bytes_max: usize,
    /// Most changes in one write set. Default 4,096; the wire format allows 65,535.
    pub changes_max: usize,
    /// Longest encoded write set, in bytes. Default 4 MiB.
    pub write_set_bytes_max: usize,
    /// Longest frame on a link or a client connection, in bytes. Default 8 MiB.
    pub frame_bytes_max: usize,
    /// Most siblings of one field; a local write that would exceed it is rejected. Default 128.
    pub siblings_max: usize,
    /// Bytes of write sets at which a feed message is sent. Default 256 KiB.
    pub feed_group_bytes: usize,
    /// Bytes of write sets per link that can wait for their dependencies. Default 16 MiB.
    pub feed_waiting_bytes_max: usize,
    /// The number of closed epochs outside any base that triggers a new base. Default 16.
    pub base_epochs_min: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            key_bytes_max: 4 << 10,
            value_bytes_max: 1 << 20,
            changes_max: 4_096,
            write_set_bytes_max: 4 << 20,
            frame_bytes_max: 8 << 20,
            siblings_max: 128,
            feed_group_bytes: 256 << 10,
            feed_waiting_bytes_max: 16 << 20,
            base_epochs_min: 16,
        }
    }
}

impl Limits {
    /// Longest Redis key, in bytes. It is `key_bytes_max` up to 32,766, but at least 16 KiB unless that limit is below its
    /// default.
    pub fn redis_key_bytes_max(&self) -> usize {
        if self.key_bytes_max < Self::default().key_bytes_max {
            return self.key_bytes_max;
        }
        self.key_bytes_max.clamp(16 << 10, polyarch_redis::NAME_BYTES_MAX)
    }

    /// These limits, capped at the limits of the wire format.
    pub fn within_wire(mut self) -> Self {
        self.key_bytes_max = self.key_bytes_max.min(wire::KEY_BYTES_MAX);
        self.changes_max = self.changes_max.min(wire::CHANGES_MAX);
        self.write_set_bytes_max = self.write_set_bytes_max.min(wire::WRITE_SET_BYTES_MAX);
        self.value_bytes_max = self.value_bytes_max.min(self.write_set_bytes_max);
        self
    }
}

/// A node's size limits for Redis commands. They are the same for one command, a transaction and a script.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct RedisLimits {
    /// Longest value, in bytes.
    pub value_bytes_max: usize,
    /// Most values that one request writes. With its deletes, it can have the [greatest](Self::MAX) number of changes.
    pub changes_max: usize,
    /// Most bytes in the changes of one request.
    pub write_set_bytes_max: usize,
}

impl RedisLimits {
    /// The greatest limits. A write set has space for 256 MiB of keys and values, and for the overhead of a million changes.
    pub const MAX: Self =
        Self { value_bytes_max: 16 << 20, changes_max: polyarch_redis::RECORDS_MAX, write_set_bytes_max: 320 << 20 };

    /// The greatest limits, except for those that `limits` sets below their defaults.
    pub fn following(limits: &Limits) -> Self {
        let defaults = Limits::default();
        let lowered = |limit: fn(&Limits) -> usize| Some(limit(limits)).filter(|set| *set < limit(&defaults));
        Self {
            value_bytes_max: lowered(|of| of.value_bytes_max).unwrap_or(Self::MAX.value_bytes_max),
            changes_max: lowered(|of| of.changes_max).unwrap_or(Self::MAX.changes_max),
            write_set_bytes_max: lowered(|of| of.write_set_bytes_max).unwrap_or(Self::MAX.write_set_bytes_max),
        }
    }

    /// The lower of each limit.
    pub fn within(self, other: Self) -> Self {
        Self {
            value_bytes_max: self.value_bytes_max.min(other.value_bytes_max),
            changes_max: self.changes_max.min(other.changes_max),
            write_set_bytes_max: self.write_set_bytes_max.min(other.write_set_bytes_max),
        }
    }
}

/// The number of siblings of one field that raises an alarm: its writers do not resolve the conflicts that they read.
pub const SIBLINGS_WARNING: usize = 32;

/// The wire format's fixed limits, which apply to every member regardless of its configuration.
pub mod wire {
    /// Longest encoded write set, except for a [large](LARGE_WRITE_SET_BYTES_MAX) one.
    pub const WRITE_SET_BYTES_MAX: usize = 16 << 20;
    /// Longest frame: an almost full feed group, one more write set, and the envelope.
    pub const FRAME_BYTES_MAX: usize = WRITE_SET_BYTES_MAX + (1 << 20);
    /// Longest write set of Redis commands, from upgrade level 5 on. A certified one also holds their replies.
    pub const LARGE_WRITE_SET_BYTES_MAX: usize = 640 << 20;
    /// Longest message that holds such a write set, its request or its replies, and longest response with a large key.
    pub const LARGE_FRAME_BYTES_MAX: usize = LARGE_WRITE_SET_BYTES_MAX + (1 << 20);
    /// Most changes in such a write set.
    pub const LARGE_CHANGES_MAX: usize = 1 << 21;
    /// Longest frame of a control stream: heartbeats and subscriptions of some ten thousand origins.
    pub const CONTROL_BYTES_MAX: usize = 4 << 20;
    /// Most bytes of write sets that a feed message collects; its last write set may exceed the limit.
    pub const FEED_GROUP_BYTES_MAX: usize = 512 << 10;
    /// Longest session token in a request.
    pub const TOKEN_BYTES_MAX: usize = 1 << 20;
    /// Longest key.
    pub const KEY_BYTES_MAX: usize = 64 << 10;
    /// Longest field path.
    pub const FIELD_BYTES_MAX: usize = polyarch_crdt::document::FIELD_BYTES_MAX;
    /// Most addresses of one member.
    pub const ADDRESSES_MAX: usize = 16;
    /// Most link states in one message: one for each member.
    pub const LINK_STATES_MAX: usize = 4_096;
    /// Most members whose progress is in one message.
    pub const PROGRESS_MAX: usize = 4_096;
    /// Most hubs or links in a topology.
    pub const TOPOLOGY_NAMES_MAX: usize = u16::MAX as usize;
    /// Most records that a node examines for one page of a bucket scan.
    pub const OUTLINES_MAX: usize = 4_096;
    /// Most closed epochs that one base adds to its parent's.
    pub const BASE_EPOCHS_MAX: usize = 4_096;
    /// Most keyspaces whose conflicts a node counts.
    pub const CONFLICT_RATES_MAX: usize = 256;
    /// Most hot keys that a node reports for each keyspace.
    pub const HOT_KEYS_MAX: usize = 8;
    /// Most changes in a client's write, and in a write set that is not [large](LARGE_CHANGES_MAX).
    pub const CHANGES_MAX: usize = u16::MAX as usize;
    /// Most records in one part of a snapshot.
    pub(crate) const PART_RECORDS_MAX: usize = 4_096;
    /// Number of buckets that a digest spreads keys over.
    pub const DIGEST_BUCKETS: usize = 4_096;
    /// Most buckets whose keys are compared at a time.
    pub const BUCKETS_COMPARED_MAX: usize = 16;
    /// Most conflict states in one query: each state once.
    pub(crate) const CONFLICT_STATES_MAX: usize = 5;
}
