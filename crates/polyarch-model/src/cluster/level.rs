//! Upgrade levels, and the level that each feature needs.
//!
//! A cluster's level is the newest release that all of its members are known to run. It only rises. A feature names the
//! level of the release that introduced it, so a later release keeps it enabled during its own rolling upgrade.

use bytes::Bytes;

use crate::model::write_set::{WriteSet, by_record};

/// A cluster's upgrade level. Its number is the oldest peer protocol that members may speak, or 0 before any upgrade
/// was finished.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Level(u32);

impl Level {
    /// Every member runs 0.3 or later.
    pub const V3: Self = Self(3);
    /// Every member runs 0.4 or later.
    pub const V4: Self = Self(4);
    /// Every member runs 0.5 or later.
    pub const V5: Self = Self(5);
    /// Every member runs 0.6 or later.
    pub const V6: Self = Self(6);
    /// Every member runs 0.7 or later.
    pub const V7: Self = Self(7);
    /// Every member runs 0.8 or later.
    pub const V8: Self = Self(8);
    /// Every member runs 0.9 or later.
    pub const V9: Self = Self(9);
    /// The level that `polyarch upgrade finish` sets.
    pub const NEWEST: Self = Self::V9;

    /// The level with this number in the system record `Level`.
    pub const fn from_number(number: u32) -> Self {
        Self(number)
    }

    /// The number in the system record `Level`.
    pub const fn number(self) -> u32 {
        self.0
    }

    /// The format version of data directories and backups. A release rejects the formats of later levels, because it
    /// would misread their records.
    pub const fn data_format(self) -> u32 {
        match self.0 {
            ..3 => 1,
            3 => 2,
            4 => 3,
            5 => 4,
            6 => 5,
            7 => 6,
            8 => 7,
            9.. => 8,
        }
    }
}

impl WriteSet {
    /// The bytes that are sent and stored in a cluster with this level.
    pub fn encode_at(&self, level: Level) -> Bytes {
        let may_share_keys = self.changes.len() > 1 && level >= Feature::ChangesByRecord.level();
        may_share_keys.then(|| by_record::encode(self)).flatten().unwrap_or_else(|| self.encode())
    }
}

