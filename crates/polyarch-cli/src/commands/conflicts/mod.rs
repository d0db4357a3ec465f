//! `polyarch conflicts`: what was written concurrently, and what becomes of it.
//!
//! A conflict is named `KEYSPACE/KEY`, on every node alike, and within a document `--field` says which field is meant.
//! Its values are named by the GTIDs of their writes.

pub(crate) mod doctor;
mod list;
mod reading;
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
    Client, ConflictOrder, ConflictQuery, ConflictState, ConflictView, Dot, FieldPath, ReviewAction, ReviewRequest,
};

pub(crate) use self::reading::{Reading, written_by};

use self::list::List;
use self::resolve::Resolve;
use super::print_written;
use crate::connection::{ConnectionArguments, parse_duration};
use crate::failure::Failure;
use crate::terminal::{escaped, has_colours, unescaped};

/// List, show, restore and settle what was written concurrently.
#[derive(Debug, Subcommand)]
pub(crate) enum Conflicts {
    List(List),
    /// Show all conflicts of a key: every value, who wrote it and when, and what took its place
    #[command(after_help = "\
Those whose values are all there come first, then those that were settled, the newest first. Each value has the GTID
that `conflicts restore` and `conflicts resolve` know it by. What the node lacks is asked of the other members.
With --json: lines as those of `polyarch conflicts list`. A key that was in no conflict: exit status 1.

Example:
  polyarch conflicts show settings/rate-limit")]
    Show(Which),
    /// Bring back a value that lost, in place of what is there now
    #[command(after_help = "\
The value is written anew, in place of what a fresh read shows, and so gets to all nodes. Of a document only the fields
are changed in which that write was in conflict, or the one of --field. When no member that answers has the value:
exit status 1. Where somebody else has claimed the key: exit status 3.
With --json: {\"gtid\", \"hlc\", \"token\"}

Example:
  polyarch conflicts restore settings/rate-limit --sibling 3-9f2c01ab:42")]
    Restore {
        #[command(flatten)]
        which: Which,
        /// The value: the GTID of its write, as `conflicts show` prints it
        #[arg(long, value_name = "GTID")]
        sibling: Dot,
        /// Only in this field of the document, a JSON Pointer
        #[arg(long, value_name = "POINTER", value_parser = parse_field)]
        field: Option<FieldPath>,
    },
    /// Say that you are about to settle the conflicts of a key, so that nobody else does
    #[command(after_help = "\
A claim keeps other people from settling the key, not programs from writing it. It ends by itself. Where somebody else
has claimed the key: exit status 3; where the node knows of no conflict of it: 1. `polyarch review` claims what it shows.
With --json: {\"gtid\", \"hlc\", \"token\"}

Example:
  polyarch conflicts claim carts/ada --for 1h")]
    Claim {
        #[command(flatten)]
        which: Which,
        /// For how long, as in 90s, 15m or 2h; no claim lasts longer than 24h
        #[arg(long = "for", value_name = "TIME", default_value = "15m", value_parser = parse_duration)]
        time: Duration,
        /// Also where somebody else has claimed it
        #[arg(long)]
        take_over: bool,
    },
    /// Take a claim back
    #[command(after_help = "\
With --json: {\"gtid\", \"hlc\", \"token\"}

Example:
  polyarch conflicts release carts/ada")]
    Release(Which),
    Resolve(Resolve),
}

/// Which conflict.
#[derive(Debug, Args)]
pub(crate) struct Which {
    /// The conflict, as `polyarch conflicts list` names it
    #[arg(value_name = "KEYSPACE/KEY", value_parser = OsStringValueParser::new().try_map(ConflictId::parse))]
    id: ConflictId,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// What a key's conflicts are called: `KEYSPACE/KEY`. Neither the name nor the id of a keyspace has a `/`.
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
        parsed.filter(is_whole).ok_or("a conflict is named KEYSPACE/KEY, as in carts/ada, with each backslash twice")
    }

    /// Fails unless the node knows of a conflict of this key, which may be settled.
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
        Failure::not_found(format_args!("this node knows of no conflict of `{self}`"))
    }

    /// What a person does about it, as a node is asked to.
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

/// A key as it was printed.
fn parse_key(text: OsString) -> Result<Bytes, &'static str> {
    unescaped(&text.into_vec()).map(Bytes::from).ok_or("a backslash is typed twice")
}

/// A field as it was printed.
fn parse_field(text: &str) -> Result<FieldPath, String> {
    let text = unescaped(text.as_bytes()).and_then(|text| String::from_utf8(text).ok());
    let path = FieldPath::from(text.ok_or("a backslash is typed twice")?.as_str());
    path.check_pointer().map_err(|error| error.to_string())?;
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

/// How a state is printed: what waits for a person stands out on a terminal.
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
