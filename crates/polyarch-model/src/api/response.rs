//! The result of a request that has succeeded.

use bytes::Bytes;
use polyarch_crdt::{Hlc, Origin};
use serde::{Deserialize, Deserializer, Serialize};

use crate::api::admin::{BarrierView, CoordinationView, KeyspaceStats};
use crate::api::certificates::CertificatesView;
use crate::api::commit::Lifetime;
use crate::api::conflict::ConflictPage;
use crate::api::conflict_rate::ConflictRateView;
use crate::api::disk::{DiskView, ShortHistory};
use crate::api::documents::{PageRead, RecordRead};
use crate::api::edit::Explanation;
use crate::api::health::ConditionView;
use crate::api::history::{AuditPage, LogPage};
use crate::api::keyspace_schema::KeyspaceSchema;
use crate::api::logins::LoginReport;
use crate::api::placements::PlacementView;
use crate::api::query::{IndexReport, QueryPage};
use crate::api::ranges::RangesView;
use crate::api::redis::{Replies, forms};
use crate::api::rules::RuleReport;
use crate::api::sites::SiteResponse;
use crate::api::state::StatePage;
use crate::api::survey::SurveyPage;
use crate::api::users::{NewToken, UserView};
use crate::api::watch::WatchPage;
use crate::api::{AlarmView, BucketPage, EventView, FieldRulesView, KeyspaceView, StatusView, Written};
use crate::codec;
use crate::model::chain::{ChainHash, ChainHeads};
use crate::model::sequence::Sequence;
use crate::replication::digest_diff::PeerDigest;

/// The result of a [`Request`](crate::api::Request). Most variants have the name of their request. A `token` is the
/// session token that covers the response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the requests describe their results")]
pub enum Response {
    /// One key and the token. A record without siblings means that the key does not exist on this node.
    Record(RecordRead, Bytes),
    /// A page of a scan, and the token.
    Page(#[serde(deserialize_with = "page")] PageRead, Bytes),
    /// The result of a write, and of most changes of the cluster.
    Written(Written),
    /// Success, without a result.
    Done,
    /// The replies to Redis commands.
    Replies(#[serde(with = "forms::values")] Replies),
    /// New ids in ascending order.
    Ids {
        ids: Vec<u64>,
        token: Bytes,
    },
    Explained(Box<Explanation>),
    Lifetime {
        lifetime: Lifetime,
        token: Bytes,
    },
    Buckets(BucketPage),
    /// The counts of one page, and where the `next` page begins.
    KeyspaceStats {
        stats: KeyspaceStats,
        next: Option<Bytes>,
    },
    FieldRules(Box<FieldRulesView>),
    Keyspaces(#[serde(deserialize_with = "codec::large_items")] Vec<KeyspaceView>),
    Query(Box<QueryPage>),
    /// A page of a watch.
    Changes(Box<WatchPage>),
    State(Box<StatePage>),

    Status(Box<StatusView>),
    Condition(Box<ConditionView>),
    Alarms(#[serde(deserialize_with = "codec::large_items")] Vec<AlarmView>),
    Events(#[serde(deserialize_with = "codec::large_items")] Vec<EventView>),
    Coordination(Box<CoordinationView>),
    /// In order of names.
    Placements(#[serde(deserialize_with = "codec::large_items")] Vec<PlacementView>),
    Certificates(Box<CertificatesView>),
    Disk(Box<DiskView>),
    /// It waits until pending writes are durable.
    Digest(Box<PeerDigest>),
    /// In order of names.
    Users(#[serde(deserialize_with = "codec::large_items")] Vec<UserView>),
    Logins(LoginReport),
    Audit(AuditPage),

    /// `None` if the node has not applied the write set, or if its log neither contains the write set nor starts directly
    /// after it.
    ChainHash(Option<ChainHash>),
    LogStart(Box<ChainHeads>),
    /// `None` if no segment is missing from the history.
    ShortHistory(Option<ShortHistory>),
    FoundWrites(Box<LogPage>),

    Conflicts(Box<ConflictPage>),
    /// The write set's HLC timestamp and the value. They are not `known` if the node does not have them, or if no conflict
    /// of the key includes that write set.
    ConflictValue {
        known: Option<(Hlc, Bytes)>,
        token: Bytes,
    },
    /// The keyspaces that had writes, ordered by id.
    ConflictRates(#[serde(deserialize_with = "codec::conflict_rates")] Vec<ConflictRateView>),

    Ranges(Box<RangesView>),
    /// The limit in bytes, if there is one.
    SizeLimit(Option<u64>),
    Sequence(Sequence),
    Required(#[serde(deserialize_with = "codec::changes")] Vec<String>),
    /// `None` if there is no such keyspace.
    Schema(Option<Box<KeyspaceSchema>>),
    Sites(Box<SiteResponse>),
    Indexes(IndexReport),
    Survey(Box<SurveyPage>),
    Rules(RuleReport),

    Barrier(Box<BarrierView>),
    /// The origins whose feed has resumed, in order.
    Retried(Vec<Origin>),
    /// A user's new token.
    Token(Box<NewToken>),
}

impl Response {
    /// The session token that covers the response. Those of watches and of live state are part of their pages.
    pub fn token(&self) -> Option<&Bytes> {
        match self {
            Self::Record(_, token) | Self::Page(_, token) => Some(token),
            Self::Lifetime { token, .. } | Self::Ids { token, .. } | Self::ConflictValue { token, .. } => Some(token),
            Self::Written(written) => Some(&written.token),
            Self::Replies(replies) => Some(&replies.written.token),
            Self::Token(new) => Some(&new.written.token),
            Self::Query(page) => Some(&page.token),
            Self::Barrier(barrier) => Some(&barrier.token),
            Self::Buckets(page) => Some(&page.token),
            Self::Explained(explanation) => Some(&explanation.token),
            Self::Conflicts(page) => Some(&page.token),
            _ => None,
        }
    }

    /// The encoded size.
    pub fn encoded_bytes(&self) -> usize {
        postcard::serialized_size(self).unwrap_or(0)
    }

    /// The record, if this is the response to a read of one key.
    pub fn into_record(self) -> Option<RecordRead> {
        if let Self::Record(read, _) = self { Some(read) } else { None }
    }

    /// The page, if this is the response to a scan.
    pub fn into_page(self) -> Option<PageRead> {
        if let Self::Page(page, _) = self { Some(page) } else { None }
    }

    pub(super) fn is_compressible(&self) -> bool {
        matches!(self, Self::State(_) | Self::Changes(_))
    }
}

fn page<'de, D: Deserializer<'de>>(deserializer: D) -> Result<PageRead, D::Error> {
    #[derive(Deserialize)]
    struct Page(#[serde(deserialize_with = "codec::large_items")] Vec<(Bytes, RecordRead)>, Option<Bytes>);
    Page::deserialize(deserializer).map(|Page(reads, next)| (reads, next))
}
