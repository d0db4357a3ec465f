//! `polyarch keyspace`: create, list, change and remove keyspaces.

use clap::{Args, Subcommand, ValueEnum};
use polyarch_client::redis::DatabaseId;
use polyarch_client::{Client, Error, KeyspaceKind, KeyspaceStats, KeyspaceView, Refusal, Sequence, Written};

use super::conversion::{Certify, create_certified};
use super::declarations::if_available;
use super::history::KeyspaceHistory;
use super::required::{self, Require};
use super::size_limit::Limit;
use super::strict::Strict;
use super::text::kind_of;
use super::types::TypeCommand;
use crate::commands::{announce, confirm_deletion, print_written, spinner};
use crate::connection::{Connection, ConnectionArguments};
use crate::failure::Failure;
use crate::json::KeyspaceObject;
use crate::json::coordination::{AlterPlanObject, StatsObject};
use crate::permission::if_permitted;
use crate::terminal::{Output, counted, note};

/// Create, list, change and remove keyspaces.
#[derive(Debug, Subcommand)]
pub(crate) enum Keyspace {
    /// Create a keyspace; it replicates to the other nodes like any write
    #[command(after_help = "\
Each keyspace has its own sequence of ids, and this command fixes its division among the servers. By default, server 1 \
issues 1, 17, 33 and server 2 issues 2, 18, 34.

The servers form groups of --id-increment, and each group shares --id-span ids, so a new node needs no \
reconfiguration. With an increment of 3, server 4 begins the second group, and counts from 2^40 + 1 in steps of 3. A \
server that has used all its ids rejects requests for more.

With --json: {\"gtid\", \"hlc\", \"token\"}; \"gtid\" and \"hlc\" are null if --if-not-exists found the keyspace.

Examples:
  polyarch keyspace create carts --kind mv
  polyarch keyspace create accounts --kind lww --certified
  polyarch keyspace create redis-3 --kind redis --certified
  polyarch keyspace create tickets --kind lww --id-increment 3
  polyarch keyspace create orders --kind doc --id-span 1000000
  polyarch keyspace create shop --kind doc --require /name")]
    Create {
        /// The name: 1 to 128 letters, digits, `_`, `-` and `.`, starting with a letter
        name: String,
        /// The data type, which determines how concurrent writes are merged
        #[arg(long, value_enum)]
        kind: Kind,
        /// Make all writes serializable transactions, and reads linearizable. Needs the kind lww, doc or redis, and a
        /// majority of the voters (`polyarch certify`)
        #[arg(long)]
        certified: bool,
        /// In an mv keyspace, let a put without a context replace nothing, not even its writer's puts; see `polyarch keyspace strict`
        #[arg(long)]
        strict: bool,
        /// A field that all documents must have, as in `keyspace require`. Needs the kind doc. Can be repeated
        #[arg(long, value_name = "FIELD", value_parser = required::parse_member)]
        require: Vec<String>,
        #[command(flatten)]
        sequence: SequenceArguments,
        /// Succeed if a keyspace with this name, kind, certification and these required fields already exists, whatever
        /// its id settings. --strict then makes it strict
        #[arg(long)]
        if_not_exists: bool,
        /// Print one JSON object
        #[arg(long)]
        json: bool,
    },
    /// List the keyspaces, sorted by name
    #[command(
        after_help = "With --json, one line per keyspace: {\"name\", \"kind\", \"id\", \"by_name\", \"certified\"}\n\
        If \"by_name\" is false, another keyspace has the same name, and this one must be addressed by its id. \
        \"certified\" is null for a user without the role `operate`. A keyspace with required fields also has \
        \"required\", and a strict one has \"strict\".\n\n\
        Example:\n  polyarch keyspace list"
    )]
    List {
        /// Print JSON lines
        #[arg(long)]
        json: bool,
    },
    /// Remove a keyspace and all of its data
    #[command(after_help = "\
The name is free immediately, and the records are deleted in the background. Writes that a member accepts before it \
learns of the drop are deleted too.

Without --yes, the command asks for confirmation on a terminal, and otherwise fails.

