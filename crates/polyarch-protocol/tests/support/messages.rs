//! Arbitrary messages, and mutations of their bytes.
#![allow(dead_code, reason = "each test binary compiles all of this and uses its own part")]

use bytes::Bytes;
use polyarch_crdt::document::FieldEdit;
use polyarch_crdt::{AppliedSet, ClusterKey, Dot, FieldChange, FieldPath, Hlc, Origin, Record, SealedContext, Sibling};
use polyarch_model::api;
use polyarch_model::api::conflict::ConflictOrder;
use polyarch_model::api::documents::RecordRead;
use polyarch_model::api::edit::{Action, Edit};
use polyarch_model::api::{
    Admin, AlarmView, BucketPage, BucketScan, ClientRequest, ClientResponse, EventView, KeyspaceView, Read,
    RecordOutline, RecordView, Refusal, Request, Response, ScanRequest, SiblingOutline, SiblingView, Supersede,
    Written,
};
use polyarch_model::cluster::bases::BasedSet;
use polyarch_model::cluster::catalog::{
    BaseDefinition, KeyspaceDefinition, KeyspaceKind, Member, MemberChange, MemberStatus, SystemRecord,
};
use polyarch_model::cluster::topology::Topology;
use polyarch_model::model::chain::{ChainHash, ChainHead, ChainHeads};
use polyarch_model::model::digest::Digest;
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};
use polyarch_model::model::write_set::{Change, Dependencies, Effect, WriteSet};
use polyarch_model::replication::digest_diff::{BucketKeys, KeyHash, PeerDigest};
use polyarch_model::replication::snapshot::{
    FrontierOutline, KeysHeld, Resume, SnapshotBegin, SnapshotId, SnapshotPart, SnapshotRecord, SnapshotRequest,
};
use polyarch_model::storage::LogPosition;
use polyarch_protocol::call::{Call, CallBody, Report};
use polyarch_protocol::peer::{
    BasedHeartbeat, ClusterId, FeedGroup, Heartbeat, HeartbeatDelta, Hello, PeerMessage, Refuse, RefuseReason,
    Subscribe, Twin,
};
use polyarch_protocol::{LinkState, MemberProgress};
use proptest::collection::{btree_map, vec};
use proptest::option;
use proptest::prelude::*;

use crate::coordination_samples;
use crate::samples::{
    condition, conflict_page, conflict_query, conflict_rates, conflict_value_query, explanation, field_rules,
    field_rules_view, refusals, status,
};

pub(crate) fn cases(default: u32) -> ProptestConfig {
    let asked = std::env::var("PROPTEST_CASES").ok().and_then(|cases| cases.parse().ok());
    ProptestConfig {
        cases: asked.unwrap_or(default),
        // Proptest prints the shrunken case; what it found becomes a test of its own.
        failure_persistence: None,
        ..ProptestConfig::default()
    }
}

pub(crate) fn bytes() -> BoxedStrategy<Bytes> {
    vec(any::<u8>(), 0..12).prop_map(Bytes::from).boxed()
}

pub(crate) fn origin() -> BoxedStrategy<Origin> {
    prop_oneof![
        4 => (1..5_u32, 1..4_u32).prop_map(|(server_id, epoch)| Origin::new(server_id, epoch)),
        1 => any::<(u32, u32)>().prop_map(|(server_id, epoch)| Origin::new(server_id, epoch)),
    ]
    .boxed()
}

pub(crate) fn seq() -> BoxedStrategy<u64> {
    prop_oneof![8 => 1..8_u64, 1 => 1..=u64::MAX, 1 => Just(u64::MAX)].boxed()
}

pub(crate) fn dot() -> BoxedStrategy<Dot> {
    (origin(), seq()).prop_map(|(origin, seq)| Dot::new(origin, seq)).boxed()
}

pub(crate) fn applied() -> BoxedStrategy<AppliedSet> {
    vec(dot(), 0..6).prop_map(|dots| dots.into_iter().collect()).boxed()
}

