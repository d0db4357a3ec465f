use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use polyarch_crdt::Dot;
use polyarch_model::api::admin::MemberReport;
use polyarch_model::api::{Refusal, RefusalOutcome};
use polyarch_transport::PeerRefusal;
use polyarch_transport::{BindError, CredentialsError, Obstacle};

use crate::address::NodeAddress;
use crate::profile::ProfileError;
use crate::record::MultipleValues;

/// The error of a client call. Each variant documents whether a write was applied.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A node rejected the request. Nothing was written, unless [`Error::is_outcome_unknown`] is true.
    #[error("{0}")]
    Refused(Refusal),
    /// No connection was established before the deadline, or none is possible (see [`Error::obstacle`]). Nothing was
    /// written.
    #[error("{}: {}", heading(.tried), list(.tried))]
    Unreachable {
        /// The failure of each node.
        tried: Vec<Tried>,
    },
    /// No response arrived before the deadline. Nothing was written: the call was a read, or the write was never sent.
    #[error(
        "{node} did not respond within {after:?}; the node or the network is slow or down. Retry, or increase the timeout"
    )]
    TimedOut {
        /// The node that did not respond.
        node: NodeAddress,
        /// The call's timeout.
        after: Duration,
    },
    /// A write was sent, but its response was lost. The write **may or may not have been applied**, and was not resent.
    ///
    /// A blind retry could overwrite a later write of another client. Read the keys first. If the write is missing,
    /// repeat it with the context of that read ([`Record::shown`](crate::Record::shown)).
    #[error(
        "the outcome of this write is unknown: {node}: {cause}. \
         Read the keys; if the write is missing, write again with the context of that read"
    )]
    OutcomeUnknown {
        /// The node that the write was sent to.
        node: NodeAddress,
        /// Why the response was lost.
        cause: String,
    },
    /// A node sent an invalid response to a read, and its connection was closed. Compare the versions of node and
    /// client.
    #[error("protocol error from {node}: {cause}. Compare the versions of node and client")]
    Protocol {
        /// The node.
        node: NodeAddress,
        /// What was invalid.
        cause: String,
    },
    /// A node rejected or aborted a snapshot. The frames already received are valid, and the transfer can be resumed.
    #[error("{node} cannot send a snapshot: {reason}")]
    SnapshotGivenUp {
        /// The node.
        node: NodeAddress,
        /// The reason that the node gave.
        reason: String,
    },
    /// A snapshot transfer was interrupted. The frames already received are valid, and the transfer can be resumed.
    #[error("the snapshot transfer from {node} was interrupted: {cause}")]
    SnapshotBrokeOff {
        /// The node.
        node: NodeAddress,
        /// The cause of the interruption.
        cause: String,
    },
    /// The value to restore is unavailable: the write was in no conflict of the key, the ledgers have pruned it, or the
    /// member that stores it is unreachable. Nothing was written.
    #[error("no value of {dot} was found in the conflicts of this key")]
    ValueNotKnown {
        /// The GTID of the original write.
        dot: Dot,
    },
    /// The client's settings are invalid.
    #[error(transparent)]
    Profile(#[from] ProfileError),
    /// A schema file or a model is invalid. Nothing was written.
    #[error(transparent)]
    Schema(#[from] polyarch_schema::SchemaError),
    /// A quiesce is not in force on every member.
    #[error(
        "{}, so the quiesce is not proven: its time limit passed, or a clock is ahead. Quiesce again with a longer limit",
        accepting(.members)
    )]
    NotQuiescent {
        /// The members that accept writes. Empty if all do.
        members: Vec<u32>,
    },
    /// Quiesced members have different data.
    #[error("the members are quiesced but not equal: {}. Check `polyarch alarms` and `polyarch diff`", digests(.members))]
    MembersDiffer {
        /// The report of each member.
        members: Vec<MemberReport>,
    },
    /// The client's certificate, private key or CA certificate is invalid.
    #[error(transparent)]
    Credentials(#[from] CredentialsError),
    /// The client's socket could not be opened.
    #[error("cannot open the client socket: {0}")]
    Socket(#[from] BindError),
    /// A read needs a single value, but the key has several. Nothing was written.
    #[error(transparent)]
    MultipleValues(#[from] MultipleValues),
    /// [`Client::counter`](crate::Client::counter) read a value that is not an integer.
    #[error("the value of {} is not an integer; check that the keyspace has the kind `counter`", place(keyspace, key))]
    NotACounter {
        /// The keyspace.
        keyspace: String,
        /// The key.
        key: Bytes,
    },
    /// A stored value cannot be deserialized as the requested type. Nothing was written.
    #[error(
        "the value of {} does not match the requested type: {cause}{}",
        place(keyspace, key),
        remedy(keyspace, cause)
    )]
    Decode {
        /// The keyspace.
        keyspace: String,
        /// The key.
        key: Bytes,
        /// The deserialization error.
        #[source]
        cause: serde_json::Error,
    },
    /// A value cannot be serialized as JSON, or its JSON cannot be read back. Nothing was written.
    #[error("the value for {} cannot be stored as JSON: {cause}. Nothing was written", place(keyspace, key))]
    Encode {
        /// The keyspace.
        keyspace: String,
        /// The key.
        key: Bytes,
        /// The serialization error.
        #[source]
        cause: serde_json::Error,
    },
    /// An update changes fields that have concurrent values. Nothing was written.
    #[error("{} has an open conflict in {paths:?}, so nothing was written; resolve it first", place(keyspace, key))]
    #[non_exhaustive]
    OpenConflict {
        /// The keyspace.
        keyspace: String,
        /// The key.
        key: Bytes,
        /// The fields, for [`Client::resolve`](crate::Client::resolve).
        paths: Vec<String>,
    },
    /// A typed update could lose stored members that its type does not have. Nothing was written.
    #[error(
        "the update of {} replaces or moves objects in {path:?} whose members the type does not all have, so nothing \
         was written; to keep these members, add a `#[serde(flatten)]` map to the type. To discard them, remove the \
         objects in a separate update",
        place(keyspace, key)
    )]
    #[non_exhaustive]
    UnknownMembers {
        /// The keyspace.
        keyspace: String,
        /// The key.
        key: Bytes,
        /// The object or the array, as a JSON Pointer with `*` for an element.
        path: String,
    },
    /// The document to edit does not exist. Nothing was written.
    #[error("{} does not exist, so nothing was written", place(keyspace, key))]
    #[non_exhaustive]
    NotFound {
        /// The keyspace.
        keyspace: String,
        /// The key.
        key: Bytes,
    },
    /// The arguments or the types of a call do not fit. Nothing was written.
    #[error("{cause}")]
    #[non_exhaustive]
    InvalidCall {
        /// What does not fit.
        cause: String,
    },
    /// [`Documents::put_many`](crate::Documents::put_many) failed, and has written **some of its keys**.
    #[error("{} keys were written, and {} more may have been: {cause}", written.len(), uncertain.len())]
    #[non_exhaustive]
    PartialWrite {
        /// The keys that were written.
        written: Vec<Bytes>,
        /// The keys whose outcome is unknown.
        uncertain: Vec<Bytes>,
        /// The error of the last batch.
        #[source]
        cause: Box<Error>,
    },
}

