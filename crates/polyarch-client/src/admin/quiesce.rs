//! Quiesce: a pause of client writes on every member, with proof that all members are equal.

use std::time::Duration;

use polyarch_crdt::{AppliedSet, Dot};
use polyarch_model::api::admin::{BarrierView, Command, MemberReport, Release};
use polyarch_model::api::{Refusal, Response, Written};

use crate::batch::written;
use crate::client::Client;
use crate::deadline::Timeout;
use crate::error::Error;

/// How often the proof is repeated. A member's own system write can fall between its two barriers.
const PROOF_ATTEMPTS: u32 = 5;

/// Evidence that every member rejects writes and has the same data.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct QuiesceProof {
    /// The write that began the quiesce. `None` from [`Client::prove_quiesced`].
    pub gtid: Option<Dot>,
    /// The write sets that every member has. For one keyspace, members can have later writes to other keyspaces.
    pub applied: AppliedSet,
    /// The digest on every member, of the keyspace or of all records.
    pub digest: u128,
    /// The report of each member, in order of server ids.
    pub members: Vec<MemberReport>,
}

/// # Operations: quiesce
impl Client {
    /// Pauses client writes to a keyspace, or to all with `None`, on every member, and proves that all members are equal.
    /// The pause lasts until [`Client::release`] or for `duration`. Needs the `admin` role.
    ///
    /// # Errors
    /// As for [`Client::prove_quiesced`]. The pause is then released.
    pub async fn quiesce(&self, keyspace: Option<&str>, duration: Duration) -> Result<QuiesceProof, Error> {
        self.quiesce_with(keyspace, duration, drop).await
    }

    /// Like [`Client::quiesce`], and passes the quiesce's GTID to `begun` before the proof. A caller that cancels the
    /// future can then release the quiesce with [`Release::One`].
    ///
    /// # Errors
    /// As for [`Client::quiesce`].
    pub async fn quiesce_with(
        &self,
        keyspace: Option<&str>,
        duration: Duration,
        begun: impl FnOnce(Dot),
    ) -> Result<QuiesceProof, Error> {
        let session = self.in_session();
        // Members that are behind catch up, and an unreachable one is found, before any write is paused.
        session.barrier(None).await?;
        let for_ms = u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        let gtid =
            session.administer(Command::Quiesce { keyspace: keyspace.map(str::to_owned), for_ms }, written).await?.dot;
        if let Some(gtid) = gtid {
            begun(gtid);
        }
        match session.prove(keyspace, duration).await {
            Ok(proof) => Ok(QuiesceProof { gtid, ..proof }),
            Err(error) => {
                if let Some(gtid) = gtid {
                    // If this fails too, the time limit ends the pause.
                    let _ = session.release(Release::One(gtid)).await;
                }
                // Only the time limit can have ended a quiesce that every member has applied.
                Err(match error {
                    Error::Refused(Refusal::NotQuiesced { .. }) => Error::NotQuiescent { members: Vec::new() },
                    error => error,
                })
            }
        }
    }

    /// Proves that a quiesce is in force on every member, and that all have the same data. Each member reads the whole
    /// keyspace, so a large one needs a longer timeout.
    ///
    /// # Errors
    /// [`Refusal::MembersMissing`] if a member does not respond, [`Refusal::NotQuiesced`] if no member is quiesced,
    /// [`Error::NotQuiescent`] if only some are, [`Error::MembersDiffer`], and the errors of [`Client::get`].
    pub async fn prove_quiesced(&self, keyspace: Option<&str>) -> Result<QuiesceProof, Error> {
        self.in_session().prove(keyspace, Duration::ZERO).await
    }

    /// Ends quiesces. [`Written::dot`] is `None` if there was none.
    ///
    /// # Errors
    /// As for [`Client::get`]. It is safe to repeat.
    pub async fn release(&self, quiesces: Release) -> Result<Written, Error> {
        self.administer(Command::Release(quiesces), written).await
    }

    /// `scan_time`: how long the members' scans may take if the client has no timeout of its own.
    async fn prove(&self, keyspace: Option<&str>, scan_time: Duration) -> Result<QuiesceProof, Error> {
        let scanning = match self.timeout {
            Timeout::Default if keyspace.is_some() => self.with_idle_timeout(scan_time.max(self.timeout.duration())),
            _ => self.clone(),
        };
        let mut members = Vec::new();
        for _ in 0..PROOF_ATTEMPTS {
            // The first barrier collects all writes, and the second spreads them.
            self.barrier(None).await?;
            let barrier = scanning.barrier(keyspace).await?;
            members = barrier.members;
            let writing: Vec<u32> =
                members.iter().filter(|report| !report.is_quiesced).map(|report| report.server_id).collect();
            if writing.len() == members.len() {
                return Err(Error::Refused(Refusal::NotQuiesced { keyspace: keyspace.unwrap_or("--all").to_owned() }));
            } else if !writing.is_empty() {
                return Err(Error::NotQuiescent { members: writing });
            }
            let first = &members[0];
            if members
                .iter()
                .all(|one| one.digest == first.digest && (keyspace.is_some() || one.applied == first.applied))
            {
                let applied = if keyspace.is_some() { barrier.reached } else { first.applied.clone() };
                return Ok(QuiesceProof { gtid: None, applied, digest: first.digest, members });
            }
        }
        Err(Error::MembersDiffer { members })
    }

    pub(crate) async fn barrier(&self, keyspace: Option<&str>) -> Result<BarrierView, Error> {
        let view = |response| match response {
            Response::Barrier(view) => Some(*view),
            _ => None,
        };
        self.administer(Command::Barrier { keyspace: keyspace.map(str::to_owned) }, view).await
    }
}