fn hlc() -> BoxedStrategy<Hlc> {
    (0..1_u64 << 48, any::<u16>()).prop_map(|(millis, counter)| Hlc::new(millis, counter)).boxed()
}

fn head() -> BoxedStrategy<ChainHead> {
    (any::<u64>(), any::<[u8; 32]>()).prop_map(|(seq, hash)| ChainHead { seq, hash: ChainHash(hash) }).boxed()
}

fn keyspace() -> BoxedStrategy<KeyspaceId> {
    let id = (dot(), any::<u16>()).prop_map(|(dot, index)| KeyspaceId { dot, index });
    prop_oneof![3 => id, 1 => Just(KeyspaceId::SYSTEM)].boxed()
}

/// One of the named samples.
fn sample<T: Clone + std::fmt::Debug + 'static>(samples: Vec<(&str, T)>) -> BoxedStrategy<T> {
    prop::sample::select(samples.into_iter().map(|(_, sample)| sample).collect::<Vec<_>>()).boxed()
}

fn call() -> BoxedStrategy<PeerMessage> {
    let report = prop_oneof![
        Just(Report::Nothing),
        Just(Report::Node),
        Just(Report::NodeOfLevel4),
        Just(Report::NodeOfLevel5),
        Just(Report::NodeOfLevel6),
        Just(Report::NodeOfLevel7),
        Just(Report::NodeOfLevel8),
        Just(Report::NodeOfLevel9),
        keyspace().prop_map(Report::Keyspace)
    ];
    let reach = (0..5_u32, 0..5_u32, any::<(u128, u64)>(), 0..3_u16, applied(), report);
    let reach = reach.prop_map(|(from, to, (caller, id), hops_left, set, report)| {
        PeerMessage::Call(Box::new(Call { from, to, caller, id, hops_left, body: CallBody::Reach { set, report } }))
    });
    prop_oneof![reach, sample(coordination_samples::calls())].boxed()
}

pub(crate) fn peer_message() -> BoxedStrategy<PeerMessage> {
    let hello = (option::of(any::<u128>()), any::<u32>(), any::<u128>());
    let hello = hello.prop_map(|(cluster, server_id, boot_id)| Hello {
        cluster_id: cluster.map(ClusterId),
        server_id,
        boot_id,
    });
    let heartbeat = (applied(), option::of(any::<u128>()), any::<u64>(), vec(origin(), 0..4));
    let heartbeat =
        heartbeat.prop_map(|(applied, digest, clock_ms, paused)| Heartbeat { applied, digest, clock_ms, paused });
    let subscribe = (0..4_u64, vec((origin(), head()), 0..5))
        .prop_map(|(subscription, origins)| Subscribe { subscription, origins });
    let reason = prop_oneof![
        dot().prop_map(RefuseReason::Fork),
        Just(RefuseReason::LogRemoved),
        Just(RefuseReason::LogUnreadable)
    ];
    let refuse =
        (0..4_u64, origin(), reason).prop_map(|(subscription, origin, reason)| Refuse { subscription, origin, reason });
    prop_oneof![
        hello.prop_map(PeerMessage::Hello),
        heartbeat.prop_map(PeerMessage::Heartbeat),
        subscribe.prop_map(PeerMessage::Subscribe),
        refuse.prop_map(PeerMessage::Refuse),
        vec(link_state(), 0..4).prop_map(PeerMessage::LinkStates),
        vec(".{0,9}", 0..3).prop_map(|addresses| PeerMessage::Twin(Twin { addresses })),
        applied().prop_map(PeerMessage::Removed),
        vec(member_progress(), 0..4).prop_map(PeerMessage::Progress),
        digest().prop_map(|digest| PeerMessage::Digest(Box::new(digest))),
        bucket_keys().prop_map(|keys| PeerMessage::BucketKeys(Box::new(keys))),
        dot().prop_map(PeerMessage::Base),
        based_heartbeat().prop_map(PeerMessage::BasedHeartbeat),
        applied().prop_map(PeerMessage::Returned),
        (applied(), option::of(any::<u128>()), any::<u64>()).prop_map(|(advanced, digest, clock_ms)| {
            PeerMessage::HeartbeatDelta(HeartbeatDelta { advanced, digest, clock_ms })
        }),
        call(),
        vec(dot().prop_map(|dot| dot.origin), 0..4).prop_map(PeerMessage::SubscribeMore),
        vec(member_progress(), 0..4)
            .prop_map(|entries| PeerMessage::PackedProgress(polyarch_protocol::PackedProgress::new(&entries))),
    ]
    .boxed()
}

