//! `polyarch keyspace certify`: the conversion of a Redis database into a certified one.

use clap::Args;
use polyarch_client::redis::DatabaseId;
use polyarch_client::{Client, Error, Refusal, Written};

use crate::commands::{print_written, spinner};
use crate::failure::Failure;
use crate::terminal::{Output, note};

/// Make a Redis database certified, for locks and queues, with the data that it has
#[derive(Debug, Args)]
#[command(after_help = "\
Every command in a certified database is linearizable at any node, and needs a majority of the voters \
(`polyarch certify`). A finished conversion cannot be undone.

The command copies the database, and then replaces it with the copy. The copy has what reads return, with the \
deadlines. It omits hidden collections and the values that lost a conflict, so restore those first with \
`polyarch conflicts restore`. The keyspace gets a new id, its watches end, and its key ranges are removed.

The conversion needs the role admin, every member, and disk space for the copy. If a member does not respond within \
10 s, nothing changes.

During the copy, a Redis command for the database waits up to 5 s, and then gets LOADING. If a failure interrupts the \
conversion, those errors continue. Repeat the command to start the copy again, or add --cancel to keep the \
active-active database. Neither loses a write.

To empty a certified database, use FLUSHDB. After `keyspace drop`, its commands and FLUSHALL fail with LOADING, until \
this command creates it again, or --cancel makes it active-active.

With --json: {\"gtid\", \"hlc\", \"token\"}; the token covers the result, and gtid and hlc are usually null.

Examples:
  polyarch keyspace certify redis-1
  polyarch keyspace certify redis-1 --cancel")]
pub(crate) struct Certify {
    /// The database: redis-0 to redis-15
    #[arg(value_name = "NAME", value_parser = parse_database)]
    database: DatabaseId,
    /// End an unfinished conversion, so that the database is active-active again
    #[arg(long)]
    cancel: bool,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

impl Certify {
    pub(super) async fn run(self, client: &Client) -> Result<(), Failure> {
        let name = self.database.keyspace();
        check_kind(client, name).await?;
        let (written, outcome) = if self.cancel {
            (client.cancel_conversion(self.database).await.map_err(|error| with_remedy(error, name))?, "active-active")
        } else {
            (certify(client, self.database).await.map_err(|error| with_remedy(error, name))?, "certified")
        };
        if self.json {
            return print_written(&written, true);
        }
        let mut output = Output::stdout();
        output.line(format_args!("`{name}` is {outcome}"))?;
        output.flush()
    }
}

/// Like [`certify`], for a database that must not exist yet.
pub(super) async fn create_certified(client: &Client, database: DatabaseId) -> Result<Written, Error> {
    let name = database.keyspace();
    if client.keyspaces().await?.iter().any(|keyspace| keyspace.name == name) {
        return Err(Error::Refused(Refusal::KeyspaceExists(name.to_owned())));
    }
    certify(client, database).await
}

/// Converts a database, and shows the progress.
async fn certify(client: &Client, database: DatabaseId) -> Result<Written, Error> {
    let progress = spinner("copied keys");
    let mut awaited = Vec::new();
    let conversion = client.certify_database(database, |state| {
        progress.set_position(state.copied_keys);
        if state.awaited != awaited && !state.awaited.is_empty() {
            let members: Vec<String> = state.awaited.iter().map(u32::to_string).collect();
            progress.suspend(|| note(&format!("waiting for these members: {}", members.join(", "))));
        }
        awaited = state.awaited;
    });
    conversion.await
}

/// A keyspace of another kind can have the name of a database.
async fn check_kind(client: &Client, name: &str) -> Result<(), Failure> {
    match client.keyspaces().await?.iter().find(|keyspace| keyspace.by_name && keyspace.name == name) {
        Some(keyspace) if !keyspace.id.is_redis() => {
            let problem =
                format!("keyspace `{name}` has the kind {}, so it is not a Redis database", keyspace.kind_name());
            Err(Failure::refused(problem).hint("rename or drop that keyspace, or choose another database"))
        }
        _ => Ok(()),
    }
}

fn with_remedy(error: Error, name: &str) -> Failure {
    match error.refusal() {
        Some(Refusal::NotForCertified { .. }) => {
            Failure::refused(format_args!("the conversion of `{name}` has finished, and cannot be undone"))
        }
        Some(Refusal::MembersMissing { .. }) => {
            Failure::from(error).hint("the database was not changed, because its conversion needs every member")
        }
        None | Some(Refusal::NoQuorum { .. } | Refusal::Undecided) => Failure::from(error)
            .hint(format_args!("if the conversion has begun, `{name}` rejects commands until you repeat or cancel it")),
        Some(_) => error.into(),
    }
}

fn parse_database(name: &str) -> Result<DatabaseId, &'static str> {
    DatabaseId::named(name).ok_or(
        "expected a name from redis-0 to redis-15; other keyspaces are certified by `keyspace create --certified`",
    )
}
