//! The values of the system keyspace, and their keys.
//!
//! `ID` is the id of a keyspace as text, `SERVER` is a server id in 10 digits, and `GTID` is that of the write set that
//! holds the record. Hashes are in hexadecimal digits. The last column has the upgrade level from which a node writes
//! the record. An older release would store a record that it does not know, and ignore it.
//!
//! | record | key | level |
//! |---|---|---|
//! | `Member` | `member/SERVER` | any |
//! | `Keyspace` | `keyspace/ID` | any |
//! | `ClusterKey` | `cluster-key/` and the key's id in 10 digits | any |
//! | `Topology` | `topology` | any |
//! | `Base` | `base/GTID` | any, since 0.2.0 |
//! | `FieldRules` | `field-rules/ID` | any, since 0.2.0 |
//! | `MemberRules` | `member-rules/SERVER` | any, since 0.2.0 |
//! | `Level` | `level` | any, since 0.3.0 |
//! | `Redefined`, `CertifiedKeyspace` | `keyspace/ID` | 3 |
//! | `Dropped` | `dropped/ID` | 3 |
//! | `Expiring` | `expiring/ID` | 3 |
//! | `Quiesce` | `quiesce/GTID` | 3 |
//! | `Boundary` | `range/ID/`, then `b` or `i` if it has an order, and the start in hexadecimal digits | 3 |
//! | `RangeOrder` | `range-order/ID` | 3 |
//! | `Routing` | `routing/ID` | 3 |
//! | `Sequence` | `sequence/ID` | 3 |
//! | `Certifier` | `certifier` | 3 |
//! | `Leader` | `leader` | 3 |
//! | `Revocation` | `revoked/` and the SHA-256 of the key | 3 |
//! | `User` | `user/NAME`, `user/NAME/password`, or `user/NAME/token/` and the token's id | 3 |
//! | `Assignment` | `range-assignment/ID` | 4 |
//! | `SizeLimit` | `size-limit/ID` | 4 |
//! | `CertifiedDatabase` | `certified-database/` and the keyspace's name | 4 |
//! | `Holder` | `placement/NAME/SERVER` | 4 |
//! | `StoredRule` | `merge-rule/NAME` | 5 |
//! | `Restore` | `restore` | any |
//! | `Required` | `required/ID` | 6 |
//! | `Index` | `query-index/ID/` and the XXH3-128 of the encoded paths, in 32 digits | 6 |
//! | `SuspectClock` | `clock-suspect/SERVER` | any |
//! | `ClockReset` | `clock-reset/SERVER` | 8 |
//! | `FieldChange` | `field-setting/ID/` and the XXH3-128 of the encoded pattern and aspect | 8 |
//! | `Model` | `model/ID` | 8 |
//! | `Claim` | `claimed/` and the name in the invitation's certificate | any |
//! | `Renewal` | `renewed/` and the SHA-256 of the key | any |
//! | `Guard` | `write-guard/ID/NAME` | 8 |
//! | `History` | `write-history/ID` | 8 |
//! | `HistoryOf` | `write-history-of/` and the id of the history keyspace | 8 |
//! | `Group` | `user/NAME/group/GROUP` | 8 |
//! | `Strict` | `strict/ID` | 9 |
//! | `Site` | `site/SERVER` | any |
//! | `RevokedMachine` | `revoked-machine/` and the SHA-256 of the key | any |
//! | `SiteCopy` | `site-copy/SERVER` | any |
//! | `Restriction` | `restricted/SERVER` | 9 |
//! | `Absent` | `absent/SERVER` | any |
//! | `Marked` | `marked/ID` | 10 |
//! | a blocked login, with an empty value | `blocked/LOGIN` | 7 |
//!
//! Release 0.1.0 replicates bases and reviews without interpreting them.

use bytes::Bytes;
use polyarch_crdt::{ClusterKey, Dot, Hlc, Origin};
use serde::{Deserialize, Serialize};