/// A feature that every member must support before any member uses it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Feature {
    /// Keyspace ids that are derived from the name and kind.
    DerivedKeyspaceIds,
    /// `keyspace drop`.
    Drop,
    /// `keyspace truncate`.
    Truncate,
    /// `keyspace alter`.
    Alter,
    /// Pauses of writes, and reports of all members.
    Quiesce,
    /// The confirmation of a process.
    Confirmation,
    /// Write concerns.
    WriteConcern,
    /// Deadlines of keys.
    Expiry,
    /// Ranges and pins.
    Ownership,
    /// The increment and span of a keyspace's ids.
    IdSettings,
    /// Sequence and Snowflake ids.
    Ids,
    /// Idempotency keys and their receipts.
    Idempotency,
    /// Voters and certified keyspaces.
    Certification,
    /// Certificate revocation.
    Revocation,
    /// Changes of users.
    Users,
    /// The creation of `redis` keyspaces.
    RedisKeyspaces,
    /// Writes to `redis` keyspaces.
    RedisWrites,
    /// Redis commands that are forwarded as argument lists, and therefore those that 0.3 does not have.
    RedisInvocations,
    /// Deadlines that store when they were set, so that only an extension in time counts.
    DeadlineHistories,
    /// Contexts and conditions that cover the lifetime of a key.
    LifetimeConditions,
    /// Records of users that list withdrawals, so that concurrent grants all hold.
    AccountHistory,
    /// The record that detects any change of ranges that is concurrent with an assignment.
    RangeAssignments,
    /// Voters that remember how far the others were, so that a restart needs only a majority.
    RestartEvidence,
    /// Lists, sorted sets, streams and float increments, whose records an older member would not delete.
    RedisTypes,
    /// Size limits of Redis databases.
    SizeLimits,
    /// Certified Redis databases, which an older member would write by itself.
    CertifiedDatabases,
    /// Placements, for which an older member would serve the root.
    Placements,
    /// The Redis command `OBJECT` in a request that may be forwarded, which an older member could not decode.
    ObjectCommand,
    /// Idempotency keys below a floor that wrong clocks have raised. An older sweeper deletes a receipt however new it is.
    KeysBelowFloor,
    /// Redis collections that stay hidden while their key is absent. An older member would show them.
    HiddenCollections,
    /// Redis requests, replies and write sets that exceed the frames of an older member.
    LargeTransactions,
    /// Redis fields and members whose record keys are abbreviated. An older member would return the abbreviation.
    LongNames,
    /// Contexts that hash `20.0` as `20`. An older member would take such a field for changed.
    NumbersByValue,
    /// Merge rules in Lua, which an older member would not apply.
    StoredRules,
    /// The report of a flush in the reply of a script, which an older member could not decode.
    FlushReports,
    /// Forwarded scripts that have a hash instead of their text, which an older member could not decode.
    ScriptHashes,
    /// Declared forms of values, such as whole objects, which an older member would misread.
    Declarations,
    /// Required fields. An older member would return remnants.
    RequiredMembers,
    /// The error for a write inside an object that has changed, which an older member could not decode.
    OutdatedErrors,
    /// The merge rules `prefer:first` and `prefer:3,1`, which an older member would not apply.
    PreferRules,
    /// Rules in Lua that are charged only for the strings that they process. An older member would stop them earlier.
    RuleStringWork,
    /// No call of a merge rule for `20` and `20.0`. An older member would return the rule's result.
    AgreeingNumbers,
    /// The definitions of indexes, which an older member could not read.
    Indexes,
    /// The key events in the receipt of a certified batch, and the request for them. An older member could decode neither.
    CertifiedKeyEvents,
    /// Defaults that yield, and changes that add to a number in a string. An older member would return a conflict.
    Defaults,
    /// The receipts of saved reads, which an older member would neither check nor delete.
    SavedReads,
    /// The types of paths, which an older member would ignore.
    Types,
    /// Blocked holders of JWTs, which an older member would accept.
    Blocks,
    /// Timestamps of a server that start again, after which an older member would misapply Redis deadlines.
    ClockReset,
    /// The rules `max`, `min` and `union` by the type of their field. An older member would return another value.
    TypedRules,
    /// Imports of values that contradict a declaration. An older member would forward them for any role.
    RestoredValues,
    /// The records of single declarations and of models, which an older member would ignore.
    MergedSchemas,
    /// History, guards and groups, which an older member would ignore.
    Controls,
    /// Write sets that name each record once, which an older member could not decode.
    ChangesByRecord,
    /// The error of a node that has lost the time, which an older member could not decode.
    ClockErrors,
    /// Writes that leave expired values. An older member would list those as conflicts.
    KeptExpired,
    /// Strict keyspaces.
    StrictKeyspaces,
    /// Sequence ids from the integer ranges of their owner.
    RangeIds,
    /// Restricted sites, which an older member would trust.
    RestrictedSites,
    /// Guards with `allow`, `on`, `each` or an expression, which an older member could not read.
    ExtendedGuards,
    /// Tombstones in the keyspace of a model, by which an older member would not hide a remnant.
    Tombstones,
}

impl Feature {
    /// The level that enables the feature.
    pub const fn level(self) -> Level {
        self.row().0
    }

