use std::error::Error;
use std::io;

use polyarch_client::Watch;
use tokio_postgres::config::SslMode;
use tokio_postgres::error::SqlState;

/// A failure of the mirror. No message contains the password.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum MirrorError {
    /// The URL, a variable or a file that they name is invalid.
    #[error("invalid settings for PostgreSQL: {0}")]
    Settings(String),
    /// PostgreSQL is unreachable, or has rejected a statement.
    #[error("PostgreSQL: {}", describe(.0))]
    Postgres(#[from] tokio_postgres::Error),
    /// A connection to these hosts has failed.
    #[error("PostgreSQL at {}: {}", .0, describe(.1))]
    Connect(String, tokio_postgres::Error),
    /// A server at these hosts has agreed to TLS that the mirror need not verify, and the handshake has failed.
    #[error(
        "PostgreSQL at {} offers TLS, but the handshake failed: {}. The mirror needs the key exchange X25519, P-256 or \
         P-384, the cipher AES-GCM or ChaCha20, and a certificate with a key of RSA (2,048 bits or more), P-256, P-384 \
         or Ed25519. Check the server's settings and any client certificate, or set sslmode=disable to send the \
         documents in clear text",
        .0, .1
    )]
    Handshake(String, rustls::Error),
    /// A pooler at these hosts gives each transaction another session.
    #[error(
        "{0} is a pooler in transaction or statement mode, which would pass the mirror's locks and settings to other \
         clients; connect to PostgreSQL directly, or use pool_mode = session"
    )]
    SharedSessions(String),
    /// PostgreSQL has not completed a login.
    #[error("PostgreSQL did not respond to a new connection in time")]
    ConnectTimeout,
    /// PostgreSQL has not completed a short statement.
    #[error("PostgreSQL did not respond to a statement in time")]
    ResponseTimeout,
    /// A request to the nodes has failed.
    #[error("{0}")]
    Polyarch(#[from] polyarch_client::Error),
    /// The database has this encoding instead of UTF-8.
    #[error("the database has the encoding {0}, which cannot store all documents; create one with UTF8")]
    Encoding(String),
    /// PostgreSQL would shorten this name.
    #[error("the name `{0}` is longer than PostgreSQL's limit of 63 bytes; choose a shorter one")]
    LongName(String),
    /// Another table or view has this name.
    #[error(
        "{0} exists, and the mirror has not created it for this keyspace. If it is yours, rename it or pass another \
         --schema. The names polyarch_relations, polyarch_streams, KEYSPACE_view and KEYSPACE_archive are reserved"
    )]
    ForeignTable(String),
    /// No keyspace of documents has this name.
    #[error("no readable keyspace of the kind doc is named `{0}`; check `polyarch keyspace list` and --placement")]
    NoDocuments(String),
    /// The patterns select nothing.
    #[error("no placement matches --placement; see `polyarch placement list`")]
    NoPlacement,
    /// The table has writes that no reachable node has.
    #[error(
        "no reachable node has all writes that the table has, so it keeps its rows. If those writes are lost, as after \
         a restore, `polyarch mirror reload` accepts the loss"
    )]
    TableAhead,
    /// The stored state is not the one that this process has written.
    #[error("the table or its position was replaced, as by a reload, a restore or another mirror")]
    Replaced,
    /// A reload has found no stream of this keyspace.
    #[error(
        "`{0}` is not mirrored in the selected placements, so nothing is reloaded; check `polyarch mirror status` and \
         --placement"
    )]
    NotMirrored(String),
    /// This keyspace has no required field.
    #[error(
        "keyspace `{0}` requires no top-level field, so a late edit could bring back a part of an archived document; \
         require one that never changes, as in `polyarch keyspace require {0} /id`. A certified keyspace needs \
         the role `operate` instead"
    )]
    NothingRequired(String),
    /// An insert into this archive has succeeded without storing all rows.
    #[error("{0} did not store a row, so its document was not deleted; check the table's triggers")]
    RowSkipped(String),
    /// The node returns no contexts.
    #[error("the node is still joining the cluster, and cannot check that a document is unchanged; retry later")]
    NoContext,
}

impl MirrorError {
    /// The failure of a connection in a mode of TLS.
    pub(crate) fn of_connection(hosts: String, mode: SslMode, error: tokio_postgres::Error) -> Self {
        let cause = error.source().and_then(|cause| cause.downcast_ref::<io::Error>()?.get_ref());
        match cause.and_then(|cause| cause.downcast_ref::<rustls::Error>()) {
            Some(cause) if mode == SslMode::Prefer => Self::Handshake(hosts, cause.clone()),
            _ => Self::Connect(hosts, error),
        }
    }

    /// Whether a login without TLS could succeed with it.
    pub(crate) fn may_need_tls(&self) -> bool {
        matches!(self, Self::Connect(_, error) if error.code() == Some(&SqlState::INVALID_AUTHORIZATION_SPECIFICATION))
    }

    /// Whether the failure can end without a change of settings.
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Postgres(error) | Self::Connect(_, error) => is_outage(error),
            Self::Polyarch(error) => Watch::is_transient(error),
            Self::ConnectTimeout | Self::ResponseTimeout | Self::TableAhead | Self::Replaced | Self::NoContext => true,
            _ => false,
        }
    }
}

fn is_outage(error: &tokio_postgres::Error) -> bool {
    if let Some(state) = error.code() {
        // The classes of rejected values, rows and logins, unknown databases, missing privileges, and errors of triggers.
        return !["22", "23", "28", "3D", "42", "P0"].iter().any(|class| state.code().starts_with(class));
    }
    // rustls reports a rejected certificate as invalid data.
    let cause = error.source().and_then(|cause| cause.downcast_ref::<io::Error>());
    error.is_closed() || cause.is_some_and(|cause| cause.kind() != io::ErrorKind::InvalidData)
}

/// Omits the server's details where they can quote documents.
pub(crate) fn describe(error: &tokio_postgres::Error) -> String {
    match (error.as_db_error(), error.source()) {
        (Some(error), _) if *error.code() == SqlState::INSUFFICIENT_PRIVILEGE => {
            format!("{}; grant it, or use the role that owns the database and the mirror's tables", error.message())
        }
        (Some(error), _) if *error.code() == SqlState::DEPENDENT_OBJECTS_STILL_EXIST => {
            let dependents = error.detail().unwrap_or_default().replace('\n', ", ");
            format!("{} ({dependents}); drop them until the mirror has changed the view", error.message())
        }
        (Some(error), _) if error.message().contains("pg_hba.conf") && error.message().ends_with("SSL encryption") => {
            format!("{}; permit that login, or set sslmode=disable if only `hostnossl` permits it", error.message())
        }
        (Some(error), _) => error.message().to_owned(),
        (None, Some(cause)) if cause.to_string() == "password missing" => {
            "the server needs a password; set PGPASSWORD, or add it to ~/.pgpass".to_owned()
        }
        (None, Some(cause)) => format!("{error}: {cause}"),
        (None, None) => error.to_string(),
    }
}
