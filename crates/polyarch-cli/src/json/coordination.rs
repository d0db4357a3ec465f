//! JSON objects for quiesces, upgrades, keyspace statistics and the errors that scripts act on.

use polyarch_client::{AppliedSet, CoordinationView, KeyspaceStats, QuiesceProof, Refusal};
use serde::Serialize;

use super::gtids;
use super::record::Key;

/// `quiesce`.
#[derive(Debug, Serialize)]
pub(crate) struct ProofObject<'a> {
    gtid: Option<String>,
    /// Null for all keyspaces.
    keyspace: Option<&'a str>,
    applied: Vec<String>,
    digest: String,
    pub(crate) members: Vec<ReportObject>,
}

#[derive(Debug, Serialize)]
pub(crate) struct ReportObject {
    pub(crate) server_id: u32,
    pub(crate) applied: Vec<String>,
    pub(crate) digest: String,
}

impl<'a> ProofObject<'a> {
    pub(crate) fn new(keyspace: Option<&'a str>, proof: &QuiesceProof) -> Self {
        let applied = |set: &AppliedSet| set.iter().map(|dot| dot.to_string()).collect();
        let digest = |digest: u128| format!("{digest:032x}");
        let members = proof.members.iter().map(|report| ReportObject {
            server_id: report.server_id,
            applied: applied(&report.applied),
            digest: digest(report.digest),
        });
        let gtid = proof.gtid.map(|gtid| gtid.to_string());
        Self {
            gtid,
            keyspace,
            applied: applied(&proof.applied),
            digest: digest(proof.digest),
            members: members.collect(),
        }
    }
}

/// Part of `status`, and the result of `confirm`.
#[derive(Debug, Serialize)]
pub(crate) struct CoordinationObject<'a> {
    upgrade_finished: bool,
    confirmed: bool,
    excused: &'a [u32],
    quiesces: Vec<QuiesceObject<'a>>,
}

#[derive(Debug, Serialize)]
struct QuiesceObject<'a> {
    gtid: String,
    keyspace: Option<&'a str>,
    until_ms: u64,
}

impl<'a> From<&'a CoordinationView> for CoordinationObject<'a> {
    fn from(view: &'a CoordinationView) -> Self {
        let quiesces = view.quiesces.iter().map(|quiesce| QuiesceObject {
            gtid: quiesce.gtid.to_string(),
            keyspace: quiesce.keyspace.as_deref(),
            until_ms: quiesce.until_ms,
        });
        Self {
            upgrade_finished: view.is_upgraded,
            confirmed: view.is_confirmed,
            excused: &view.excused,
            quiesces: quiesces.collect(),
        }
    }
}

/// `upgrade status`.
#[derive(Debug, Serialize)]
pub(crate) struct UpgradeObject {
    pub(crate) finished: bool,
    pub(crate) members: Vec<UpgradeMemberObject>,
}

#[derive(Debug, Serialize)]
pub(crate) struct UpgradeMemberObject {
    pub(crate) server_id: u32,
    pub(crate) name: String,
    /// Null if the member has never reported.
    pub(crate) version: Option<String>,
    pub(crate) state: &'static str,
}

/// `keyspace stats`.
#[derive(Debug, Serialize)]
pub(crate) struct StatsObject<'a> {
    keyspace: &'a str,
    keys: u64,
    bytes: u64,
    conflicting_keys: u64,
    expiring_keys: u64,
    expired_keys: u64,
}

impl<'a> StatsObject<'a> {
    pub(crate) fn new(keyspace: &'a str, stats: &KeyspaceStats) -> Self {
        let KeyspaceStats { keys, bytes, conflicting_keys, expiring_keys, expired_keys, .. } = *stats;
        Self { keyspace, keys, bytes, conflicting_keys, expiring_keys, expired_keys }
    }
}

/// `keyspace alter --dry-run`.
#[derive(Debug, Serialize)]
pub(crate) struct AlterPlanObject<'a> {
    pub(crate) dry_run: bool,
    pub(crate) from: &'static str,
    pub(crate) to: &'static str,
    #[serde(flatten)]
    pub(crate) stats: StatsObject<'a>,
}

/// What `--json` prints instead of a result, for the errors that scripts act on.
#[derive(Debug, Serialize)]
#[serde(tag = "error", rename_all = "kebab-case")]
pub(crate) enum ErrorObject {
    WriteConcernTimeout {
        gtid: Option<String>,
        copies: u32,
        have: Vec<u32>,
        missing: Vec<u32>,
    },
    ConditionFailed {
        keyspace: String,
        #[serde(flatten)]
        key: Key,
        current: Vec<String>,
    },
    Quiesced {
        keyspace: String,
        remaining_ms: u64,
    },
    MembersMissing {
        missing: Vec<u32>,
    },
    NoOwner {
        keyspace: String,
        #[serde(flatten)]
        key: Key,
    },
    NotOwner {
        owner: u32,
        addresses: Vec<String>,
    },
    OwnerUnreachable {
        owner: u32,
    },
    SeveralOwners {
        owners: Vec<u32>,
    },
    NoQuorum {
        voters: Vec<u32>,
    },
}

impl ErrorObject {
    pub(crate) fn of(refusal: &Refusal) -> Option<Self> {
        Some(match refusal.clone() {
            Refusal::Unreplicated { gtid, copies, have, missing } => {
                Self::WriteConcernTimeout { gtid: gtid.map(|gtid| gtid.to_string()), copies, have, missing }
            }
            Refusal::Changed { keyspace, key, dots } | Refusal::Outdated { keyspace, key, dots, .. } => {
                Self::ConditionFailed { keyspace, key: Key::of(&key), current: gtids(&dots) }
            }
            Refusal::Quiesced { keyspace, remaining_ms } => Self::Quiesced { keyspace, remaining_ms },
            Refusal::MembersMissing { missing } => Self::MembersMissing { missing },
            Refusal::NoOwner { keyspace, key } => Self::NoOwner { keyspace, key: Key::of(&key) },
            Refusal::NotOwner { owner, addresses } => Self::NotOwner { owner, addresses },
            Refusal::OwnerUnreachable { owner } => Self::OwnerUnreachable { owner },
            Refusal::SeveralOwners { owners } => Self::SeveralOwners { owners },
            Refusal::NoQuorum { voters } => Self::NoQuorum { voters },
            _ => return None,
        })
    }
}