impl Error {
    pub(crate) fn invalid_call(cause: impl Into<String>) -> Self {
        Self::InvalidCall { cause: cause.into() }
    }

    /// Whether the call got no response: no node was reachable, the call timed out, or the response was lost.
    pub fn is_unreachable(&self) -> bool {
        matches!(self, Self::Unreachable { .. } | Self::TimedOut { .. } | Self::OutcomeUnknown { .. })
    }

    /// The kind of connection failure that all nodes have in common, or [`Obstacle::NoAnswer`] if they differ. `None`
    /// unless the error is [`Error::Unreachable`].
    pub fn obstacle(&self) -> Option<Obstacle> {
        match self {
            Self::Unreachable { tried } => Some(obstacle(tried)),
            _ => None,
        }
    }

    /// Whether a node rejected the request.
    pub fn is_refusal(&self) -> bool {
        self.refusal().is_some()
    }

    /// The reason why a node rejected the request, if one did.
    pub fn refusal(&self) -> Option<&Refusal> {
        match self {
            Self::Refused(refusal) => Some(refusal),
            _ => None,
        }
    }

    /// Whether the write may have been applied despite the error.
    pub fn is_outcome_unknown(&self) -> bool {
        matches!(self, Self::OutcomeUnknown { .. } | Self::PartialWrite { .. })
            || self.refusal().is_some_and(|refusal| refusal.outcome() == RefusalOutcome::Unknown)
    }