use super::{
    FieldChange, FieldRules, KeyspaceDefinition, Member, MemberRules, MemberStatus, ModelFields, RuleDefinition,
};
use crate::cluster::certification::Leader;
use crate::cluster::clocks::SuspectClock;
use crate::cluster::enrolment::{Renewal, Restriction, RevokedMachine, SiteCopy, SiteRecord};
use crate::cluster::level::Level;
use crate::cluster::ownership::Boundary;
use crate::cluster::revocation::Revocation;
use crate::cluster::schema::Quiesce;
use crate::cluster::topology::Topology;
use crate::cluster::users::UserRecord;
use crate::codec::{self, CodecError, Kind};
use crate::model::chain::ChainHead;
use crate::model::keyspace::KeyspaceId;
use crate::model::range::{KeyOrder, RoutingPolicy};
use crate::model::sequence::Sequence;

/// A value of the system keyspace. Variants are appended only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SystemRecord {
    /// A member of the cluster. If the record has siblings, the status comes from the newest sibling that another node
    /// wrote. The name and the addresses come from the newest sibling that the member wrote.
    Member(Member),
    /// A keyspace.
    Keyspace(KeyspaceDefinition),
    /// A key that seals contexts.
    ClusterKey(ClusterKey),
    /// The planned links between members.
    Topology(Topology),
    /// Closed epochs, named by the write set that holds this record. Never changed and never deleted.
    Base(BaseDefinition),
    /// The merge rules of a document keyspace. From level 6, a rule that begins with `@` is a declaration.
    FieldRules(FieldRules),
    /// The custom merge rules of a member's binary.
    MemberRules(MemberRules),
    /// The cluster's feature level. It is the peer protocol of the release whose upgrade was finished, from 3 on. Of
    /// concurrent values, the greatest applies.
    Level(u32),
    /// A keyspace with a derived id, after a rename or an alter. It outranks a concurrent [`SystemRecord::Keyspace`].
    Redefined(KeyspaceDefinition),
    /// The drop of a keyspace, with the name that it had. It is never deleted, and voids the keyspace's other records.
    Dropped(String),
    /// A keyspace has keys with deadlines, markers, marks or positions, so the sweeper scans it.
    Expiring,
    /// A pause of client writes.
    Quiesce(Quiesce),
    /// The start and the owner of a key range. It is ignored if its order is not the keyspace's.
    Boundary(Boundary),
    /// The order of a keyspace's ranges.
    RangeOrder(KeyOrder),
    /// A keyspace's routing policy.
    Routing(RoutingPolicy),
    /// A keyspace's sequence settings, unless they are the default.
    Sequence(Sequence),
    /// The start of a Raft group, which is named by the write set that holds this record.
    Certifier,
    /// The leader of the Raft group.
    Leader(Leader),
    /// A certified keyspace.
    CertifiedKeyspace(KeyspaceDefinition),
    /// A revoked key. A handshake with this key fails with TLS alert 44.
    Revocation(Revocation),
    /// A user's permissions, password or token.
    User(UserRecord),
    /// A hash of all assignments of a keyspace's owners. Different siblings show that changes were concurrent.
    Assignment([u8; 16]),
    /// The size limit of a Redis database, in bytes.
    SizeLimit(u64),
    /// Only a certified Redis database may have the name in the record's key.
    CertifiedDatabase,
    /// The server in the record's key holds the placement in that key, and has this status in it. Only the root has
    /// these records.
    Holder(MemberStatus),
    /// The merge rule with the name in the record's key.
    StoredRule(RuleDefinition),
    /// The node that wrote this record was restored from a backup. Older releases ignore it, so it needs no level. Each
    /// sibling is the mark of one restore.
    Restore,
    /// The required fields of a document keyspace. Siblings are united.
    Required(#[serde(deserialize_with = "codec::changes")] Vec<String>),
    /// The paths of an index of a document keyspace. The entries of the index are never sent.
    Index(#[serde(deserialize_with = "codec::changes")] Vec<String>),
    /// The clock of the server in the record's key may be behind. Older releases ignore it, so it needs no level.
    SuspectClock(SuspectClock),
    /// The server in the record's key has reset its timestamps, of which this was the greatest.
    ClockReset(Hlc),
    /// The type, the form or the merge rule of one pattern.
    FieldChange(FieldChange),
    /// The required fields that programs have declared for a document keyspace.
    Model(ModelFields),
    /// A machine has claimed the invitation in the record's key. Older releases ignore it, so it needs no level. The
    /// bytes are random.
    Claim([u8; 16]),
    /// A new certificate. Older releases ignore it, so it needs no level.
    Renewal(Renewal),
    /// The guard with the name in the record's key.
    Guard(polyarch_crdt::controls::Guard),
    /// The history of a document keyspace.
    History(super::HistorySetting),
    /// The keyspace in the record's key has the entries of the keyspace with this name.
    HistoryOf(String),
    /// The user in the record's key is in the group in that key, if the user has this generation.
    Group(u32),
    /// The keyspace in the record's key is strict.
    Strict,
    /// An invited site. Older releases ignore it, so it needs no level.
    Site(SiteRecord),
    /// A machine that has dialled with a revoked key. It is abandoned if any sibling is. Older releases ignore it.
    RevokedMachine(RevokedMachine),
    /// A site that has run on two machines. Older releases ignore it.
    SiteCopy(SiteCopy),
    /// A restricted site. A sibling that is in force wins.
    Restriction(Restriction),
    /// The member in the record's key has had no link for the grace period of expiry. A node that reaches it deletes the
    /// record. Older releases ignore it.
    Absent,
    /// A delete has left a marker in the keyspace of the record's key.
    Marked,
}

/// A published base, as the difference from its parent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BaseDefinition {
    /// The base that it extends, if any.
    pub parent: Option<Dot>,
    /// Closed epochs, each with its head.
    #[serde(deserialize_with = "codec::closed_epochs")]
    pub closed: Vec<(Origin, ChainHead)>,
}