fn member_progress() -> BoxedStrategy<MemberProgress> {
    let version = prop_oneof![0..5_u64, any::<u64>()];
    let entry = (0..5_u32, any::<u128>(), version, based_set());
    entry
        .prop_map(|(server_id, boot_id, version, applied)| MemberProgress { server_id, boot_id, version, applied })
        .boxed()
}

fn record_key() -> BoxedStrategy<RecordKey> {
    (keyspace(), bytes()).prop_map(|(keyspace, key)| RecordKey::new(keyspace, &key)).boxed()
}

fn digest() -> BoxedStrategy<PeerDigest> {
    (applied(), vec((record_key(), bytes()), 0..4))
        .prop_map(|(applied, siblings)| {
            let mut digest = Digest::default();
            for (key, value) in siblings {
                let sibling = Sibling { dot: Dot::new(Origin::new(1, 1), 1), hlc: Hlc::default(), value };
                digest.add(&key, &FieldPath::opaque(), &sibling);
            }
            PeerDigest { applied, digest }
        })
        .boxed()
}

fn bucket_keys() -> BoxedStrategy<BucketKeys> {
    let key = (record_key(), any::<u128>()).prop_map(|(key, hash)| KeyHash { key, hash });
    (applied(), vec(any::<u16>(), 0..=16), vec(key, 0..4), any::<bool>())
        .prop_map(|(applied, buckets, keys, cut_short)| BucketKeys { applied, buckets, keys, cut_short })
        .boxed()
}

fn outline() -> BoxedStrategy<RecordOutline> {
    let sibling = (dot(), hlc(), any::<[u8; 16]>()).prop_map(|(dot, hlc, value)| SiblingOutline {
        field: FieldPath::opaque(),
        dot,
        hlc,
        value,
    });
    (record_key(), vec(sibling, 0..3)).prop_map(|(key, siblings)| RecordOutline { key, siblings }).boxed()
}

fn based_set() -> BoxedStrategy<BasedSet> {
    (option::of(dot()), applied()).prop_map(|(base, rest)| BasedSet { base, rest }).boxed()
}

fn based_heartbeat() -> BoxedStrategy<BasedHeartbeat> {
    (based_set(), option::of(any::<u128>()), any::<u64>(), vec(origin(), 0..4))
        .prop_map(|(applied, digest, clock_ms, paused)| BasedHeartbeat { applied, digest, clock_ms, paused })
        .boxed()
}

fn link_state() -> BoxedStrategy<LinkState> {
    let version = prop_oneof![0..5_u64, any::<u64>()];
    (0..5_u32, any::<u128>(), version, option::of(any::<u128>()), vec(any::<u32>(), 0..4))
        .prop_map(|(server_id, boot_id, version, outdates, linked)| LinkState {
            server_id,
            boot_id,
            version,
            outdates,
            linked,
        })
        .boxed()
}