With --json: {\"gtid\", \"hlc\", \"token\"}

Example:
  polyarch keyspace drop carts --yes")]
    Drop {
        /// Keyspace name or id
        name: String,
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
        /// Print one JSON object
        #[arg(long)]
        json: bool,
    },
    /// Replace a keyspace with an empty one of the same name, kind, merge rules, required fields, indexes and ranges
    #[command(after_help = "\
The keyspace gets a new id, its sequence ids restart, and its watches of writes end. Live state is reset. Writes that \
a member accepts before it learns of the truncation are deleted too.

Without --yes, the command asks for confirmation on a terminal, and otherwise fails.

With --json: {\"gtid\", \"hlc\", \"token\"}

Example:
  polyarch keyspace truncate carts --yes")]
    Truncate {
        /// Keyspace name or id
        name: String,
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
        /// Print one JSON object
        #[arg(long)]
        json: bool,
    },
    /// Change the name of a keyspace
    #[command(after_help = "\
The keyspace keeps its id, data and watches. The command needs every member, so that none can still drop the keyspace \
under its old name. If one is unreachable, nothing changes and the exit status is 4. If one stops responding during the \
command, the rename stands and the status is 5. A certified keyspace needs only a quorum.

With --json: {\"gtid\", \"hlc\", \"token\"}

Example:
  polyarch keyspace rename carts baskets")]
    Rename {
        /// Keyspace name or id
        old: String,
        /// The new name
        new: String,
        /// Print one JSON object
        #[arg(long)]
        json: bool,
    },
    /// Change a quiesced keyspace from lww to mv, or from mv to lww
    #[command(after_help = "\
The command repeats the proof of the quiesce, and waits until every member has the change. The stored values do not \
change, and a key that is absent stays absent. For any other change of kind, create a keyspace and copy the data.

With --json: {\"gtid\", \"hlc\", \"token\"}
With --dry-run and --json: {\"dry_run\", \"from\", \"to\"} and the keys of `keyspace stats`

Example:
  polyarch keyspace alter carts --kind mv --dry-run
  polyarch quiesce carts
  polyarch keyspace alter carts --kind mv
  polyarch quiesce --release")]
    Alter {
        /// Keyspace name or id
        name: String,
        /// The new kind
        #[arg(long, value_enum)]
        kind: Kind,
        /// Check the change and count the keys with conflicting values; needs no quiesce
        #[arg(long)]
        dry_run: bool,
        /// Print one JSON object
        #[arg(long)]
        json: bool,
    },
    /// Make one member the owner of all keys, so that writes do not conflict
    #[command(after_help = "\
The pin replaces all ranges. Any node still accepts writes, and forwards them to the owner; `polyarch ranges policy` \
sets what happens while the owner is unreachable.

The command waits until every member has the change. If a member does not respond, the change stands and the exit status \
is 5.

With --json: {\"gtid\", \"hlc\", \"token\"}; gtid and hlc are null if nothing changed.

Example:
  polyarch keyspace pin locks 2")]
    Pin {
        /// Keyspace name or id
        name: String,
        /// The owner's server id
        #[arg(value_name = "ID", value_parser = clap::value_parser!(u32).range(1..))]
        server_id: u32,
        /// Print one JSON object
        #[arg(long)]
        json: bool,
    },
    /// Remove the pin or all ranges, so that every node writes every key
    #[command(after_help = "\
The command waits until every member has the change. If a member does not respond, the change stands and the exit status \
is 5.

With --json: {\"gtid\", \"hlc\", \"token\"}; gtid and hlc are null if nothing changed.

Example:
  polyarch keyspace unpin locks")]
    Unpin {
        /// Keyspace name or id
        name: String,
        /// Print one JSON object
        #[arg(long)]
        json: bool,
    },
    Certify(Certify),
    History(KeyspaceHistory),
    Limit(Limit),
    Require(Require),
    Strict(Strict),
    Type(TypeCommand),
    /// Count the keys and bytes of a keyspace
    #[command(after_help = "\
Reads the whole keyspace on one node. Bytes are those of keys and values, not the space on disk. Expired keys are \
hidden, wait for deletion, and do not count as keys.

With --json: {\"keyspace\", \"keys\", \"bytes\", \"conflicting_keys\", \"expiring_keys\", \"expired_keys\"}

Example:
  polyarch keyspace stats carts")]
    Stats {
        /// Keyspace name or id
        name: String,
        /// Print one JSON object
        #[arg(long)]
        json: bool,
    },
}

/// How a new keyspace divides its sequence ids among servers.
#[derive(Debug, Args)]
pub(crate) struct SequenceArguments {
    /// The step between the sequence ids of one server: with 3, server 1 issues 1, 4, 7 and server 2 issues 2, 5, 8
    /// [default: 16, or 1 with --id-span]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    id_increment: Option<u64>,
    /// The sequence ids of each server: with 1000, server 1 issues 1 to 1000 and server 2 issues 1001 to 2000. With
    /// --id-increment, that many servers share a span [default: 2^40]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    id_span: Option<u64>,
}

impl SequenceArguments {
    fn sequence(&self) -> Option<Sequence> {
        let (increment, span) = (self.id_increment.unwrap_or(1), self.id_span.unwrap_or(Sequence::default().span));
        self.id_increment.or(self.id_span).map(|_| Sequence { increment, span })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Kind {
    /// Last writer wins: the latest put or delete decides what a read returns
    Lww,
    /// Multi-value: a put keeps the values of other writers, and a read returns them all
    Mv,
    /// JSON documents, merged field by field
    Doc,
    /// Sets of elements
    Set,
    /// Counters
    Counter,
    /// A Redis database; the name must be redis-0 to redis-15
    Redis,
}

impl Kind {
    /// `None` for `redis`, which has no [`KeyspaceKind`].
    pub(super) fn plain(self) -> Option<KeyspaceKind> {
        Some(match self {
            Self::Lww => KeyspaceKind::Lww,
            Self::Mv => KeyspaceKind::Mv,
            Self::Doc => KeyspaceKind::Doc,
            Self::Set => KeyspaceKind::Set,
            Self::Counter => KeyspaceKind::Counter,
            Self::Redis => return None,
        })
    }
}

impl Keyspace {
    pub(crate) fn run(self, connection: ConnectionArguments) -> Result<(), Failure> {
        match self {
            Self::Create { name, kind, certified, strict, require, sequence, if_not_exists, json } => {
                if strict && kind == Kind::Redis {
                    return Err(Failure::usage("a Redis database cannot be strict"));
                }
                if !require.is_empty() {
                    check_can_require(kind, certified)?;
                }
                connection.run(async |connection| {
                    let client = &connection.client.session();
                    let ids = sequence.sequence();
                    let created = match (kind.plain(), ids) {
                        _ if !require.is_empty() => {
                            client.create_requiring(&name, ids.unwrap_or_default(), &require).await
                        }
                        (None, _) if certified => create_certified(client, database(&name, ids)?).await,
                        (None, _) => client.create_database(database(&name, ids)?).await,
                        (Some(kind), _) if certified => {
                            client.create_certified_keyspace_with(&name, kind, ids.unwrap_or_default()).await
                        }
                        (Some(kind), Some(ids)) => client.create_keyspace_with_sequence(&name, kind, ids).await,
                        (Some(kind), None) => client.create_keyspace(&name, kind).await,
                    };
                    let mut written = match created {
                        Err(Error::Refused(Refusal::KeyspaceExists(_))) if if_not_exists => {
                            existing(connection, &name, kind, certified, &require).await?
                        }
                        written => written?,
                    };
                    if strict {
                        let after = |error| Failure::from(error).after("the keyspace exists, and is not strict yet");
                        written.token = client.set_strict(&name, true).await.map_err(after)?.token;
                    }
                    print_written(&written, json)
                })
            }
            Self::List { json } => connection.run(async |connection| {
                let mut keyspaces = connection.client.keyspaces().await?;
                // The keyspace that the name resolves to comes first.
                keyspaces.sort_by(|a, b| (&a.name, !a.by_name, a.id).cmp(&(&b.name, !b.by_name, b.id)));
                let certification = if_permitted(connection.client.certification().await)?;
                if certification.is_none() {
                    note("only granted keyspaces are listed; showing which are certified needs the role `operate`");
                }
                let mut output = Output::stdout();
                for keyspace in &keyspaces {
                    let is_certified = certification.as_ref().map(|view| view.keyspaces.contains(&keyspace.id));
                    let required = required_of(&connection.client, keyspace).await?;
                    let is_strict = unless_dropped(connection.client.is_strict(&keyspace.id.to_string()).await)?;
                    if json {
                        output.json(&KeyspaceObject::new(keyspace, is_certified, is_strict, &required))?;
                    } else {
                        output.line(described(keyspace, is_certified == Some(true), is_strict, &required))?;
                    }
                }
                output.flush()
            }),
            Self::Drop { name, yes, json } => connection.run(async |connection| {
                confirm(&connection.client, "a drop deletes all data of", &name, yes).await?;
                print_written(&connection.client.drop_keyspace(&name).await?, json)
            }),
            Self::Truncate { name, yes, json } => connection.run(async |connection| {
                confirm(&connection.client, "a truncation deletes all data of", &name, yes).await?;
                print_written(&connection.client.truncate_keyspace(&name).await?, json)
            }),
            Self::Rename { old, new, json } => {
                connection.run(async |connection| rename(&connection.client, &old, &new, json).await)
            }
            Self::Alter { name, kind, dry_run, json } => connection.run(async |connection| match kind.plain() {
                None => Err(Failure::usage("no keyspace can change to the kind redis")),
                Some(kind) if dry_run => print_alter_plan(&connection.bulk_client().session(), &name, kind, json).await,
                Some(kind) => print_written(&connection.client.alter_keyspace(&name, kind).await?, json),
            }),
            Self::Pin { name, server_id, json } => connection.run(async |connection| {
                let session = connection.client.session();
                announce(&session, &session.pin_keyspace(&name, server_id).await?, json).await
            }),
            Self::Unpin { name, json } => connection.run(async |connection| {
                let session = connection.client.session();
                announce(&session, &session.unpin_keyspace(&name).await?, json).await
            }),
            Self::Certify(certify) => connection.run(async |connection| certify.run(&connection.client).await),
            Self::History(history) => connection.run(async |connection| history.run(&connection.client).await),
            Self::Limit(limit) => connection.run(async |connection| limit.run(&connection.client).await),
            Self::Require(require) => connection.run(async |connection| require.run(&connection.bulk_client()).await),
            Self::Strict(strict) => connection.run(async |connection| strict.run(&connection.client).await),
            Self::Type(command) => connection.run(async |connection| command.run(&connection.bulk_client()).await),
            Self::Stats { name, json } => {
                connection.run(async |connection| print_stats(&connection.bulk_client(), &name, json).await)
            }
        }
    }
}

fn check_can_require(kind: Kind, is_certified: bool) -> Result<(), Failure> {
    if kind != Kind::Doc {
        return Err(Failure::usage("--require needs --kind doc, because only documents have fields"));
    }
    if is_certified {
        return Err(Failure::usage("--require cannot be combined with --certified")
            .hint("a certified keyspace has no concurrent writes, so its deletes leave no fields"));
    }
    Ok(())
}

async fn required_of(client: &Client, keyspace: &KeyspaceView) -> Result<Vec<String>, Error> {
    if keyspace.kind != KeyspaceKind::Doc {
        return Ok(Vec::new());
    }
    unless_dropped(client.required(&keyspace.id.to_string()).await)
}

/// The setting of a keyspace that may have been dropped after it was listed.
fn unless_dropped<T: Default>(setting: Result<T, Error>) -> Result<T, Error> {
    match if_available(setting) {
        Err(Error::Refused(Refusal::UnknownKeyspace(_))) => Ok(T::default()),
        setting => setting,
    }
}

fn database(name: &str, ids: Option<Sequence>) -> Result<DatabaseId, Failure> {
    if ids.is_some() {
        return Err(Failure::usage("--kind redis cannot be combined with --id-increment or --id-span"));
    }
    DatabaseId::named(name).ok_or_else(|| Failure::usage("a keyspace of kind redis must be named redis-0 to redis-15"))
}

async fn rename(client: &Client, old: &str, new: &str, json: bool) -> Result<(), Failure> {
    let written = client.rename_keyspace(old, new).await.map_err(|error| match error.refusal() {
        Some(polyarch_client::Refusal::MembersMissing { .. }) => {
            Failure::from(error).hint("the keyspace was not renamed, because a rename needs every member")
        }
        _ => error.into(),
    })?;
    print_written(&written, json)
}

async fn confirm(client: &Client, effect: &str, name: &str, is_confirmed: bool) -> Result<(), Failure> {
    if is_confirmed {
        return Ok(());
    }
    kind_of(client, name).await?;
    confirm_deletion(effect, name).await
}

async fn stats_of(client: &Client, name: &str) -> Result<KeyspaceStats, Error> {
    let progress = spinner("keys");
    client.keyspace_stats(name, |stats| progress.set_position(stats.keys)).await
}

async fn print_stats(client: &Client, name: &str, json: bool) -> Result<(), Failure> {
    let (stats, mut output) = (stats_of(client, name).await?, Output::stdout());
    if json {
        return output.json(&StatsObject::new(name, &stats)).and_then(|()| output.flush());
    }
    for (label, count) in [
        ("keys", stats.keys),
        ("bytes", stats.bytes),
        ("conflicting keys", stats.conflicting_keys),
        ("expiring keys", stats.expiring_keys),
        ("expired keys", stats.expired_keys),
    ] {
        output.line(format_args!("{label:<18}{count}"))?;
    }
    output.flush()
}

async fn print_alter_plan(client: &Client, name: &str, kind: KeyspaceKind, json: bool) -> Result<(), Failure> {
    client.check_alter_keyspace(name, kind).await?;
    let (from, to) = (kind_of(client, name).await?.as_str(), kind.as_str());
    let (stats, mut output) = (stats_of(client, name).await?, Output::stdout());
    if json {
        output.json(&AlterPlanObject { dry_run: true, from, to, stats: StatsObject::new(name, &stats) })?;
    } else if from == to {
        output.line(format_args!("keyspace `{name}` already has kind {to}"))?;
    } else {
        let read = if kind == KeyspaceKind::Mv { "all values" } else { "only the latest value" };
        output.line(format_args!(
            "keyspace `{name}` can change from {from} to {to}. Conflicting values: {} of {}; reads of such keys will \
             return {read}. Nothing was changed",
            stats.conflicting_keys,
            counted(stats.keys, "key")
        ))?;
    }
    output.flush()
}

/// Checks the kind of an existing keyspace, and returns an empty write whose token covers the keyspace's creation.
async fn existing(
    connection: &Connection,
    name: &str,
    kind: Kind,
    is_certified: bool,
    members: &[String],
) -> Result<Written, Failure> {
    let session = connection.client.session();
    // The key is irrelevant: every read gives the session the node's token.
    session.get(name, [0]).await?;
    let (keyspaces, certified) = (session.keyspaces().await?, session.certification().await?.keyspaces);
    if let Some(held) = keyspaces.iter().find(|keyspace| keyspace.by_name && keyspace.name == name) {
        let named = |kind: &str, is_certified| format!("{kind}{}", if is_certified { " (certified)" } else { "" });
        let kind = kind.plain().map_or("redis", |kind| kind.as_str());
        let (is, wanted) = (named(held.kind_name(), certified.contains(&held.id)), named(kind, is_certified));
        if is != wanted {
            return Err(Failure::refused(format_args!(
                "keyspace `{name}` already exists with kind {is}, not {wanted}"
            )));
        }
    }
    if !members.is_empty() {
        let required = session.required(name).await?;
        let missing: Vec<String> = members.iter().filter(|member| !required.contains(member)).cloned().collect();
        if !missing.is_empty() {
            let missing = required::listed(&missing);
            return Err(Failure::refused(format_args!(
                "keyspace `{name}` already exists, and does not require {missing}"
            ))
            .hint("`polyarch keyspace require` adds required fields"));
        }
    }
    if let Some(concern) = connection.write_concern {
        session.await_replication(concern).await?;
    }
    Ok(Written { dot: None, hlc: None, token: session.token() })
}

fn described(keyspace: &KeyspaceView, is_certified: bool, is_strict: bool, required: &[String]) -> String {
    let how = if keyspace.by_name { "" } else { "\t(addressed by id only)" };
    let certified = if is_certified { "\tcertified" } else { "" };
    let strict = if is_strict { "\tstrict" } else { "" };
    let requires =
        if required.is_empty() { String::new() } else { format!("\trequires {}", required::listed(required)) };
    format!("{}\t{}\t{}{certified}{strict}{requires}{how}", keyspace.name, keyspace.kind_name(), keyspace.id)
}
