use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use polyarch_crdt::{AppliedSet, Dot, Origin, SealedContext, TokenError};
use polyarch_model::catalog::{KeyspaceKind, MemberChange};
use polyarch_model::client::{
    AlarmView, BucketPage, BucketScan, EventView, KeyspaceView, Refusal, Request, Response, ResponseV3, StatusView,
    Supersede, WriteRequest, Written,
};
use polyarch_model::commit::WriteConcern;
use polyarch_model::condition::ConditionView;
use polyarch_model::conflict_rate::ConflictRateView;
use polyarch_model::{ChainHash, ChainHeads, IncrementFetch, PeerDigest, Resume, SnapshotFetch, Topology};
use polyarch_transport::{CloseCode, ConnectionStats, Credentials};

use crate::address::NodeAddress;
use crate::batch::{Batch, change, written};
use crate::builder::Builder;
use crate::deadline::Timeout;
use crate::error::Error;
use crate::nodes::Nodes;
use crate::profile::Profile;
use crate::record::Record;
use crate::scan::Scan;
use crate::session::{Seen, Session};
use crate::snapshot::{Fetch, SnapshotStream};

/// The longest timeout. Larger values are reduced to this.
const TIMEOUT_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// A handle for reading and writing a cluster.
///
/// A client is cheap to clone. All clones share their connections, and any number of tasks can use them concurrently. A
/// client must be used on the tokio runtime that created it.
///
/// A plain client does **not** guarantee read-your-writes: after a failover, the next node may not have received the
/// client's writes yet. Use a [`Session`] for that guarantee.
#[derive(Clone)]
pub struct Client {
    pub(crate) nodes: Arc<Nodes>,
    pub(crate) timeout: Timeout,
    pub(crate) seen: Option<Arc<Seen>>,
    pub(crate) concern: Option<WriteConcern>,
    pub(crate) has_plain_increments: bool,
    pub(crate) has_stale_reads: bool,
}

impl Client {
    /// Creates a client with the default settings. The first call connects to the first reachable node of the profile.
    ///
    /// # Errors
    /// [`Error::Profile`] or [`Error::Credentials`] if the settings are invalid. [`Error::Socket`] if no UDP socket can
    /// be opened, or if there is no tokio runtime.
    pub fn connect(profile: Profile) -> Result<Self, Error> {
        Self::builder(profile).connect()
    }

    /// Returns a builder for a client with non-default settings.
    pub fn builder(profile: Profile) -> Builder {
        Builder::from_profile(profile)
    }

    /// Creates a client from node addresses and credentials in memory, such as [`Credentials::from_pem`] returns. No file
    /// is read. The client has the default timeout, which [`Client::with_timeout`] changes.
    ///
    /// # Errors
    /// [`Error::Profile`] unless there are 1 to 64 nodes. [`Error::Socket`] as for [`Client::connect`].
    pub fn connect_with(nodes: impl IntoIterator<Item = NodeAddress>, credentials: Credentials) -> Result<Self, Error> {
        Self::builder_with(nodes, credentials).connect()
    }

    /// Returns a builder for a client with credentials in memory and non-default settings.
    pub fn builder_with(nodes: impl IntoIterator<Item = NodeAddress>, credentials: Credentials) -> Builder {
        Builder::from_credentials(nodes.into_iter().collect(), credentials)
    }

