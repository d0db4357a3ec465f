//! JSON objects for verification, backup, restore, repair, forks, log dumps, node identities and certificates.

use std::collections::BTreeMap;
use std::path::Path;

use polyarch_client::{Dot, Origin};
use polyarch_model::cluster::catalog::SystemRecord;
use polyarch_model::model::chain::{ChainHead, ChainHeads};
use polyarch_model::model::keyspace::KeyspaceId;
use polyarch_model::model::write_set::{Change, Dependencies, Effect, WriteSet};
use polyarch_node::{NodeIdentity, Restored};
use polyarch_store::{BackupChain, BackupManifest, BackupReport, LogEntry, Problem, RepairReport, VerifyReport};
use serde::Serialize;

use super::gtids;
use super::record::{Key, Value};

/// `verify`.
#[derive(Debug, Serialize)]
pub(crate) struct VerifyObject {
    clean: bool,
    segments: u64,
    write_sets: u64,
    log_end: String,
    unsynced_bytes: u64,
    /// Whether the log is complete, so that all records were compared with it.
    from_the_beginning: bool,
    state_position: Option<String>,
    state_records: u64,
    /// As in `status`; null when the state store and the log could not be read together.
    applied: Option<Vec<String>>,
    digest: Option<String>,
    /// The hash chain of each origin, up to `applied`.
    chain_heads: Option<Vec<ChainHeadObject>>,
    problems: Vec<ProblemObject>,
    problems_unlisted: u64,
}

#[derive(Debug, Serialize)]
struct ChainHeadObject {
    gtid: String,
    hash: String,
}

#[derive(Debug, Serialize)]
struct ProblemObject {
    place: String,
    what: String,
}

impl From<&Problem> for ProblemObject {
    fn from(problem: &Problem) -> Self {
        Self { place: problem.place.clone(), what: problem.what.clone() }
    }
}

fn chain_heads(heads: &ChainHeads) -> Vec<ChainHeadObject> {
    let head = |(origin, head): (Origin, ChainHead)| ChainHeadObject {
        gtid: Dot::new(origin, head.seq).to_string(),
        hash: head.hash.to_string(),
    };
    heads.iter().map(head).collect()
}

impl From<&VerifyReport> for VerifyObject {
    fn from(report: &VerifyReport) -> Self {
        let frontier = report.frontier.as_ref();
        Self {
            clean: report.is_clean(),
            segments: report.segments,
            write_sets: report.write_sets,
            log_end: report.log_end.to_string(),
            unsynced_bytes: report.unsynced_bytes,
            from_the_beginning: report.from_the_beginning,
            state_position: report.state_position.map(|position| position.to_string()),
            state_records: report.state_records,
            applied: frontier.map(|frontier| gtids(&frontier.heads.applied().iter().collect::<Vec<_>>())),
            digest: frontier.map(|frontier| format!("{:032x}", frontier.digest.total())),
            chain_heads: frontier.map(|frontier| chain_heads(&frontier.heads)),
            problems: report.problems.iter().map(ProblemObject::from).collect(),
            problems_unlisted: report.problems_unlisted,
        }
    }
}

/// `backup`: the manifest's contents and the backup's location.
#[derive(Debug, Serialize)]
pub(crate) struct BackupObject<'a> {
    directory: String,
    cluster: &'a str,
    cluster_id: &'a str,
    donor: u32,
    version: &'a str,
    time: &'a str,
    records: u64,
    write_sets: u64,
    bytes: u64,
    blake3: &'a str,
    began_with: &'a [String],
    holds: &'a [String],
    /// `SEGMENT:OFFSET` of the donor's log; null if the backup does not record it.
    log_end: Option<&'a str>,
    authority: Option<&'a str>,
    incremental: bool,
}

impl<'a> BackupObject<'a> {
    pub(crate) fn of(directory: &Path, manifest: &'a BackupManifest) -> Self {
        Self {
            directory: directory.display().to_string(),
            cluster: &manifest.cluster,
            cluster_id: &manifest.cluster_id,
            donor: manifest.donor,
            version: &manifest.version,
            time: &manifest.time,
            records: manifest.records,
            write_sets: manifest.write_sets,
            bytes: manifest.bytes,
            blake3: &manifest.blake3,
            began_with: &manifest.began_with,
            holds: &manifest.holds,
            log_end: manifest.log_end.as_deref(),
            authority: manifest.authority.as_deref(),
            incremental: manifest.incremental,
        }
    }
}

/// `backup`: the object of the root, with those of the placements by name.
#[derive(Debug, Default, Serialize)]
pub(crate) struct BackupSetObject<'a> {
    #[serde(flatten)]
    pub(crate) top: Option<BackupObject<'a>>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) placements: BTreeMap<&'a str, BackupObject<'a>>,
}

