//! `polyarch index`: add, list and remove the indexes of document keyspaces.

use std::time::Duration;

use clap::Subcommand;
use indicatif::HumanBytes;
use polyarch_client::{Client, IndexState, IndexView, Session};
use polyarch_http::json::IndexObject;

use super::filter::parse_path;
use crate::advice::explain_command;
use crate::commands::{print_written, spinner};
use crate::connection::ConnectionArguments;
use crate::failure::Failure;
use crate::terminal::{Output, printable_line};
use crate::waiting::wait_until;

/// Add, list and remove the indexes that make `find` fast.
#[derive(Debug, Subcommand)]
pub(crate) enum Index {
    /// Add an index to a keyspace of the kind doc, and wait until the node has built it
    #[command(after_help = "\
An index serves equalities on its first paths, and then one range or the sort on the next path. It changes the cost \
of a query, never its result.

Adding or removing an index needs the role admin. The definition replicates, and survives a rename and a truncation. \
Each node builds the index in memory and caches it on disk. Adding an existing index changes nothing.

`one-of` and `absent` count as equalities, and `starts-with`, `exists` and periods as ranges. The paths of a sort \
can have any directions. A query can combine several indexes, and can often count without reading documents. An `or` \
needs an index for each alternative.

A document has one entry, or one for each distinct value under *. An entry takes about 42 bytes in addition to its \
key and values. Of a string, the index keeps 254 bytes, and a hash for equalities. A range or a sort reads all \
documents that share those bytes.

The exit status is 3 if the node drops the index for lack of memory. Ctrl-C stops only the wait.

With --json: {\"gtid\", \"hlc\", \"token\"}; gtid and hlc are null if nothing changed.

Examples:
  polyarch index add orders /customer /created
  polyarch index add orders '/tags/*' --no-wait")]
    Add {
        /// Keyspace name or id
        keyspace: String,
        /// One to four JSON Pointers, of which one can have *
        #[arg(value_name = "PATH", required = true, value_parser = parse_path)]
        paths: Vec<String>,
        /// Do not wait until the index is ready
        #[arg(long)]
        no_wait: bool,
        /// Print one JSON object
        #[arg(long)]
        json: bool,
    },
    /// List indexes, with their state and size on one node
    #[command(after_help = "\
The state is building, ready, or dropped for lack of memory. Queries use only ready indexes, and otherwise scan.

With --json, one line per index: {\"keyspace\", \"paths\", \"state\", \"entries\", \"bytes\"}
The sizes are null for a user who may not read all keys.

Example:
  polyarch index list orders")]
    List {
        /// Keyspace name or id [default: all keyspaces, which needs the role `operate`]
        keyspace: Option<String>,
        /// Print JSON lines
        #[arg(long)]
        json: bool,
    },
    /// Remove an index from all nodes
    #[command(after_help = "With --json: {\"gtid\", \"hlc\", \"token\"}\n\n\
        Example:\n  polyarch index remove orders /customer /created")]
    Remove {
        /// Keyspace name or id
        keyspace: String,
        /// The paths of the index, in its order
        #[arg(value_name = "PATH", required = true, value_parser = parse_path)]
        paths: Vec<String>,
        /// Print one JSON object
        #[arg(long)]
        json: bool,
    },
}

impl Index {
    pub(crate) fn run(self, connection: ConnectionArguments) -> Result<(), Failure> {
        connection.run(async |connection| match self {
            Self::Add { keyspace, paths, no_wait, json } => {
                let session = connection.client.session();
                let written = session.add_index(&keyspace, &paths).await?;
                if !no_wait {
                    let built = wait_for_build(&session, &keyspace, &paths).await;
                    built.map_err(|failure| failure.after("the index was added"))?;
                }
                print_written(&written, json)
            }
            Self::List { keyspace, json } => list(&connection.client, keyspace.as_deref(), json).await,
            Self::Remove { keyspace, paths, json } => {
                print_written(&connection.client.remove_index(&keyspace, &paths).await?, json)
            }
        })
    }
}

/// The keyspace, the paths, the state and any sizes, as columns.
pub(crate) fn index_columns(view: &IndexView) -> Vec<String> {
    let mut columns =
        vec![view.keyspace.clone(), printable_line(&view.paths.join(" ")), view.state.as_str().to_owned()];
    columns.extend(view.entries.map(|entries| format!("{entries} {}", if entries == 1 { "entry" } else { "entries" })));
    columns.extend(view.bytes.map(|bytes| HumanBytes(bytes).to_string()));
    columns
}

async fn wait_for_build(session: &Session, keyspace: &str, paths: &[String]) -> Result<(), Failure> {
    let progress = spinner("building the index; entries");
    let is_ready = async || {
        let indexes = session.indexes(keyspace).await?;
        let Some(index) = indexes.iter().find(|index| index.paths == paths) else {
            return Err(Failure::refused("another client removed the index during its build"));
        };
        progress.set_position(index.entries.unwrap_or(0));
        if index.state == IndexState::Dropped {
            let failure = Failure::refused("the node dropped the index, because it exceeds `indexes.memory_mib`");
            return Err(failure.hint(format_args!("see `{}`", explain_command("index-dropped"))));
        }
        Ok(index.state == IndexState::Ready)
    };
    wait_until(Duration::MAX, is_ready).await.map(drop)
}

async fn list(client: &Client, keyspace: Option<&str>, json: bool) -> Result<(), Failure> {
    let indexes = match keyspace {
        Some(keyspace) => client.indexes(keyspace).await?,
        None => client.index_report().await?.indexes,
    };
    let mut output = Output::stdout();
    for view in &indexes {
        if json {
            output.json(&IndexObject::from(view))?;
        } else {
            output.line(index_columns(view).join("\t"))?;
        }
    }
    output.flush()
}
