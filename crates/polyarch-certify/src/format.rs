//! The encoding of messages and log records.
//!
//! No type of `openraft` is serialized. Each has a *form* here with the released layout, so an update of that crate cannot
//! change a byte. A field of such a type is marked `#[serde(with = "format")]`.

use std::collections::BTreeSet;

use openraft::raft::{
    AppendEntriesRequest, SnapshotResponse, TransferLeaderError, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use openraft::vote::leader_id_std::CommittedLeaderId;
use openraft::{EntryPayload, Membership};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::types::{Batch, Entry, LogId, StoredMembership, Types, Vote};

/// The first byte of every message and log record.
const VERSION: u8 = 1;

pub(crate) fn encode(value: &impl Serialize) -> Vec<u8> {
    let mut bytes = vec![VERSION];
    polyarch_crdt::append_encoded(value, &mut bytes);
    bytes
}

pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    match postcard::take_from_bytes(bytes.strip_prefix(&[VERSION])?) {
        Ok((value, [])) => Some(value),
        _ => None,
    }
}

/// A type of `openraft` that is encoded as another type.
pub(crate) trait HasForm {
    type Form: Serialize + DeserializeOwned;

    fn to_form(&self) -> Self::Form;

    fn from_form(form: Self::Form) -> Self;
}

pub(crate) fn serialize<T: HasForm, S: Serializer>(value: &T, serializer: S) -> Result<S::Ok, S::Error> {
    value.to_form().serialize(serializer)
}

pub(crate) fn deserialize<'de, T: HasForm, D: Deserializer<'de>>(deserializer: D) -> Result<T, D::Error> {
    T::Form::deserialize(deserializer).map(T::from_form)
}

impl<T: HasForm> HasForm for Option<T> {
    type Form = Option<T::Form>;

    fn to_form(&self) -> Self::Form {
        self.as_ref().map(T::to_form)
    }