pub(crate) fn write_set() -> BoxedStrategy<WriteSet> {
    let effect = prop_oneof![Just(Effect::Delete), bytes().prop_map(Effect::Put)];
    let place = (keyspace(), bytes(), prop_oneof![Just(""), Just("/a"), Just("/a/b")]);
    let changes = btree_map(place, (vec(dot(), 0..4), effect), 1..4);
    (dot(), hlc(), applied(), option::of(dot()), changes)
        .prop_map(|(dot, hlc, applied, predecessor, changes)| {
            let origin = Origin::new(dot.origin.server_id.max(1), dot.origin.epoch);
            let dot = Dot::new(origin, dot.seq);
            let applied: AppliedSet = applied.iter().filter(|d| d.origin != origin).collect();
            let dependencies = match dot.seq {
                1 => Dependencies::Whole { predecessor, applied },
                _ => Dependencies::Changed(applied),
            };
            let changes = changes.into_iter().map(|((keyspace, key, field), (mut supersedes, effect))| {
                supersedes.retain(|old| *old != dot);
                Change { keyspace, key, field: FieldPath::from(field), supersedes, effect }
            });
            WriteSet { dot, hlc, dependencies, changes: changes.collect() }
        })
        .boxed()
}

pub(crate) fn feed_group() -> BoxedStrategy<FeedGroup> {
    let write_sets = vec(vec(any::<u8>(), 1..20).prop_map(Bytes::from), 0..5);
    (any::<u64>(), write_sets).prop_map(|(subscription, write_sets)| FeedGroup { subscription, write_sets }).boxed()
}

fn heads() -> BoxedStrategy<ChainHeads> {
    btree_map(origin(), head(), 0..4).prop_map(ChainHeads::from).boxed()
}

/// Any reachable state of a record, including states from write sets that no node would create.
fn record() -> BoxedStrategy<Record> {
    let path = prop_oneof![Just(""), Just("/a"), Just("/a/b")];
    vec((dot(), hlc(), path, vec(dot(), 0..3), option::of(bytes())), 0..4)
        .prop_map(|changes| {
            let mut record = Record::default();
            for (dot, hlc, path, mut supersedes, put) in changes {
                supersedes.retain(|old| *old != dot);
                let path = FieldPath::from(path);
                let change = FieldChange { path: &path, supersedes: &supersedes, put: put.as_ref() };
                let _ = record.apply(dot, hlc, &change, &AppliedSet::new());
            }
            // A value that one change adds and a later change absorbs was superseded.
            let mut sound = Record::default();
            sound.unite(record);
            sound
        })
        .boxed()
}

pub(crate) fn snapshot_request() -> BoxedStrategy<SnapshotRequest> {
    let keys = prop_oneof![option::of(bytes()).prop_map(KeysHeld::Through), Just(KeysHeld::All)];
    option::of((any::<u128>(), keys))
        .prop_map(|resume| SnapshotRequest { resume: resume.map(|(id, keys)| Resume { id: SnapshotId(id), keys }) })
        .boxed()
}

pub(crate) fn snapshot_part() -> BoxedStrategy<SnapshotPart> {
    let start = (heads(), hlc(), btree_map(any::<u32>(), origin(), 0..3), btree_map(any::<u32>(), hlc(), 0..3))
        .prop_map(|(heads, hlc, epochs, stamps)| FrontierOutline { heads, hlc, epochs, stamps });
    let begin = (any::<u128>(), any::<u128>(), any::<u32>(), start).prop_map(|(id, cluster, donor, start)| {
        SnapshotPart::Begin(SnapshotBegin { id: SnapshotId(id), cluster_id: ClusterId(cluster), donor, start })
    });
    let records = (vec((keyspace(), bytes(), record()), 1..5), any::<bool>()).prop_map(|(records, cut)| {
        let records =
            records.into_iter().map(|(id, key, record)| SnapshotRecord { key: RecordKey::new(id, &key), record });
        let mut records: Vec<SnapshotRecord> = records.collect();
        records.sort_by(|one, two| one.key.cmp(&two.key));
        SnapshotPart::Records { records, cut }
    });
    prop_oneof![
        1 => begin,
        1 => any::<u128>().prop_map(|id| SnapshotPart::Resumed(SnapshotId(id))),
        4 => records,
        1 => vec(bytes(), 1..5).prop_map(SnapshotPart::Log),
        1 => heads().prop_map(SnapshotPart::End),
        1 => ".{0,9}".prop_map(SnapshotPart::GivenUp),
        1 => (any::<u64>(), any::<u64>()).prop_map(|(segment, offset)| SnapshotPart::LogEnd(LogPosition { segment, offset })),
    ].boxed()
}