impl SystemRecord {
    /// The value's bytes.
    pub fn encode(&self) -> Bytes {
        codec::encode(Kind::System, self).into()
    }

    /// Reads a value of the system keyspace.
    ///
    /// # Errors
    /// If the bytes are not a record that this version supports.
    pub fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        codec::decode(Kind::System, bytes)
    }
}

/// The key of a member's record.
pub fn member_key(server_id: u32) -> Bytes {
    format!("member/{server_id:010}").into()
}

/// The key of a keyspace's record.
pub fn keyspace_key(id: KeyspaceId) -> Bytes {
    format!("keyspace/{id}").into()
}

/// The key of a cluster key's record.
pub fn cluster_key_key(key_id: u32) -> Bytes {
    format!("cluster-key/{key_id:010}").into()
}

/// The key of a keyspace's merge rules.
pub fn field_rules_key(id: KeyspaceId) -> Bytes {
    format!("field-rules/{id}").into()
}

/// The key of a keyspace's required fields.
pub fn required_key(id: KeyspaceId) -> Bytes {
    format!("required/{id}").into()
}

/// The key of the required fields that programs have declared.
pub fn model_key(id: KeyspaceId) -> Bytes {
    format!("model/{id}").into()
}

/// The key of an index's definition.
pub fn index_key(id: KeyspaceId, paths: &[String]) -> Bytes {
    format!("query-index/{id}/{:032x}", xxhash_rust::xxh3::xxh3_128(&codec::encode_unframed(&paths))).into()
}

/// The key of a stored merge rule.
pub fn stored_rule_key(name: &str) -> Bytes {
    format!("merge-rule/{name}").into()
}

/// The key of a Redis database's size limit.
pub fn size_limit_key(id: KeyspaceId) -> Bytes {
    format!("size-limit/{id}").into()
}

/// The key of the record that makes a keyspace strict.
pub fn strict_key(id: KeyspaceId) -> Bytes {
    format!("strict/{id}").into()
}

/// The key of the rules that a member has.
pub fn member_rules_key(server_id: u32) -> Bytes {
    format!("member-rules/{server_id:010}").into()
}

/// The key of the topology's record.
pub fn topology_key() -> Bytes {
    Bytes::from_static(b"topology")
}

/// The key of a base's record.
pub fn base_key(name: Dot) -> Bytes {
    format!("base/{name}").into()
}

/// The level in a value of the record `level`. Any other value has the lowest level.
pub fn stored_level(value: &[u8]) -> Level {
    match SystemRecord::decode(value) {
        Ok(SystemRecord::Level(number)) => Level::from_number(number),
        _ => Level::default(),
    }
}