/// `verify` of a backup: `{"clean", "backup", "chain_heads", "problems"}`. What cannot be read is null.
#[derive(Debug, Serialize)]
pub(crate) struct BackupReportObject<'a> {
    clean: bool,
    backup: Option<BackupObject<'a>>,
    /// The hash chain of each origin, up to what the backup holds.
    chain_heads: Option<Vec<ChainHeadObject>>,
    problems: Vec<ProblemObject>,
    /// The placements and the increments.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    others: Vec<Self>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) missing_placements: Vec<String>,
}

impl<'a> BackupReportObject<'a> {
    pub(crate) fn of(directory: &Path, report: &'a BackupReport) -> Self {
        Self {
            clean: report.is_clean(),
            backup: report.manifest.as_ref().map(|manifest| BackupObject::of(directory, manifest)),
            chain_heads: report.survey.as_ref().map(|survey| chain_heads(&survey.end)),
            problems: report.problems.iter().map(ProblemObject::from).collect(),
            others: Vec::new(),
            missing_placements: Vec::new(),
        }
    }

    pub(crate) fn add(&mut self, other: Self) {
        self.clean &= other.clean;
        self.others.push(other);
    }

    pub(crate) fn add_problem(&mut self, place: &str, what: String) {
        self.clean = false;
        self.problems.push(ProblemObject::from(&Problem { place: place.to_owned(), what }));
    }
}

/// `restore`: `{"cluster", "cluster_id", "server_id", "backup", "increments", "omitted", "placements", "left_out"}`.
#[derive(Debug, Serialize)]
pub(crate) struct RestoredObject<'a> {
    #[serde(flatten)]
    identity: IdentityObject<'a>,
    backup: BackupObject<'a>,
    increments: usize,
    /// The number of write sets after the stop point.
    omitted: u64,
    pub(crate) placements: Vec<&'a str>,
    pub(crate) left_out: Vec<&'a str>,
}

impl<'a> RestoredObject<'a> {
    pub(crate) fn of(directory: &Path, restored: &'a Restored, chain: &BackupChain) -> Self {
        Self {
            identity: IdentityObject::from(&restored.identity),
            backup: BackupObject::of(directory, &restored.manifest),
            increments: chain.links().count() - 1,
            omitted: chain.omitted(),
            placements: Vec::new(),
            left_out: Vec::new(),
        }
    }
}

/// `repair`: what was wrong, and what was done.
#[derive(Debug, Default, Serialize)]
pub(crate) struct RepairedObject<'a> {
    problems: Vec<ProblemObject>,
    repaired: bool,
    /// An interrupted repair was completed, so the counts are unknown.
    resumed: bool,
    segments: u64,
    write_sets: u64,
    damaged_places: u64,
    waiting: u64,
    state_lost: Option<&'a str>,
    set_aside: Vec<String>,
}

impl<'a> RepairedObject<'a> {
    /// Nothing was wrong.
    pub(crate) fn unneeded() -> Self {
        Self::default()
    }

    pub(crate) fn of(problems: &'a [Problem], report: &'a RepairReport) -> Self {
        Self {
            problems: problems.iter().map(ProblemObject::from).collect(),
            repaired: true,
            resumed: report.is_resumed,
            segments: report.log.segments,
            write_sets: report.log.frames,
            damaged_places: report.log.damaged_places,
            waiting: report.waiting,
            state_lost: report.state_lost.as_deref(),
            set_aside: report.set_aside.iter().map(|path| path.display().to_string()).collect(),
        }
    }
}

/// `repair --abandon`: the number of discarded salvaged write sets.
#[derive(Debug, Serialize)]
pub(crate) struct AbandonedObject {
    pub(crate) abandoned: u64,
}

/// `fork show`: how far two nodes hold the same history of an origin.
#[derive(Debug, Serialize)]
pub(crate) struct ForkObject {
    pub(crate) origin: String,
    pub(crate) here: u32,
    pub(crate) there: u32,
    /// Whether the histories are equal as far as both reach.
    pub(crate) equal: bool,
    /// The last seq that both are known to have in common, and the first that is known to differ.
    pub(crate) common: Option<u64>,
    pub(crate) differs: Option<u64>,
    pub(crate) applied_here: u64,
    pub(crate) applied_there: u64,
}

/// `fork keep`: the discarded write sets, and where the node's files are now.
#[derive(Debug, Serialize)]
pub(crate) struct KeptObject {
    pub(crate) origin: String,
    pub(crate) common: u64,
    pub(crate) left_out: u64,
    pub(crate) waiting: u64,
    pub(crate) set_aside: Vec<String>,
}

/// Each line of `log dump`: `{"start", "end", "known_synced", "bytes"}` with either the write set or `"error"`.
#[derive(Debug, Serialize)]
pub(crate) struct LogEntryObject {
    start: String,
    end: String,
    known_synced: String,
    bytes: usize,
    #[serde(flatten)]
    write_set: Option<WriteSetObject>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
}