pub(crate) fn request() -> BoxedStrategy<ClientRequest> {
    let supersede = prop_oneof![
        Just(Supersede::Held),
        Just(Supersede::Nothing),
        vec(any::<u8>(), 0..30).prop_map(|bytes| Supersede::Shown(SealedContext::from_bytes(bytes))),
    ];
    let change = (edit(), supersede).prop_map(|(edit, supersede)| Edit { supersede, ..edit });
    let scan = (".{0,5}", bytes(), option::of(bytes()), any::<(u32, bool, bool)>()).prop_map(
        |(keyspace, prefix, after, (limit, is_reverse, is_stale))| ScanRequest {
            keyspace,
            prefix,
            after,
            limit,
            is_reverse,
            is_stale,
        },
    );
    let request = prop_oneof![
        (".{0,5}", bytes()).prop_map(|(keyspace, key)| Request::from(Read::Get { keyspace, key, is_stale: false })),
        vec(change, 0..4).prop_map(Request::from),
        scan.prop_map(|scan| Request::from(Read::Scan(scan))),
        ".{0,5}".prop_map(|name| Request::from(Admin::CreateKeyspace { name, kind: KeyspaceKind::Mv })),
        Just(Request::from(Read::Keyspaces)),
        Just(Request::from(api::Report::Status)),
        any::<u32>().prop_map(|server_id| Request::from(Admin::CutLink { server_id })),
        any::<u32>().prop_map(|server_id| Request::from(Admin::HealLink { server_id })),
        topology().prop_map(|topology| Request::from(Admin::SetTopology(topology))),
        (any::<u32>(), member_change())
            .prop_map(|(server_id, change)| Request::from(Admin::ChangeMember { server_id, change })),
        any::<u32>().prop_map(|limit| Request::from(api::Report::Events { limit })),
        Just(Request::from(api::Report::Condition)),
        option::of(origin()).prop_map(|origin| Request::from(Admin::RetryOrigin(origin))),
        Just(Request::from(api::Report::Digest)),
        (vec(any::<u16>(), 0..5), bytes(), any::<u32>())
            .prop_map(|(buckets, from, limit)| Request::from(Read::Buckets(BucketScan { buckets, from, limit }))),
        dot().prop_map(|dot| Request::from(api::Report::ChainHash(dot))),
        (".{0,5}", bytes()).prop_map(|(keyspace, key)| Request::from(Read::Explain { keyspace, key })),
        ".{0,5}".prop_map(|keyspace| Request::from(Admin::SetFieldRules { keyspace, rules: field_rules() })),
        Just(Request::from(api::Report::Alarms)),
        Just(Request::from(api::Report::ConflictRates)),
        option::of(bytes()).prop_map(|after| Request::from(api::Report::Conflicts(Box::new(conflict_query(
            ConflictOrder::Ledger,
            after
        ))))),
        dot().prop_map(|dot| Request::from(api::Report::ConflictValue(Box::new(conflict_value_query(dot))))),
    ];
    // Typed commands are only read.
    let mut samples = coordination_samples::requests();
    samples.retain(|(name, _)| !name.starts_with("commands"));
    let request = prop_oneof![2 => request, 1 => sample(samples).prop_map(|new| new.request)];
    (any::<u64>(), any::<u32>(), option::of(bytes()), request)
        .prop_map(|(id, wait_ms, token, request)| ClientRequest { id, wait_ms, token, home: None, request })
        .boxed()
}

