//! What the parts of a replica borrow, for their unit tests.

use bytes::Bytes;
use polyarch_crdt::{AppliedSet, Dot, FieldPath, Hlc, Origin, Record, Sibling};
use polyarch_model::api::admin::CoordinationCounters;
use polyarch_model::cluster::catalog::{
    self, Catalog, KeyspaceDefinition, KeyspaceKind, Member, MemberStatus, SystemRecord,
};
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};

use super::peers::Peers;
use super::{Now, ReplicaConfig};
use crate::replication::peer::ClusterId;

/// Member 1 of three active members, without links.
pub(super) struct Fixture {
    pub(super) config: ReplicaConfig,
    pub(super) catalog: Catalog,
    pub(super) peers: Peers,
    pub(super) applied: AppliedSet,
    pub(super) counters: CoordinationCounters,
}

impl Fixture {
    /// `records` are the rest of the system keyspace.
    pub(super) fn new(records: impl IntoIterator<Item = (Bytes, SystemRecord)>) -> Self {
        let members = (1..=3).map(|server_id| {
            let member = Member { server_id, name: String::new(), addresses: Vec::new(), status: MemberStatus::Active };
            (catalog::member_key(server_id), SystemRecord::Member(member))
        });
        let mut records: Vec<_> = members
            .chain(records)
            .map(|(key, value)| (RecordKey::new(KeyspaceId::SYSTEM, &key), record(value.encode())))
            .collect();
        records.sort_by(|(one, _), (other, _)| one.cmp(other));
        let catalog = Catalog::load(&records);
        assert!(catalog.unreadable().is_empty(), "{:?}", catalog.unreadable());
        let config = ReplicaConfig {
            server_id: 1,
            boot_id: 1,
            cluster_id: ClusterId(1),
            name: String::new(),
            addresses: Vec::new(),
            durability: Default::default(),
            limits: Default::default(),
            timings: Default::default(),
            conflicts_per_million_max: 0,
            merge_rules: Vec::new(),
            coordination: Default::default(),
        };
        let applied = AppliedSet::new();
        let peers = Peers::new(&config, &catalog.present(), &applied);
        Self { config, catalog, peers, applied, counters: CoordinationCounters::default() }
    }
}

/// The id of the keyspace with this name.
pub(super) fn keyspace_id(name: &str) -> KeyspaceId {
    KeyspaceId::derived(name, "lww", 0)
}

/// The system record of an `lww` keyspace.
pub(super) fn keyspace(name: &str) -> (Bytes, SystemRecord) {
    let definition = KeyspaceDefinition { name: name.to_owned(), kind: KeyspaceKind::Lww, created: Hlc::default() };
    (catalog::keyspace_key(keyspace_id(name)), SystemRecord::Keyspace(definition))
}

/// A record with one value.
pub(super) fn record(value: Bytes) -> Record {
    let mut record = Record::default();
    record.add_siblings(&FieldPath::opaque(), [Sibling { dot: dot(1), hlc: Hlc::default(), value }]);
    record
}

/// A write set of member 2.
pub(super) fn dot(seq: u64) -> Dot {
    Dot::new(Origin::new(2, 1), seq)
}

pub(super) fn at(ms: u64) -> Now {
    Now { wall_ms: ms, mono_ms: ms }
}