#[derive(Debug, Serialize)]
pub(crate) struct WriteSetObject {
    gtid: String,
    hlc: String,
    dependencies: DependenciesObject,
    changes: Vec<ChangeObject>,
}

/// The origin's applied-set: complete, or only the changes since its previous write set.
#[derive(Debug, Serialize)]
struct DependenciesObject {
    whole: bool,
    predecessor: Option<String>,
    applied: Vec<String>,
}

#[derive(Debug, Serialize)]
struct ChangeObject {
    op: &'static str,
    /// The keyspace's id.
    keyspace: String,
    #[serde(flatten)]
    key: Key,
    #[serde(skip_serializing_if = "str::is_empty")]
    field: String,
    supersedes: Vec<String>,
    /// Whether a delete stores a marker.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    marker: bool,
    #[serde(flatten)]
    value: Option<Value>,
}

impl From<&LogEntry> for LogEntryObject {
    fn from(entry: &LogEntry) -> Self {
        Self {
            start: entry.start.to_string(),
            end: entry.end.to_string(),
            known_synced: entry.known_synced.to_string(),
            bytes: entry.bytes,
            write_set: entry.write_set.as_ref().ok().map(WriteSetObject::from),
            error: entry.write_set.as_ref().err().map(ToString::to_string),
        }
    }
}

impl From<&WriteSet> for WriteSetObject {
    fn from(write_set: &WriteSet) -> Self {
        let predecessor = match &write_set.dependencies {
            Dependencies::Whole { predecessor, .. } => predecessor.map(|dot| dot.to_string()),
            Dependencies::Changed(_) => None,
        };
        Self {
            gtid: write_set.dot.to_string(),
            hlc: write_set.hlc.to_string(),
            dependencies: DependenciesObject {
                whole: matches!(write_set.dependencies, Dependencies::Whole { .. }),
                predecessor,
                applied: gtids(&write_set.dependencies.applied().iter().collect::<Vec<_>>()),
            },
            changes: write_set.changes.iter().map(ChangeObject::from).collect(),
        }
    }
}

impl From<&Change> for ChangeObject {
    fn from(change: &Change) -> Self {
        let value = change.effect.value().filter(|_| !change.is_delete());
        Self {
            op: if change.is_delete() { "delete" } else { "put" },
            keyspace: change.keyspace.to_string(),
            key: Key::of(&change.key),
            field: change.field.as_str().to_owned(),
            supersedes: gtids(&change.supersedes),
            marker: change.is_delete() && change.effect != Effect::Delete,
            value: value.filter(|value| !is_secret(change, value)).map(|value| Value::of(value)),
        }
    }
}

/// Whether a change stores a cluster key, with which contexts could be forged. A system record that this version cannot
/// decode may be one too.
fn is_secret(change: &Change, value: &[u8]) -> bool {
    let is_open = || matches!(SystemRecord::decode(value), Ok(SystemRecord::Member(_) | SystemRecord::Keyspace(_)));
    change.keyspace == KeyspaceId::SYSTEM && !is_open()
}

/// The owner of a data directory: `{"cluster", "cluster_id", "server_id"}`.
#[derive(Debug, Serialize)]
struct IdentityObject<'a> {
    cluster: &'a str,
    cluster_id: &'a str,
    server_id: u32,
}

impl<'a> From<&'a NodeIdentity> for IdentityObject<'a> {
    fn from(identity: &'a NodeIdentity) -> Self {
        Self { cluster: &identity.cluster, cluster_id: &identity.cluster_id, server_id: identity.server_id }
    }
}

/// `certs show`; times as in RFC 3339.
#[derive(Debug, Serialize)]
pub(crate) struct CertificateObject {
    pub(crate) name: String,
    pub(crate) not_before: String,
    pub(crate) not_after: String,
    pub(crate) fingerprint_sha256: String,
    pub(crate) key_sha256: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) hosts: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) placements: Vec<String>,
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    #[test]
    fn a_key_of_the_cluster_is_never_printed() {
        let secret = SystemRecord::ClusterKey(polyarch_crdt::ClusterKey { id: 1, secret: [b'S'; 32] });
        let change = |value: &[u8]| Change {
            keyspace: KeyspaceId::SYSTEM,
            key: polyarch_model::cluster::catalog::cluster_key_key(1),
            field: polyarch_crdt::FieldPath::opaque(),
            supersedes: Vec::new(),
            effect: Effect::Put(Bytes::copy_from_slice(value)),
        };
        for value in [secret.encode().to_vec(), b"of a later version: SSSSSSSS".to_vec()] {
            let printed = serde_json::to_string(&ChangeObject::from(&change(&value))).unwrap();
            assert!(!printed.contains("value") && !printed.contains("SSSS"), "{printed}");
        }
    }
}