    fn from_form(form: Self::Form) -> Self {
        form.map(T::from_form)
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct LogIdForm {
    term: u64,
    index: u64,
}

impl HasForm for LogId {
    type Form = LogIdForm;

    fn to_form(&self) -> LogIdForm {
        LogIdForm { term: self.leader_id.term, index: self.index }
    }

    fn from_form(form: LogIdForm) -> Self {
        Self::new(CommittedLeaderId::new(form.term), form.index)
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct VoteForm {
    term: u64,
    /// Never `None`.
    voted_for: Option<u64>,
    is_committed: bool,
}

impl HasForm for Vote {
    type Form = VoteForm;

    fn to_form(&self) -> VoteForm {
        VoteForm { term: self.leader_id.term, voted_for: Some(self.leader_id.voted_for), is_committed: self.committed }
    }

    fn from_form(form: VoteForm) -> Self {
        // No server has the id 0.
        Self { committed: form.is_committed, ..Self::new(form.term, form.voted_for.unwrap_or(0)) }
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct MembershipForm {
    /// Two sets in joint consensus, otherwise one.
    voters: Vec<BTreeSet<u64>>,
    /// The voters and the learners.
    nodes: BTreeSet<u64>,
}

impl HasForm for Membership<u64, openraft::EmptyNode> {
    type Form = MembershipForm;

    fn to_form(&self) -> MembershipForm {
        MembershipForm { voters: self.get_joint_config().clone(), nodes: self.nodes().map(|(id, _)| *id).collect() }
    }

    fn from_form(form: MembershipForm) -> Self {
        Self::new_with_defaults(form.voters, form.nodes)
    }
}

impl HasForm for StoredMembership {
    type Form = (Option<LogIdForm>, MembershipForm);

    fn to_form(&self) -> Self::Form {
        (self.log_id().to_form(), self.membership().to_form())
    }

    fn from_form((log_id, membership): Self::Form) -> Self {
        Self::new(HasForm::from_form(log_id), HasForm::from_form(membership))
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) enum PayloadForm {
    Blank,
    Batch(Batch),
    Membership(MembershipForm),
}

impl HasForm for Entry {
    type Form = (LogIdForm, PayloadForm);

    fn to_form(&self) -> Self::Form {
        let payload = match &self.payload {
            EntryPayload::Blank => PayloadForm::Blank,
            EntryPayload::Normal(batch) => PayloadForm::Batch(batch.clone()),
            EntryPayload::Membership(membership) => PayloadForm::Membership(membership.to_form()),
        };
        (self.log_id.to_form(), payload)
    }

    fn from_form((log_id, payload): Self::Form) -> Self {
        let payload = match payload {
            PayloadForm::Blank => EntryPayload::Blank,
            PayloadForm::Batch(batch) => EntryPayload::Normal(batch),
            PayloadForm::Membership(membership) => EntryPayload::Membership(HasForm::from_form(membership)),
        };
        Self { log_id: LogId::from_form(log_id), payload }
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct AppendForm {
    vote: VoteForm,
    previous: Option<LogIdForm>,
    entries: Vec<(LogIdForm, PayloadForm)>,
    committed: Option<LogIdForm>,
}

impl HasForm for AppendEntriesRequest<Types> {
    type Form = AppendForm;

    fn to_form(&self) -> AppendForm {
        AppendForm {
            vote: self.vote.to_form(),
            previous: self.prev_log_id.to_form(),
            entries: self.entries.iter().map(Entry::to_form).collect(),
            committed: self.leader_commit.to_form(),
        }
    }

    fn from_form(form: AppendForm) -> Self {
        Self {
            vote: Vote::from_form(form.vote),
            prev_log_id: HasForm::from_form(form.previous),
            entries: form.entries.into_iter().map(Entry::from_form).collect(),
            leader_commit: HasForm::from_form(form.committed),
        }
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct CandidacyForm {
    vote: VoteForm,
    last: Option<LogIdForm>,
    is_transfer: bool,
}

impl HasForm for VoteRequest<Types> {
    type Form = CandidacyForm;

    fn to_form(&self) -> CandidacyForm {
        let is_transfer = self.leadership_transfer_from.is_some();
        CandidacyForm { vote: self.vote.to_form(), last: self.last_log_id.to_form(), is_transfer }
    }

    fn from_form(form: CandidacyForm) -> Self {
        // The form does not name the leader of the preceding term. The recipient fills it in.
        let from = form.is_transfer.then(|| Vote::new_committed(form.vote.term.saturating_sub(1), 0));
        let request = Self::new(Vote::from_form(form.vote), HasForm::from_form(form.last));
        Self { leadership_transfer_from: from, ..request }
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct BallotForm {
    vote: VoteForm,
    is_granted: bool,
    last: Option<LogIdForm>,
}

impl HasForm for VoteResponse<Types> {
    type Form = BallotForm;

    fn to_form(&self) -> BallotForm {
        BallotForm { vote: self.vote.to_form(), is_granted: self.vote_granted, last: self.last_log_id.to_form() }
    }

    fn from_form(form: BallotForm) -> Self {
        Self::new(Vote::from_form(form.vote), HasForm::from_form(form.last), form.is_granted)
    }
}

impl HasForm for SnapshotResponse<Types> {
    type Form = VoteForm;

    fn to_form(&self) -> VoteForm {
        self.vote.to_form()
    }

    fn from_form(form: VoteForm) -> Self {
        Self::new(Vote::from_form(form))
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct TransferForm {
    leader: VoteForm,
    successor: u64,
    last: Option<LogIdForm>,
}

impl HasForm for TransferLeaderRequest<Types> {
    type Form = TransferForm;

    fn to_form(&self) -> TransferForm {
        let last = self.last_log_id().map(LogId::to_form);
        TransferForm { leader: self.from_leader().to_form(), successor: *self.to_node_id(), last }
    }

    fn from_form(form: TransferForm) -> Self {
        Self::new(Vote::from_form(form.leader), form.successor, HasForm::from_form(form.last))
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) enum TransferErrorForm {
    VoteChanged { expected: VoteForm, actual: VoteForm },
    LogNotFlushed { expected: Option<LogIdForm>, actual: Option<LogIdForm> },
}

impl HasForm for TransferLeaderResponse<Types> {
    type Form = Result<(), TransferErrorForm>;

    fn to_form(&self) -> Self::Form {
        self.as_ref().copied().map_err(|error| match error {
            TransferLeaderError::VoteChanged { expected, actual } => {
                TransferErrorForm::VoteChanged { expected: expected.to_form(), actual: actual.to_form() }
            }
            TransferLeaderError::LogNotFlushed { expected, actual } => {
                TransferErrorForm::LogNotFlushed { expected: expected.to_form(), actual: actual.to_form() }
            }
        })
    }

    fn from_form(form: Self::Form) -> Self {
        form.map_err(|error| match error {
            TransferErrorForm::VoteChanged { expected, actual } => TransferLeaderError::VoteChanged {
                expected: Vote::from_form(expected),
                actual: Vote::from_form(actual),
            },
            TransferErrorForm::LogNotFlushed { expected, actual } => TransferLeaderError::LogNotFlushed {
                expected: HasForm::from_form(expected),
                actual: HasForm::from_form(actual),
            },
        })
    }
}
