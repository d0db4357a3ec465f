//! The placements and declarations that the mirror reads. The root has the empty name.

use std::collections::BTreeMap;

use polyarch_client::{Client, KeyspaceId, KeyspaceKind, PlacementName, ValueType};
use polyarch_transport::PlacementPattern;
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;

use crate::error::MirrorError;

/// A running stream needs a second connection to read its declarations, within the node's limit for a client name.
const REFRESHES_MAX: usize = 8;

/// The types of paths without wildcards.
pub(crate) type Columns = BTreeMap<String, ColumnType>;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum ColumnType {
    Number,
    Time,
    Boolean,
    Text,
}

/// The root, or some placements of a cluster.
#[derive(Debug)]
pub struct Source {
    client: Client,
    patterns: Vec<PlacementPattern>,
    pub(crate) refreshes: Semaphore,
}

impl Source {
    /// Without patterns, the source is the client's own placement, or the root.
    pub fn new(client: &Client, patterns: Vec<PlacementPattern>) -> Self {
        let refreshes = Semaphore::new(REFRESHES_MAX);
        Self { client: client.with_stale_reads(), patterns, refreshes }
    }

    fn own_placement(&self) -> &str {
        self.client.placement_name().map_or("", PlacementName::as_str)
    }

    pub(crate) fn selects(&self, placement: &str) -> bool {
        if self.patterns.is_empty() {
            return placement == self.own_placement();
        }
        placement.parse().is_ok_and(|name| self.patterns.iter().any(|pattern| pattern.matches(&name)))
    }

    /// The selected placements. There is at least one.
    pub(crate) async fn placements(&self) -> Result<Vec<String>, MirrorError> {
        if self.patterns.is_empty() {
            return Ok(vec![self.own_placement().to_owned()]);
        }
        let root = self.client.root();
        // This moves the client to a node that serves data. The directory of any other node can be incomplete.
        root.keyspaces().await?;
        let mut views = root.placements().await?;
        views.retain(|view| self.selects(&view.name) && view.holders.iter().any(|holder| !holder.status.has_left()));
        if views.is_empty() {
            return Err(MirrorError::NoPlacement);
        }
        Ok(views.into_iter().map(|view| view.name).collect())
    }

    /// A client with connections of its own.
    pub(crate) fn client(&self, placement: &str) -> Client {
        placement.parse().map_or_else(|_| self.client.root(), |name| self.client.placement(&name))
    }

    /// Fails unless some placement has the keyspace, so that a misspelled name creates no table.
    pub(crate) async fn check(&self, keyspace: &str) -> Result<(), MirrorError> {
        let mut errors = Vec::new();
        for placement in self.placements().await? {
            match check_kind(&self.client(&placement), keyspace).await {
                Ok(_) => return Ok(()),
                Err(error) => errors.push(error),
            }
        }
        Err(errors.into_iter().max_by_key(MirrorError::is_transient).unwrap_or(MirrorError::NoPlacement))
    }

    /// Why the nodes may be missing writes of a placement. As for a report, the root waits for no member.
    pub(crate) async fn gap(&self, placement: &str) -> Result<Option<String>, MirrorError> {
        if placement.is_empty() {
            return Ok(None);
        }
        let client = self.client(placement);
        let status = client.status().await?;
        let mut peers = status.peers;
        let gaps = client.gaps().await?;
        peers.retain(|peer| gaps.missing.contains(&peer.server_id));
        // A site's own writes are all that a reader there expects.
        let away = peers.first().filter(|_| status.name != placement);
        let away = away
            .map(|peer| format!("{} (member {}) is away, so its later writes are missing", peer.name, peer.server_id));
        Ok(away.or(gaps.alarms.into_iter().next()))
    }

    pub(crate) async fn columns(&self, placement: &str, keyspace: &str) -> Result<Columns, MirrorError> {
        let client = self.client(placement);
        check_kind(&client, keyspace).await?;
        let mut columns = Columns::new();
        for rule in client.field_rules(keyspace).await?.rules.rules {
            let kind = match rule.value_type() {
                Some(ValueType::Number | ValueType::Integer) => ColumnType::Number,
                Some(ValueType::Time) => ColumnType::Time,
                Some(ValueType::Boolean) => ColumnType::Boolean,
                Some(_) => ColumnType::Text,
                None if rule.rule == "@sum" => ColumnType::Number,
                None => continue,
            };
            let has_wildcard = rule.pattern.split('/').any(|name| matches!(name, "*" | "**"));
            if rule.pattern.starts_with('/') && !has_wildcard && !rule.pattern.contains('\0') {
                columns.entry(rule.pattern).or_insert(kind);
            }
        }
        Ok(columns)
    }
}

pub(crate) async fn check_kind(client: &Client, keyspace: &str) -> Result<KeyspaceId, MirrorError> {
    let views = client.keyspaces().await?;
    let found = views.iter().find(|view| view.by_name && view.name == keyspace && view.kind == KeyspaceKind::Doc);
    found.map(|view| view.id).ok_or_else(|| MirrorError::NoDocuments(keyspace.to_owned()))
}
