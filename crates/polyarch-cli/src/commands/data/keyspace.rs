//! `polyarch keyspace`: create and list keyspaces.

use clap::{Subcommand, ValueEnum};
use polyarch_client::{Client, Error, KeyspaceKind, KeyspaceView, Refusal, Written};

use crate::commands::print_written;
use crate::connection::ConnectionArguments;
use crate::failure::Failure;
use crate::json::KeyspaceObject;
use crate::terminal::Output;

/// Create and list keyspaces.
#[derive(Debug, Subcommand)]
pub(crate) enum Keyspace {
    /// Create a keyspace; it replicates to the other nodes like any write
    #[command(
        after_help = "With --json: {\"gtid\", \"hlc\", \"token\"}; \"gtid\" and \"hlc\" are null if --if-not-exists \
        found the keyspace.\n\n\
        Example:\n  polyarch keyspace create carts --kind mv"
    )]
    Create {
        /// The name: 1 to 128 letters, digits, `_`, `-` and `.`, starting with a letter
        name: String,
        /// The data type, which determines how concurrent writes are merged
        #[arg(long, value_enum)]
        kind: Kind,
        /// Succeed if a keyspace with this name and kind already exists
        #[arg(long)]
        if_not_exists: bool,
        /// Print one JSON object
        #[arg(long)]
        json: bool,
    },
    /// List the keyspaces, sorted by name
    #[command(after_help = "With --json, one line per keyspace: {\"name\", \"kind\", \"id\", \"by_name\"}\n\
        If \"by_name\" is false, an older keyspace has the same name, and this one must be addressed by its id.")]
    List {
        /// Print JSON lines
        #[arg(long)]
        json: bool,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Kind {
    /// Last writer wins: a read returns the latest value
    Lww,
    /// Multi-value: a read returns all concurrent values
    Mv,
    /// JSON documents, merged field by field
    Doc,
    /// Sets of elements
    Set,
    /// Counters
    Counter,
}

impl From<Kind> for KeyspaceKind {
    fn from(kind: Kind) -> Self {
        match kind {
            Kind::Lww => Self::Lww,
            Kind::Mv => Self::Mv,
            Kind::Doc => Self::Doc,
            Kind::Set => Self::Set,
            Kind::Counter => Self::Counter,
        }
    }
}

impl Keyspace {
    pub(crate) fn run(self, connection: ConnectionArguments) -> Result<(), Failure> {
        match self {
            Self::Create { name, kind, if_not_exists, json } => connection.run(async |connection| {
                let written = match connection.client.create_keyspace(&name, kind.into()).await {
                    Err(Error::Refused(Refusal::KeyspaceExists(_))) if if_not_exists => {
                        existing(&connection.client, &name, kind.into()).await?
                    }
                    written => written?,
                };
                print_written(&written, json)
            }),
            Self::List { json } => connection.run(async |connection| {
                let mut keyspaces = connection.client.keyspaces().await?;
                // The keyspace that the name resolves to comes first.
                keyspaces.sort_by(|a, b| (&a.name, !a.by_name, a.id).cmp(&(&b.name, !b.by_name, b.id)));
                let mut output = Output::stdout();
                for keyspace in &keyspaces {
                    match json {
                        true => output.json(&KeyspaceObject::from(keyspace))?,
                        false => output.line(described(keyspace))?,
                    }
                }
                output.flush()
            }),
        }
    }
}

/// Checks the kind of an existing keyspace, and returns an empty write whose token covers the keyspace's creation.
async fn existing(client: &Client, name: &str, kind: KeyspaceKind) -> Result<Written, Failure> {
    let session = client.session();
    // The key is irrelevant: every read gives the session the node's token.
    session.get(name, [0]).await?;
    let keyspaces = session.keyspaces().await?;
    match keyspaces.iter().find(|keyspace| keyspace.by_name && keyspace.name == name && keyspace.kind != kind) {
        Some(other) => Err(Failure::refused(format_args!(
            "keyspace `{name}` already exists with kind {}, not {}",
            other.kind.as_str(),
            kind.as_str()
        ))),
        None => Ok(Written { dot: None, hlc: None, token: session.token() }),
    }
}

fn described(keyspace: &KeyspaceView) -> String {
    let how = if keyspace.by_name { "" } else { "\t(addressed by id only)" };
    format!("{}\t{}\t{}{how}", keyspace.name, keyspace.kind.as_str(), keyspace.id)
}
