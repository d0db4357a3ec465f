//! Reports about one node.

use polyarch_crdt::Dot;
use polyarch_model::api::conflict_rate::ConflictRateView;
use polyarch_model::api::health::ConditionView;
use polyarch_model::api::{AlarmView, BucketPage, BucketScan, EventView, Read, Report, Response, StatusView};
use polyarch_model::model::chain::ChainHash;
use polyarch_model::replication::digest_diff::PeerDigest;

use crate::address::NodeAddress;
use crate::client::Client;
use crate::error::Error;

/// # Operations: status
impl Client {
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
        let status = self.call_any(Report::Status, |response| match response {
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

    /// Returns the health details of the current node. The result is never `None`.
    ///
    /// # Errors
    /// As [`Client::get`].
    pub async fn condition(&self) -> Result<Option<ConditionView>, Error> {
        let condition = self.call(Report::Condition, |response| match response {
            Response::Condition(condition) => Some(*condition),
            _ => None,
        });
        condition.await.map(Some)
    }

    /// Returns the active alarms of the current node. The result is never `None`.
    ///
    /// # Errors
    /// As [`Client::get`].
    pub async fn alarms(&self) -> Result<Option<Vec<AlarmView>>, Error> {
        let alarms = self.call(Report::Alarms, |response| match response {
            Response::Alarms(alarms) => Some(alarms),
            _ => None,
        });
        alarms.await.map(Some)
    }

    /// Returns the conflict rate and causes of each keyspace on the current node. The result is never `None`.
    ///
    /// # Errors
    /// As [`Client::get`].
    pub async fn conflict_rates(&self) -> Result<Option<Vec<ConflictRateView>>, Error> {
        let rates = self.call(Report::ConflictRates, |response| match response {
            Response::ConflictRates(rates) => Some(rates),
            _ => None,
        });
        rates.await.map(Some)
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
        self.call(Report::Events { limit }, events).await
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
        self.call(Report::Digest, digest).await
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
        self.call(Read::Buckets(scan), page).await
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
        self.call(Report::ChainHash(dot), hash).await
    }
}