    /// Returns a clone with a total timeout for each call, retries included. The maximum is one day.
    ///
    /// Scans and other paged reads treat the timeout like [`with_idle_timeout`](Self::with_idle_timeout).
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self { timeout: Timeout::Total(timeout.min(TIMEOUT_MAX)), ..self.clone() }
    }

    /// Returns a clone whose calls fail after this long without progress. The maximum is one day.
    ///
    /// A call continues while its request is being sent or responses are arriving. Once connected, 20 round trips are
    /// added to the limit.
    #[must_use]
    pub fn with_idle_timeout(&self, timeout: Duration) -> Self {
        Self { timeout: Timeout::Idle(timeout.min(TIMEOUT_MAX)), ..self.clone() }
    }

    /// Returns a client that uses only this node, over a separate connection, and never fails over.
    ///
    /// The address does not have to be in the profile. If `self` is a session, the new client is part of that session.
    /// [`Client::conflicts`] still fetches missing values from other members.
    #[must_use]
    pub fn only(&self, node: &NodeAddress) -> Self {
        Self { nodes: Arc::new(Nodes::new(self.nodes.dialler().clone(), [node.clone()], 0)), ..self.clone() }
    }

    /// Starts a session, which guarantees read-your-writes and monotonic reads on any node.
    pub fn session(&self) -> Session {
        Session::new(self, Arc::default())
    }

    /// Resumes a session from its [`Session::token`], which may come from another process.
    ///
    /// # Errors
    /// [`TokenError`] if the bytes are not a session token.
    pub fn resume(&self, token: &[u8]) -> Result<Session, TokenError> {
        Ok(Session::new(self, Arc::new(Seen::resumed(token)?)))
    }

    /// Reads the record of a key. Returns `None` if the key has no value.
    ///
    /// # Errors
    /// [`Error::Refused`], [`Error::Unreachable`], [`Error::TimedOut`] or [`Error::Protocol`].
    pub async fn get(&self, keyspace: &str, key: impl AsRef<[u8]>) -> Result<Option<Record>, Error> {
        let request = Request::Get { keyspace: keyspace.to_owned(), key: Bytes::copy_from_slice(key.as_ref()) };
        self.read(request, ResponseV3::into_record).await.map(Record::of)
    }

    /// Like [`Client::get`], and also returns the [context](Record::context) of the read. An absent key has one too,
    /// with the effect of [`Supersede::Nothing`].
    ///
    /// # Errors
    /// As [`Client::get`].
    pub async fn get_with_context(
        &self,
        keyspace: &str,
        key: impl AsRef<[u8]>,
    ) -> Result<(Option<Record>, Option<SealedContext>), Error> {
        let request = Request::Get { keyspace: keyspace.to_owned(), key: Bytes::copy_from_slice(key.as_ref()) };
        let read = self.read(request, ResponseV3::into_record).await?;
        let context = read.view.context.clone();
        Ok((Record::of(read), context))
    }

    /// Writes a value that replaces all siblings on the node. In a `set` keyspace, adds the value as an element.
    ///
    /// # Errors
    /// After [`Error::Unreachable`] and [`Error::TimedOut`], nothing was written. The same holds for [`Error::Refused`]
    /// unless [`Error::is_outcome_unknown`] is true. After [`Error::OutcomeUnknown`], the write may have been applied.
    pub async fn put(&self, keyspace: &str, key: impl AsRef<[u8]>, value: impl Into<Bytes>) -> Result<Written, Error> {
        self.put_with(keyspace, key, value, Supersede::Held).await
    }

    /// Writes a value that replaces the siblings selected by `supersede`.
    ///
    /// Pass [`Record::shown`] to replace exactly the values that a read returned, and keep concurrent writes.
    ///
    /// # Errors
    /// As [`Client::put`].
    pub async fn put_with(
        &self,
        keyspace: &str,
        key: impl AsRef<[u8]>,
        value: impl Into<Bytes>,
        supersede: Supersede,
    ) -> Result<Written, Error> {
        let change = change(keyspace, key.as_ref(), Some(value.into()), supersede);
        self.write(WriteRequest { changes: vec![change] }).await
    }

    /// Deletes all siblings on the node. If the key does not exist, nothing is written and [`Written::dot`] is `None`.
    ///
    /// # Errors
    /// As [`Client::put`].
    pub async fn delete(&self, keyspace: &str, key: impl AsRef<[u8]>) -> Result<Written, Error> {
        self.delete_with(keyspace, key, Supersede::Held).await
    }

    /// Deletes the siblings selected by `supersede`. Concurrent writes are kept.
    ///
    /// # Errors
    /// As [`Client::put`].
    pub async fn delete_with(
        &self,
        keyspace: &str,
        key: impl AsRef<[u8]>,
        supersede: Supersede,
    ) -> Result<Written, Error> {
        let change = change(keyspace, key.as_ref(), None, supersede);
        self.write(WriteRequest { changes: vec![change] }).await
    }

    /// Starts a batch: changes to several keys that become visible atomically.
    pub fn batch(&self) -> Batch {
        Batch::new(self.clone())
    }

    /// Starts a scan of the keys that begin with `prefix`, in key order. An empty prefix selects all keys.
    pub fn scan(&self, keyspace: &str, prefix: impl AsRef<[u8]>) -> Scan {
        Scan::new(self.clone(), keyspace, prefix.as_ref())
    }

    /// Creates a keyspace. The definition replicates to the other nodes like any write.
    ///
    /// # Errors
    /// As [`Client::put`]. [`Refusal::KeyspaceExists`] if the name is in use.
    pub async fn create_keyspace(&self, name: &str, kind: KeyspaceKind) -> Result<Written, Error> {
        let name = name.to_owned();
        self.call(Request::CreateKeyspace { name, kind }, written).await
    }

    /// Lists the keyspaces on the current node.
    ///
    /// # Errors
    /// As [`Client::get`].
    pub async fn keyspaces(&self) -> Result<Vec<KeyspaceView>, Error> {
        let keyspaces = self.call(Request::ListKeyspaces, |response| match response {
            Response::Keyspaces(keyspaces) => Some(keyspaces),
            _ => None,
        });
        keyspaces.await
    }

    /// Returns the status of the current node.
    ///
    /// # Errors
    /// As [`Client::get`].
    pub async fn status(&self) -> Result<StatusView, Error> {
        self.status_with_node().await.map(|(_, status)| status)
    }

    /// Returns the address and the status of the current node.
    ///
    /// # Errors
    /// As [`Client::get`].
    pub async fn status_with_node(&self) -> Result<(NodeAddress, StatusView), Error> {
        let status = self.call_any(Request::Status, |response| match response {
            Response::Status(status) => Some(*status),
            _ => None,
        });
        let (node, status) = status.await?;
        Ok((self.nodes.address(node).clone(), status))
    }

    /// Returns the status of a specific node, over a new connection. For repeated calls, keep an [`only`](Client::only)
    /// client instead.
    ///
    /// # Errors
    /// As [`Client::get`].
    pub async fn status_of(&self, node: &NodeAddress) -> Result<StatusView, Error> {
        self.only(node).status().await
    }

    /// Returns the health details of the current node, or `None` if the node's version does not support the request.
    ///
    /// # Errors
    /// As [`Client::get`].
    pub async fn condition(&self) -> Result<Option<ConditionView>, Error> {
        let condition = self.call(Request::Condition, |response| match response {
            Response::Condition(condition) => Some(*condition),
            _ => None,
        });
        if_understood(condition.await)
    }

    /// Returns the active alarms of the current node, or `None` if the node's version does not support the request.
    ///
    /// # Errors
    /// As [`Client::get`].
    pub async fn alarms(&self) -> Result<Option<Vec<AlarmView>>, Error> {
        let alarms = self.call(Request::Alarms, |response| match response {
            Response::Alarms(alarms) => Some(alarms),
            _ => None,
        });
        if_understood(alarms.await)
    }

    /// The server id of the node that the client is connected to.
    #[doc(hidden)]
    pub fn connected_server_id(&self) -> Option<u32> {
        self.nodes.current_link()?.1.server_id()
    }

    /// Returns the conflict rate and causes of each keyspace on the current node, or `None` if the node's version does
    /// not support the request.
    ///
    /// # Errors
    /// As [`Client::get`].
    pub async fn conflict_rates(&self) -> Result<Option<Vec<ConflictRateView>>, Error> {
        let rates = self.call(Request::ConflictRates, |response| match response {
            Response::ConflictRates(rates) => Some(rates),
            _ => None,
        });
        if_understood(rates.await)
    }

    /// Resumes the quarantined feed of `origin` on `node`, or all quarantined feeds if `origin` is `None`. Returns the
    /// resumed origins.
    ///
    /// Write sets that depend on the feed resume with it. If the cause persists, the feed is quarantined again.
    ///
    /// # Errors
    /// As [`Client::get`]. [`Refusal::NotPaused`] if the feed is not quarantined. The call is safe to repeat.
    pub async fn retry_origin(&self, node: &NodeAddress, origin: Option<Origin>) -> Result<Vec<Origin>, Error> {
        let retried = |response| match response {
            Response::Retried(origins) => Some(origins),
            _ => None,
        };
        self.only(node).call(Request::RetryOrigin { origin }, retried).await
    }

    /// Disconnects `node` from the member `server_id` until the link is healed or the node restarts.
    ///
    /// The other member can still dial. Cut the link at both ends for a full partition.
    ///
    /// # Errors
    /// As [`Client::get`]. The call is safe to repeat.
    pub async fn cut_link(&self, node: &NodeAddress, server_id: u32) -> Result<(), Error> {
        self.only(node).call(Request::CutLink { server_id }, done).await
    }

    /// Allows `node` to reconnect to the member `server_id` after [`Client::cut_link`].
    ///
    /// # Errors
    /// As [`Client::cut_link`].
    pub async fn heal_link(&self, node: &NodeAddress, server_id: u32) -> Result<(), Error> {
        self.only(node).call(Request::HealLink { server_id }, done).await
    }

    /// Sets the replication topology of the cluster. Each member applies it when it receives the change.
    ///
    /// # Errors
    /// As [`Client::put`]. [`Refusal::Topology`] if the topology is invalid for the current members.
    pub async fn set_topology(&self, topology: &Topology) -> Result<Written, Error> {
        self.call(Request::SetTopology(topology.clone()), written).await
    }

    /// Drains, removes or readmits a member. The call returns once the change is written. [`Client::status`] shows the
    /// progress.
    ///
    /// # Errors
    /// As [`Client::put`]. [`Refusal::MemberChange`] if the member's status does not allow the change.
    pub async fn change_member(&self, server_id: u32, change: MemberChange) -> Result<Written, Error> {
        self.call(Request::ChangeMember { server_id, change }, written).await
    }

    /// Returns the last `limit` entries of the current node's event log, oldest first.
    ///
    /// # Errors
    /// As [`Client::get`].
    pub async fn events(&self, limit: u32) -> Result<Vec<EventView>, Error> {
        let events = |response| match response {
            Response::Events(events) => Some(events),
            _ => None,
        };
        self.call(Request::Events { limit }, events).await
    }

    /// Returns the current node's digest for each bucket, with the applied-set that it covers. Nodes with equal
    /// applied-sets have equal digests.
    ///
    /// # Errors
    /// As [`Client::get`].
    pub async fn digest(&self) -> Result<PeerDigest, Error> {
        let digest = |response| match response {
            Response::Digest(digest) => Some(*digest),
            _ => None,
        };
        self.call(Request::Digest, digest).await
    }

    /// Returns one page of the records in the given digest buckets, from all keyspaces and without values.
    ///
    /// A complete listing reads all records on the node, [`BucketScan::limit`] for each page. In a session, each page
    /// includes the writes that the session has seen.
    ///
    /// # Errors
    /// As [`Client::get`].
    pub async fn scan_buckets(&self, scan: BucketScan) -> Result<BucketPage, Error> {
        let page = |response| match response {
            Response::Buckets(page) => Some(page),
            _ => None,
        };
        self.call(Request::ScanBuckets(scan), page).await
    }

    /// Returns the hash of an origin's history up to the write set `dot`. Requires the role `admin`.
    ///
    /// Two nodes that return the same hash have the same history up to `dot`. Returns `None` if the node has not
    /// applied the write set, or if its log no longer contains it. The node may have to read a log segment.
    ///
    /// # Errors
    /// As [`Client::get`].
    pub async fn chain_hash(&self, dot: Dot) -> Result<Option<ChainHash>, Error> {
        let hash = |response| match response {
            Response::ChainHash(hash) => Some(hash),
            _ => None,
        };
        self.call(Request::ChainHash { dot }, hash).await
    }

    /// Streams a snapshot of a running node, for a backup: its records, and the write sets that arrive during the
    /// transfer. Requires the role `admin`.
    ///
    /// With `resume`, the node continues an earlier transfer if it still has the required data, and otherwise starts
    /// over. The first frame shows which. Frames are encoded like those between nodes (`SnapshotPart` of
    /// polyarch-model).
    ///
    /// # Errors
    /// [`Error::Unreachable`] or [`Error::TimedOut`]. [`Error::SnapshotGivenUp`] if the node rejects the request.
    /// [`Error::SnapshotBrokeOff`] if the connection is lost, or if the node's version does not support snapshots.
    pub async fn snapshot_of(&self, node: &NodeAddress, resume: Option<Resume>) -> Result<SnapshotStream, Error> {
        SnapshotStream::open(&self.only(node), Fetch::Snapshot(SnapshotFetch { resume, ..SnapshotFetch::default() }))
            .await
    }

    /// Resumes a snapshot like [`snapshot_of`](Self::snapshot_of), without repeating the write sets in `log_held`, which
    /// the earlier transfer delivered. A node of 0.2.0 repeats them.
    ///
    /// # Errors
    /// As [`snapshot_of`](Self::snapshot_of).
    pub async fn resume_snapshot(
        &self,
        node: &NodeAddress,
        resume: Resume,
        log_held: AppliedSet,
    ) -> Result<SnapshotStream, Error> {
        SnapshotStream::open(&self.only(node), Fetch::Snapshot(SnapshotFetch { resume: Some(resume), log_held })).await
    }

    /// Streams the write sets that a node has and an earlier backup is missing, as a snapshot without records. `since`
    /// is the content of that backup's last frame, and must be of the same cluster or placement.
    ///
    /// # Errors
    /// As [`snapshot_of`](Self::snapshot_of). [`Error::SnapshotGivenUp`], also from the stream, if the node's log does
    /// not continue that backup or its release is older than 0.5.
    pub async fn increment_of(&self, node: &NodeAddress, since: ChainHeads) -> Result<SnapshotStream, Error> {
        SnapshotStream::open(&self.only(node), Fetch::Increment(IncrementFetch { since })).await
    }

    /// Like [`increment_of`](Self::increment_of), or without `since` like [`snapshot_of`](Self::snapshot_of), but the
    /// node does not count it as its last backup.
    #[doc(hidden)]
    pub async fn read_for_undo(&self, node: &NodeAddress, since: Option<ChainHeads>) -> Result<SnapshotStream, Error> {
        let fetch = match since {
            Some(since) => Fetch::Increment(IncrementFetch { since }),
            None => Fetch::Snapshot(SnapshotFetch::default()),
        };
        SnapshotStream::open(&self.only(node), Fetch::ForUndo(Box::new(fetch))).await
    }

    /// The name of the cluster in this client's certificate.
    pub fn cluster(&self) -> &str {
        self.nodes.dialler().endpoint().identity().cluster().as_str()
    }

    /// The SHA-256 fingerprint of the CA that issued the certificate with which this client was created, as 64
    /// hexadecimal digits.
    pub fn authority_sha256(&self) -> &str {
        self.nodes.dialler().endpoint().authority_sha256()
    }

    /// Statistics of the current connection since it was opened, or `None` if the client is not connected.
    pub fn connection_stats(&self) -> Option<ConnectionStats> {
        self.nodes.current_link().map(|(_, link)| link.stats())
    }

    /// Closes all connections, including those of clones and sessions, and notifies the nodes. Requests in flight fail.
    ///
    /// Without this call, the connections close when the last clone is dropped. If the process exits first, the nodes
    /// close them after their idle timeout.
    pub async fn close(&self) {
        self.nodes.dialler().endpoint().close(CloseCode::NONE, "the client closed the connection").await;
    }

    /// This client if it is a session, and otherwise a new session: for an operation of several calls.
    pub(crate) fn in_session(&self) -> Self {
        Self { seen: Some(self.seen.clone().unwrap_or_default()), ..self.clone() }
    }

    pub(crate) fn within(self, seen: Arc<Seen>) -> Self {
        Self { seen: Some(seen), ..self }
    }

    async fn write(&self, write: WriteRequest) -> Result<Written, Error> {
        self.call(Request::Write(write), written).await
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").field("nodes", &self.nodes).field("timeout", &self.timeout).finish_non_exhaustive()
    }
}

/// Maps the refusal of a node that does not support the request to `None`.
fn if_understood<T>(answer: Result<T, Error>) -> Result<Option<T>, Error> {
    match answer {
        Ok(answer) => Ok(Some(answer)),
        Err(Error::Refused(Refusal::Malformed(_))) => Ok(None),
        Err(error) => Err(error),
    }
}

// All extractors take the response by value.
#[allow(clippy::needless_pass_by_value)]
pub(crate) fn done(response: Response) -> Option<()> {
    matches!(response, Response::Done).then_some(())
}
