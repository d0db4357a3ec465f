//! Certified keyspaces: their administration, stale reads, and the client's memory of which keyspaces are certified.

use std::collections::HashSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{PoisonError, RwLock};

use polyarch_crdt::Dot;
use polyarch_model::api::admin::Command;
use polyarch_model::api::voter::CertificationView;
use polyarch_model::api::{Read, Refusal, Request, Response, Written};
use polyarch_model::cluster::catalog::KeyspaceKind;
use polyarch_model::cluster::certification::CERTIFIED_SERVER_ID;
use polyarch_model::model::sequence::Sequence;

use crate::batch::written;
use crate::client::Client;
use crate::error::Error;

/// # Operations: certification
impl Client {
    /// Creates a certified keyspace of the kind `lww` or `doc`. The cluster must have [voters](Client::set_voters).
    ///
    /// # Errors
    /// As [`Client::create_keyspace`]. [`Refusal::NoVoters`] or [`Refusal::NoQuorum`].
    pub async fn create_certified_keyspace(&self, name: &str, kind: KeyspaceKind) -> Result<Written, Error> {
        self.create_certified_keyspace_with(name, kind, Sequence::default()).await
    }

    /// Like [`Client::create_certified_keyspace`], with sequence settings.
    ///
    /// # Errors
    /// As [`Client::create_certified_keyspace`].
    pub async fn create_certified_keyspace_with(
        &self,
        name: &str,
        kind: KeyspaceKind,
        sequence: Sequence,
    ) -> Result<Written, Error> {
        self.administer(Command::CreateCertified { name: name.to_owned(), kind, sequence }, written).await
    }

    /// Makes these members the voters. The first call starts the Raft group, which needs every member. A later call needs
    /// a majority of the old and of the new voters. The call is safe to repeat.
    ///
    /// # Errors
    /// As [`Client::get`]. [`Refusal::InvalidVoters`], [`Refusal::MembersMissing`], [`Refusal::NoQuorum`] or
    /// [`Refusal::VoterChange`].
    pub async fn set_voters(&self, voters: &[u32]) -> Result<(), Error> {
        self.administer(Command::SetVoters { voters: voters.to_vec(), is_new_group: false }, written).await.map(drop)
    }

    /// Replaces a Raft group that has lost its quorum permanently. It needs every member, so remove the lost ones first.
    /// Transactions that no remaining member has applied are lost.
    ///
    /// # Errors
    /// As [`Client::put`]. [`Refusal::InvalidVoters`], [`Refusal::MembersMissing`] or [`Refusal::VoterChange`].
    pub async fn start_new_group(&self, voters: &[u32]) -> Result<(), Error> {
        self.administer(Command::SetVoters { voters: voters.to_vec(), is_new_group: true }, written).await.map(drop)
    }

    /// Returns the Raft group and the certified keyspaces, as the current node sees them. The view is empty if the cluster
    /// has no voters.
    ///
    /// # Errors
    /// As [`Client::get`].
    pub async fn certification(&self) -> Result<CertificationView, Error> {
        Ok(self.coordination().await?.map(|view| view.certification).unwrap_or_default())
    }

    /// The form in which this client sends a request.
    pub(crate) fn as_sent(&self, mut request: Request) -> Request {
        match &mut request {
            _ if !self.has_stale_reads => {}
            Request::Read(Read::Get { is_stale, .. }) => *is_stale = true,
            Request::Read(Read::Scan(scan)) => scan.is_stale = true,
            Request::Read(Read::Query(query)) => query.is_stale = true,
            _ => {}
        }
        request
    }
}

/// The keyspaces that responses have shown to be certified. Their requests can wait for a quorum.
#[derive(Default)]
pub(crate) struct CertifiedKeyspaces {
    /// Whether `names` was ever changed. Checked without the lock.
    is_used: AtomicBool,
    names: RwLock<HashSet<String>>,
}

impl CertifiedKeyspaces {
    /// Whether a request is known to need the leader.
    pub(crate) fn need_leader(&self, request: &Request) -> bool {
        self.is_used.load(Ordering::Relaxed)
            && keyspace_of(request)
                .is_some_and(|name| self.names.read().unwrap_or_else(PoisonError::into_inner).contains(name))
    }

    /// `was_known` is what [`CertifiedKeyspaces::need_leader`] returned for the request.
    pub(crate) fn learn(&self, request: &Request, was_known: bool, result: &Result<Response, Refusal>) {
        let is_certified = |dot: &Dot| dot.origin.server_id == CERTIFIED_SERVER_ID;
        let shown = match result {
            Ok(Response::Written(written)) => written.dot.as_ref().map(is_certified),
            Ok(Response::Record(read, _)) => read.view.siblings.first().map(|sibling| is_certified(&sibling.dot)),
            Err(Refusal::NoQuorum { .. } | Refusal::LeaderChanged | Refusal::Undecided) => Some(true),
            _ => None,
        };
        if let Some(is_certified) = shown.filter(|is_certified| *is_certified != was_known)
            && let Some(name) = keyspace_of(request)
        {
            self.is_used.store(true, Ordering::Relaxed);
            let mut names = self.names.write().unwrap_or_else(PoisonError::into_inner);
            _ = if is_certified { names.insert(name.to_owned()) } else { names.remove(name) };
        }
    }
}

/// The first keyspace of a write or of a linearizable read.
fn keyspace_of(request: &Request) -> Option<&str> {
    request.read_keyspace().or_else(|| request.write_keys().next().map(|(keyspace, _)| keyspace))
}
