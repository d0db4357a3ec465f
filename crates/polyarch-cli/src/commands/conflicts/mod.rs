//! `polyarch conflicts`: list, inspect and resolve concurrent writes.
//!
//! A conflict has the same name on every node, `KEYSPACE/KEY`. Within a document, `--field` selects a field. A
//! conflict's values are identified by the GTIDs of their writes.

mod conflict_read;
pub(crate) mod doctor;
mod list;
mod missing_indexes;
mod resolve;
pub(crate) mod review;
mod show;

use std::ffi::OsString;
use std::fmt;
use std::io;
use std::os::unix::ffi::OsStringExt;
use std::time::Duration;

use bytes::Bytes;
use clap::builder::styling::{AnsiColor, Style};
use clap::builder::{OsStringValueParser, TypedValueParser};
use clap::{Args, Subcommand};
use polyarch_client::{
    Client, ConflictOrder, ConflictQuery, ConflictState, ConflictValue, ConflictView, Dot, FieldPath, ReviewAction,
    ReviewRequest,
};

pub(crate) use self::conflict_read::{ConflictRead, written_by};

use self::list::List;
use self::resolve::Resolve;
use super::data::declarations::check_field;
use super::print_written;
use crate::connection::{ConnectionArguments, parse_duration};
use crate::failure::Failure;
use crate::terminal::{escaped, has_colours, unescaped};

/// List, show and resolve conflicts, and restore superseded values.
#[derive(Debug, Subcommand)]
pub(crate) enum Conflicts {
    List(List),
    /// Show all conflicts of a key: each value, its writer and time, and the resolving write
    #[command(after_help = "\
Unresolved conflicts come first, then resolved conflicts, newest first. Each value is printed with the GTID that \
`conflicts restore` and `conflicts resolve` accept. Values that the node does not have are requested from the other \
members. A delete is printed as (deleted).

If the key has an unresolved conflict, the last line has the context for `conflicts resolve --context`.

With --json, the lines are those of `polyarch conflicts list`, and have no context; a script reads it with `polyarch \
get --json`. The exit status is 1 if the key has had no conflict.

Example:
  polyarch conflicts show settings/rate-limit")]
    Show(Which),
    /// Restore a value that lost a conflict
    #[command(after_help = "\
The value is written again, and replaces only the values of its conflict. A later value stays, and is in a new \
conflict: an mv key then has both values, and elsewhere reads return the restored value unless a merge rule applies. \
In a document or a Redis hash, only the fields in which that write conflicted are changed, or only the field given by \
--field. Restoring a delete deletes the values of its conflict. The increments of a counter add to the restored value.

Nothing is written if a later write cannot stay: a restored delete finds only later values, a sum has changes, or a \
Redis key has later increments or elements.

Exit status: 1 if no responding member has the value, 3 if another reviewer has claimed the key or nothing was written.

With --json: {\"gtid\", \"hlc\", \"token\"}

Example:
  polyarch conflicts restore settings/rate-limit --sibling 3-9f2c01ab:42")]
    Restore {
        #[command(flatten)]
        which: Which,
        /// The GTID of the value to restore, as `conflicts show` prints it
        #[arg(long, value_name = "GTID")]
        sibling: Dot,
        /// Restore only this field of a document or a Redis hash, given as a JSON Pointer
        #[arg(long, value_name = "POINTER", value_parser = parse_field)]
        field: Option<FieldPath>,
    },
    /// Claim a key's conflicts, so that no other reviewer resolves them
    #[command(after_help = "\
A claim prevents other reviewers from resolving the key. It does not block ordinary writes, and it expires \
automatically. `polyarch review` claims each conflict that it shows.

Exit status: 1 if the node has no conflict for the key, 3 if another reviewer has claimed the key.

With --json: {\"gtid\", \"hlc\", \"token\"}

Example:
  polyarch conflicts claim carts/ada --for 1h")]
    Claim {
        #[command(flatten)]
        which: Which,
        /// Duration of the claim, such as 90s, 15m or 2h; at most 24h
        #[arg(long = "for", value_name = "TIME", default_value = "15m", value_parser = parse_duration)]
        time: Duration,
        /// Claim the key even if another reviewer has claimed it
        #[arg(long)]
        take_over: bool,
    },
    /// Release a claim
    #[command(after_help = "\
With --json: {\"gtid\", \"hlc\", \"token\"}

Example:
  polyarch conflicts release carts/ada")]
    Release(Which),
    Resolve(Resolve),
}

/// The conflict that a command applies to.
#[derive(Debug, Args)]
pub(crate) struct Which {
    /// The conflict's name, as `polyarch conflicts list` prints it
    #[arg(value_name = "KEYSPACE/KEY", value_parser = OsStringValueParser::new().try_map(ConflictId::parse))]
    id: ConflictId,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// The name of a key's conflicts: `KEYSPACE/KEY`. Neither the name nor the id of a keyspace has a `/`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ConflictId {
    keyspace: String,
    key: Bytes,
}

impl ConflictId {
    fn parse(text: OsString) -> Result<Self, &'static str> {
        let text = text.into_vec();
        let parsed = text.iter().position(|byte| *byte == b'/').and_then(|at| {
            let keyspace = std::str::from_utf8(&text[..at]).ok()?.to_owned();
            Some(Self { keyspace, key: unescaped(&text[at + 1..])?.into() })
        });
        let is_whole = |id: &Self| !id.keyspace.is_empty() && !id.key.is_empty();
        parsed.filter(is_whole).ok_or("expected KEYSPACE/KEY, such as carts/ada, with each backslash doubled")
    }

    /// Fails unless the node knows of a conflict of this key, which may be resolved.
    async fn check_known(&self, client: &Client) -> Result<(), Failure> {
        let query = ConflictQuery {
            keyspace: Some(self.keyspace.clone()),
            key: Some(self.key.clone()),
            states: ConflictState::ALL.to_vec(),
            since_ms: 0,
            limit: 1,
            order: ConflictOrder::Newest,
            after: None,
        };
        match client.conflicts(query).await?.conflicts.is_empty() {
            true => Err(self.unknown()),
            false => Ok(()),
        }
    }

    fn unknown(&self) -> Failure {
        Failure::not_found(format_args!("this node has no conflict for `{self}`"))
    }

    /// The request for a reviewer's action on the conflicts.
    pub(crate) fn review(&self, action: ReviewAction) -> ReviewRequest {
        ReviewRequest { keyspace: self.keyspace.clone(), key: self.key.clone(), action }
    }
}

impl From<&ConflictView> for ConflictId {
    fn from(conflict: &ConflictView) -> Self {
        Self { keyspace: conflict.keyspace.clone(), key: conflict.key.clone() }
    }
}

impl fmt::Display for ConflictId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.keyspace, escaped(&self.key))
    }
}

