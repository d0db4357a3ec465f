//! JSON objects of `polyarch certify`.

use serde::Serialize;

/// `certify voters`.
#[derive(Debug, Serialize)]
pub(crate) struct VotersObject {
    pub(crate) voters: Vec<u32>,
}

/// `certify status`.
#[derive(Debug, Serialize)]
pub(crate) struct CertifyObject {
    /// Null if the cluster has no voters.
    pub(crate) group: Option<String>,
    pub(crate) has_quorum: bool,
    /// Null without a quorum.
    pub(crate) leader: Option<u32>,
    pub(crate) term: u64,
    pub(crate) voters: Vec<u32>,
    pub(crate) learners: Vec<u32>,
    pub(crate) keyspaces: Vec<String>,
    pub(crate) members: Vec<VoterObject>,
}

#[derive(Debug, Serialize)]
pub(crate) struct VoterObject {
    pub(crate) server_id: u32,
    pub(crate) role: &'static str,
    /// Null unless a leader reports it.
    pub(crate) lag_entries: Option<u64>,
    pub(crate) lag_ms: Option<u64>,
    pub(crate) awaited: Vec<u32>,
    pub(crate) failure: Option<String>,
}