    /// The feature's name in errors.
    pub const fn name(self) -> &'static str {
        self.row().1
    }

    /// The level of a released feature never changes.
    const fn row(self) -> (Level, &'static str) {
        match self {
            Self::DerivedKeyspaceIds => (Level::V3, "a derived keyspace id"),
            Self::Drop => (Level::V3, "dropping a keyspace"),
            Self::Truncate => (Level::V3, "truncating a keyspace"),
            Self::Alter => (Level::V3, "altering a keyspace"),
            Self::Quiesce => (Level::V3, "quiesce"),
            Self::Confirmation => (Level::V3, "confirmation"),
            Self::WriteConcern => (Level::V3, "a write concern"),
            Self::Expiry => (Level::V3, "expiry"),
            Self::Ownership => (Level::V3, "key ownership"),
            Self::IdSettings => (Level::V3, "setting the id increment or span"),
            Self::Ids => (Level::V3, "issuing ids"),
            Self::Idempotency => (Level::V3, "an idempotency key"),
            Self::Certification => (Level::V3, "certification"),
            Self::Revocation => (Level::V3, "certificate revocation"),
            Self::Users => (Level::V3, "user management"),
            Self::RedisKeyspaces => (Level::V3, "a `redis` keyspace"),
            Self::RedisWrites => (Level::V3, "a Redis write"),
            Self::RedisInvocations => (Level::V4, "forwarding this Redis command to the owner of its keys"),
            Self::RedisTypes => (Level::V4, "this Redis data type"),
            Self::SizeLimits => (Level::V4, "a size limit"),
            Self::CertifiedDatabases => (Level::V4, "a certified Redis database"),
            Self::Placements => (Level::V4, "a placement"),
            Self::ObjectCommand => (Level::V5, "`OBJECT` in a cluster that forwards commands"),
            Self::KeysBelowFloor => (Level::V5, "an idempotency key after the clocks were set back"),
            Self::HiddenCollections => (Level::V5, "keeping a hidden collection"),
            Self::LargeTransactions => (Level::V5, "a large Redis transaction"),
            Self::LongNames => (Level::V5, "a Redis field or member that has more than 32,766 bytes with its key"),
            Self::NumbersByValue => (Level::V5, "comparing the numbers of a document by value"),
            Self::StoredRules => (Level::V5, "a stored merge rule"),
            Self::FlushReports => (Level::V5, "the report of a flush in a script"),
            Self::ScriptHashes => (Level::V5, "forwarding a script by its hash"),
            Self::Declarations => (Level::V6, "a declaration such as `@whole`"),
            Self::RequiredMembers => (Level::V6, "a required field"),
            Self::OutdatedErrors => (Level::V6, "the path in the error of an outdated write"),
            Self::PreferRules => (Level::V6, "a `prefer` merge rule"),
            Self::RuleStringWork => (Level::V6, "charging a merge rule only for the strings that it processes"),
            Self::Indexes => (Level::V6, "an index"),
            Self::CertifiedKeyEvents => (Level::V6, "the events of certified commands"),
            Self::AgreeingNumbers => (Level::V6, "merging equal numbers without their rule"),
            Self::Defaults => (Level::V7, "a default that yields"),
            Self::Blocks => (Level::V7, "blocking a login"),
            Self::Types => (Level::V7, "the type of a path"),
            Self::SavedReads => (Level::V7, "the identity of a read"),
            Self::ClockReset => (Level::V8, "resetting timestamps"),
            Self::TypedRules => (Level::V8, "merging by the type of a field"),
            Self::MergedSchemas => (Level::V8, "adding declarations with `ensure`"),
            Self::Controls => (Level::V8, "a history, a guard or a group"),
            Self::ChangesByRecord => (Level::V8, "layout 2 of write sets"),
            Self::RestoredValues => (Level::V8, "importing a value that does not fit its declaration"),
            Self::ClockErrors => (Level::V9, "the error of a clock that is behind"),
            Self::StrictKeyspaces => (Level::V9, "a strict keyspace"),
            Self::RestrictedSites => (Level::V9, "a restricted site"),
            Self::ExtendedGuards => (Level::V9, "a guard with `allow`, `on`, `each`, `or` or `has`"),
            Self::Tombstones => (Level::V9, "a tombstone"),
            Self::RangeIds => (Level::V9, "an id from a key range"),
            Self::KeptExpired => (Level::V9, "keeping expired values for a renewal"),
            Self::DeadlineHistories => (Level::V4, "the history of a deadline"),
            Self::LifetimeConditions => (Level::V4, "a condition on a lifetime"),
            Self::AccountHistory => (Level::V4, "merging concurrent grants"),
            Self::RangeAssignments => (Level::V4, "detecting concurrent assignments of ranges"),
            Self::RestartEvidence => (Level::V4, "the restart of a voter with a majority"),
        }
    }
}