fn edit() -> BoxedStrategy<Edit> {
    let field = (".{0,5}", option::of(bytes())).prop_map(|(path, put)| FieldEdit { path: path.as_str().into(), put });
    let action = prop_oneof![
        bytes().prop_map(Action::Put),
        Just(Action::Delete),
        bytes().prop_map(Action::Patch),
        vec(field, 0..3).prop_map(Action::SetFields),
        vec(bytes(), 0..3).prop_map(Action::Add),
        vec(bytes(), 0..3).prop_map(Action::Remove),
        any::<i64>().prop_map(Action::Increment),
    ];
    let supersede = Supersede::Held;
    (".{0,5}", bytes(), action)
        .prop_map(move |(keyspace, key, action)| Edit { keyspace, key, action, supersede: supersede.clone() })
        .boxed()
}

pub(crate) fn response() -> BoxedStrategy<ClientResponse> {
    let sibling = (dot(), hlc(), bytes()).prop_map(|(dot, hlc, value)| SiblingView { dot, hlc, value });
    let context = option::of(vec(any::<u8>(), 0..30).prop_map(SealedContext::from_bytes));
    let record = (vec(sibling, 0..3), context)
        .prop_map(|(siblings, context)| RecordRead::from(RecordView { siblings, context }))
        .boxed();
    let ok = prop_oneof![
        (record.clone(), bytes()).prop_map(|(record, token)| Response::Record(record, token)),
        (option::of(dot()), option::of(hlc()), bytes()).prop_map(|(dot, hlc, token)| Response::Written(Written {
            dot,
            hlc,
            token
        })),
        (vec((bytes(), record), 0..3), option::of(bytes()), bytes())
            .prop_map(|(records, next, token)| Response::Page((records, next), token)),
        (vec((keyspace(), ".{0,5}", any::<bool>()), 0..3)).prop_map(|views| {
            let view = |(id, name, by_name)| KeyspaceView { id, name, kind: KeyspaceKind::Lww, by_name };
            Response::Keyspaces(views.into_iter().map(view).collect())
        }),
        vec(dot(), 0..3).prop_map(|applied| Response::Status(Box::new(status(applied)))),
        Just(Response::Done),
        vec((any::<u64>(), any::<bool>(), ".{0,9}"), 0..3).prop_map(|events| {
            let view = |(time_ms, alarm, text)| EventView { time_ms, alarm, text };
            Response::Events(events.into_iter().map(view).collect())
        }),
        Just(Response::Condition(Box::new(condition()))),
        vec(origin(), 0..3).prop_map(Response::Retried),
        digest().prop_map(|digest| Response::Digest(Box::new(digest))),
        (vec(outline(), 0..3), any::<u32>(), option::of(bytes()), bytes()).prop_map(
            |(records, examined, next, token)| Response::Buckets(BucketPage { records, examined, next, token })
        ),
        option::of(any::<[u8; 32]>()).prop_map(|hash| Response::ChainHash(hash.map(ChainHash))),
        Just(Response::Explained(Box::new(explanation()))),
        Just(Response::FieldRules(Box::new(field_rules_view()))),
        vec((".{0,9}", option::of(any::<u64>()), ".{0,9}", any::<bool>()), 0..3).prop_map(|alarms| {
            let view = |(name, since_ms, text, holds)| AlarmView { name, since_ms, text, holds };
            Response::Alarms(alarms.into_iter().map(view).collect())
        }),
        Just(Response::ConflictRates(conflict_rates())),
        Just(Response::Conflicts(Box::new(conflict_page()))),
        (option::of((hlc(), bytes())), bytes()).prop_map(|(known, token)| Response::ConflictValue { known, token }),
    ];
    let refusals: Vec<Refusal> = refusals().into_iter().map(|(_, refusal)| refusal).collect();
    // Only the previous layout has typed replies.
    let mut samples = coordination_samples::responses();
    samples.retain(|(name, _)| *name != "replies");
    let newer = sample(samples).prop_map(|new| new.result);
    let result = prop_oneof![ok.prop_map(Ok), prop::sample::select(refusals).prop_map(Err), newer];
    (any::<u64>(), result).prop_map(|(id, result)| ClientResponse { id, result }).boxed()
}