/// Parses a key in its printed form.
fn parse_key(text: OsString) -> Result<Bytes, &'static str> {
    unescaped(&text.into_vec()).map(Bytes::from).ok_or("a backslash must be doubled")
}

/// Parses a field in its printed form.
fn parse_field(text: &str) -> Result<FieldPath, String> {
    let text = unescaped(text.as_bytes()).and_then(|text| String::from_utf8(text).ok());
    let path = FieldPath::from(text.ok_or("a backslash must be doubled")?.as_str());
    check_field(&path).map_err(|error| error.to_string())?;
    Ok(path)
}

impl Conflicts {
    pub(crate) fn run(self, connection: ConnectionArguments) -> Result<(), Failure> {
        connection.run(async |connection| {
            let client = &connection.client;
            match self {
                Self::List(list) => list.run(client).await,
                Self::Show(which) => show::run(&which, client).await,
                Self::Restore { which: Which { id, json }, sibling, field } => {
                    let field = field.as_ref().map(FieldPath::as_str);
                    let written = client.restore(&id.keyspace, &id.key, field, sibling).await?;
                    print_written(&written, json)
                }
                Self::Claim { which, time, take_over } => {
                    which.id.check_known(client).await?;
                    let for_ms = u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
                    which.review(client, ReviewAction::Claim { for_ms, takes_over: take_over }).await
                }
                Self::Release(which) => which.review(client, ReviewAction::Release).await,
                Self::Resolve(resolve) => resolve.run(client).await,
            }
        })
    }
}

impl Which {
    async fn review(&self, client: &Client, action: ReviewAction) -> Result<(), Failure> {
        let written = client.review(self.id.review(action)).await?;
        print_written(&written, self.json)
    }
}

/// The printed form of a conflicting value, which can be a delete.
fn value_text(value: &[u8]) -> String {
    if value == ConflictValue::DELETE { "(deleted)".to_owned() } else { escaped(value) }
}

/// The style of a state. States that need a reviewer are highlighted on a terminal.
fn style(state: ConflictState) -> Style {
    let colour = match state {
        ConflictState::Open => AnsiColor::Red,
        ConflictState::Claimed => AnsiColor::Yellow,
        ConflictState::Merged | ConflictState::Settled | ConflictState::Benign => return Style::new(),
    };
    match has_colours(&io::stdout()) {
        true => Style::new().bold().fg_color(Some(colour.into())),
        false => Style::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_ends_its_keyspace_at_the_first_slash() {
        let parse = |text: &str| ConflictId::parse(text.into());
        for (text, keyspace, key) in [("carts/ada", "carts", "ada"), ("3-9f2c01ab:4.0/a/b", "3-9f2c01ab:4.0", "a/b")] {
            let id = parse(text).unwrap();
            assert_eq!((id.keyspace.as_str(), &id.key[..]), (keyspace, key.as_bytes()));
            assert_eq!(id.to_string(), text);
        }
        let printed = ConflictId { keyspace: "carts".to_owned(), key: "a\tb\\\u{202e}".into() }.to_string();
        assert_eq!(parse(&printed).unwrap().key, "a\tb\\\u{202e}", "it is found as it was printed: {printed}");
        for text in ["", "carts", "carts/", "/ada", r"carts/a\d"] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