    pub(crate) fn may_have_written(&self) -> bool {
        self.is_outcome_unknown() || matches!(self, Self::Refused(Refusal::Unreplicated { .. }))
    }

    /// Whether the profile, the credentials or the socket could not be set up. No request was sent.
    pub fn is_setup(&self) -> bool {
        matches!(self, Self::Profile(_) | Self::Credentials(_) | Self::Socket(_))
    }
}

/// A failed attempt to reach one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tried {
    /// The node.
    pub node: NodeAddress,
    /// A description of the failure.
    pub reason: String,
    /// The kind of failure.
    pub obstacle: Obstacle,
    /// What was wrong with the certificate of the node or of the client, if that is known.
    pub certificate_fault: Option<PeerRefusal>,
}

impl Tried {
    /// A node that did not respond, or whose connection was lost.
    pub(crate) fn unanswered(node: NodeAddress, reason: impl Into<String>) -> Self {
        Self { node, reason: reason.into(), obstacle: Obstacle::NoAnswer, certificate_fault: None }
    }
}

impl fmt::Display for Tried {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Most reasons begin with the address that was dialled.
        if self.reason.contains(self.node.as_str()) {
            f.write_str(&self.reason)
        } else {
            write!(f, "{}: {}", self.node, self.reason)
        }
    }
}

/// The obstacle that all nodes share. Otherwise `NoAnswer`, because a retry may succeed.
fn obstacle(tried: &[Tried]) -> Obstacle {
    let first = tried.first().map_or(Obstacle::NoAnswer, |tried| tried.obstacle);
    match tried.iter().all(|tried| tried.obstacle == first) {
        true => first,
        false => Obstacle::NoAnswer,
    }
}

fn heading(tried: &[Tried]) -> &'static str {
    match obstacle(tried) {
        Obstacle::NotTrusted => "no node presented a certificate that this client trusts",
        Obstacle::Refused => "the nodes rejected this client's certificate",
        Obstacle::NotHeld => "none of these nodes holds the placement",
        _ => "no node could be reached",
    }
}

/// A delete that is concurrent with an edit leaves a document without most of its members.
fn remedy(keyspace: &str, cause: &serde_json::Error) -> String {
    if cause.to_string().contains("expected map with a single key") {
        return ". Two writers may have set different variants of an enum; set the field again, and declare it as `@whole`".to_owned();
    }
    if !cause.to_string().starts_with("missing field") {
        return String::new();
    }
    format!(". If a concurrent delete removed it, `polyarch keyspace require {keyspace} /FIELD` lets deletes win")
}

fn place(keyspace: &str, key: &[u8]) -> String {
    format!("key `{}` in keyspace `{}`", String::from_utf8_lossy(key).escape_debug(), keyspace.escape_debug())
}

fn accepting(members: &[u32]) -> String {
    match members {
        [] => "all members accept writes".to_owned(),
        [one] => format!("member {one} accepts writes"),
        _ => format!("members {} accept writes", members.iter().map(u32::to_string).collect::<Vec<_>>().join(", ")),
    }
}

fn digests(members: &[MemberReport]) -> String {
    let digest = |report: &MemberReport| format!("member {} has digest {:032x}", report.server_id, report.digest);
    members.iter().map(digest).collect::<Vec<_>>().join(", ")
}

fn list(tried: &[Tried]) -> String {
    tried.iter().map(Tried::to_string).collect::<Vec<_>>().join("; ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_message_names_the_failure_that_all_nodes_share() {
        let tried = |obstacle| Tried {
            node: "a:1".parse().unwrap(),
            reason: "so".to_owned(),
            obstacle,
            certificate_fault: None,
        };
        use Obstacle::{NoAnswer, NotTrusted, Refused};
        for (obstacles, expected, message) in [
            (
                vec![NotTrusted, NotTrusted],
                NotTrusted,
                "no node presented a certificate that this client trusts: a:1: so; a:1: so",
            ),
            (vec![Refused], Refused, "the nodes rejected this client's certificate: a:1: so"),
            (vec![NotTrusted, NoAnswer], NoAnswer, "no node could be reached: a:1: so; a:1: so"),
        ] {
            let error = Error::Unreachable { tried: obstacles.into_iter().map(tried).collect() };
            assert_eq!((error.obstacle(), error.to_string().as_str()), (Some(expected), message));
        }
    }
}
