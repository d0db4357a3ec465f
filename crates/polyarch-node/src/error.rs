//! The errors of starting a node and of preparing its data directory.

use std::net::SocketAddr;
use std::path::PathBuf;

use polyarch_model::storage::StorageError;
use polyarch_store::log::LogError;
use polyarch_store::{OpenError, RepairError};
use polyarch_transport::{BindError, CredentialsError};

/// Why a node does not start. Nothing was lost.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// The certificate cannot be used.
    #[error(transparent)]
    Credentials(#[from] CredentialsError),
    /// The certificate is a client's.
    #[error("{identity} is not a node certificate; create one with `polyarch certs node`")]
    NotANode {
        /// What the certificate states.
        identity: String,
    },
    /// The data directory is not initialized.
    #[error("{directory} is not initialized; run the node with `polyarch start`, which joins or creates its cluster")]
    NotFounded {
        /// The directory.
        directory: PathBuf,
    },
    /// A restore into the data directory did not finish.
    #[error("{directory} contains an interrupted restore; run `polyarch restore` again, or remove the directory")]
    RestoreUnfinished {
        /// The directory.
        directory: PathBuf,
    },
    /// The data directory has data but no identity.
    #[error(
        "{directory} contains a log, but identity.toml is missing; restore that file from a copy, because a node \
         writes it only once"
    )]
    IdentityMissing {
        /// The directory.
        directory: PathBuf,
    },
    /// The data directory belongs to another node.
    #[error("{directory} contains the data of {found}, but the certificate is for {wanted}")]
    WrongIdentity {
        /// The directory.
        directory: PathBuf,
        /// The identity in the data directory.
        found: String,
        /// The identity in the certificate.
        wanted: String,
    },
    /// Only an empty directory can be initialized.
    #[error("{directory} already contains {holds}; use another directory")]
    NotVacant {
        /// The directory.
        directory: PathBuf,
        /// What the directory contains.
        holds: String,
    },
    /// `identity.toml` cannot be read or written.
    #[error("{path}: {problem}")]
    Identity {
        /// The file.
        path: PathBuf,
        /// What is wrong.
        problem: String,
    },
    /// `init` found a peer that already belongs to a cluster.
    #[error("the member at {address} already belongs to cluster {cluster_id}; join that cluster instead")]
    AlreadyFounded {
        /// The peer.
        address: String,
        /// Its cluster.
        cluster_id: String,
    },
    /// The data directory is empty, and a running member has the server id of its certificate.
    #[error("a running member has server id {server_id}, as {address} reports; this node has not joined")]
    ServerIdInUse {
        /// The server id.
        server_id: u32,
        /// The peer that reaches that member.
        address: String,
    },
    /// `join` has no peer addresses.
    #[error("`peers` is empty in the configuration; list the address of at least one member to join through")]
    NoPeers,
    /// No peer responded to `join`.
    #[error("no member responded ({tried})")]
    NoMemberAnswers {
        /// Each address with its error.
        tried: String,
    },
    /// Every member that responded to `join` has a certificate that this node rejects, or rejects this node's
    /// certificate.
    #[error("cannot join: this node and the members do not accept each other's certificates ({tried})")]
    NoMemberTrusted {
        /// Each address with its error.
        tried: String,
    },
    /// The password of the first administrator cannot be read, or is invalid.
    #[error("cannot use the file that `bootstrap.admin_password_file` names: {problem}; the cluster cannot be created")]
    AdminPassword {
        /// What is wrong.
        problem: String,
    },
    /// `[http.jwt]` or its file with keys is invalid.
    #[error("{problem}")]
    Jwt {
        /// What is wrong.
        problem: String,
    },
    /// The data cannot be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The log cannot be written.
    #[error(transparent)]
    Log(#[from] LogError),
    /// A record cannot be read.
    #[error(transparent)]
    Storage(StorageError),
    /// The address cannot be listened on.
    #[error(transparent)]
    Bind(#[from] BindError),
    /// The address of `[metrics]` cannot be listened on.
    #[error("cannot listen on {address} (TCP) for metrics: {cause}")]
    Metrics {
        /// The address.
        address: SocketAddr,
        /// The operating system's error.
        cause: std::io::Error,
    },
    /// The socket's local address cannot be determined.
    #[error("cannot determine the listening address: {0}")]
    Address(std::io::Error),
    /// A thread cannot be created.
    #[error("cannot start a thread: {0}")]
    Thread(std::io::Error),
    /// The process may open too few files.
    #[error("this process may have only {limit} open files, and a node needs at least {needed}; nothing was changed")]
    Descriptors {
        /// The limit, after the node has tried to raise it.
        limit: usize,
        /// The lowest limit that works.
        needed: usize,
    },
    /// The node cannot hold a placement.
    #[error("{problem}")]
    Placement {
        /// What is wrong.
        problem: String,
    },
    /// A damaged state store cannot be replaced. The next start tries again.
    #[error("cannot rebuild the damaged state store: {0}; nothing was lost, and the next start tries again")]
    Rebuild(RepairError),
    /// The files, the addresses or the invitation of an embedded node cannot be used.
    #[error("{problem}")]
    Setup {
        /// What is wrong.
        problem: String,
    },
}