pub(crate) fn system_record() -> BoxedStrategy<SystemRecord> {
    prop_oneof![
        member(any::<u32>()).prop_map(SystemRecord::Member),
        topology().prop_map(SystemRecord::Topology),
        sample(coordination_samples::system_records()),
        (".{0,9}", hlc()).prop_map(|(name, created)| SystemRecord::Keyspace(KeyspaceDefinition {
            name,
            kind: KeyspaceKind::Lww,
            created
        })),
        (any::<u32>(), any::<[u8; 32]>()).prop_map(|(id, secret)| SystemRecord::ClusterKey(ClusterKey { id, secret })),
        (option::of(dot()), vec((origin(), head()), 0..4))
            .prop_map(|(parent, closed)| SystemRecord::Base(BaseDefinition { parent, closed })),
    ]
    .boxed()
}

pub(crate) fn member(server_id: impl Strategy<Value = u32> + 'static) -> BoxedStrategy<Member> {
    use MemberStatus::{Active, Down, Draining, Joining, Removed};
    let status = prop::sample::select(&[Active, Joining, Draining, Down, Removed][..]);
    (server_id, ".{0,5}", vec(".{0,9}", 0..3), status)
        .prop_map(|(server_id, name, addresses, status)| Member { server_id, name, addresses, status })
        .boxed()
}

pub(crate) fn member_change() -> BoxedStrategy<MemberChange> {
    prop_oneof![
        Just(MemberChange::Drain),
        any::<bool>().prop_map(|force| MemberChange::Remove { force }),
        Just(MemberChange::Rejoin),
    ]
    .boxed()
}

pub(crate) fn topology() -> BoxedStrategy<Topology> {
    let id = || prop_oneof![4 => 0..5_u32, 1 => any::<u32>()];
    prop_oneof![
        Just(Topology::Mesh),
        Just(Topology::Ring),
        vec(id(), 0..4).prop_map(|hubs| Topology::Star { hubs }),
        vec((id(), id()), 0..6).prop_map(|edges| Topology::Custom { edges }),
    ]
    .boxed()
}

/// Mutations of valid bytes: truncated, overwritten, or with numbers inserted.
pub(crate) fn mutated(bytes: impl Strategy<Value = Vec<u8>> + 'static) -> BoxedStrategy<Vec<u8>> {
    let numbers = prop_oneof![
        Just(0),
        Just(1),
        Just(127),
        Just(1 << 14),
        Just(u64::from(u32::MAX)),
        Just(1 << 60),
        Just(u64::MAX)
    ];
    let strike = (any::<prop::sample::Index>(), any::<u8>(), 0..5_u8, numbers);
    (bytes, vec(strike, 0..4))
        .prop_map(|(mut bytes, strikes)| {
            for (at, byte, how, number) in strikes {
                let at = at.index(bytes.len() + 1);
                match how {
                    0 => bytes.truncate(at),
                    1 => bytes.insert(at, byte),
                    2 if at < bytes.len() => drop(bytes.remove(at)),
                    3 => {
                        let number = postcard_number(number);
                        bytes.splice(at..at, number);
                    }
                    _ if at < bytes.len() => bytes[at] = byte,
                    _ => {}
                }
            }
            bytes
        })
        .boxed()
}

/// A number as postcard writes it: 7 bits a byte, the low ones first.
pub(crate) fn postcard_number(mut number: u64) -> Vec<u8> {
    let mut bytes = Vec::new();
    loop {
        let low = (number & 0x7f) as u8;
        number >>= 7;
        if number == 0 {
            bytes.push(low);
            return bytes;
        }
        bytes.push(low | 0x80);
    }
}
