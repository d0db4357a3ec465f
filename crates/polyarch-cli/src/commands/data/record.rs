//! `polyarch get`, `put` and `delete`: single-key operations.

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use clap::Args;
use clap::builder::{OsStringValueParser, TypedValueParser};
use polyarch_client::{Record, Supersede};
use polyarch_protocol::limits::wire;

use crate::advice::VALUE_LIMIT;
use crate::commands::print_written;
use crate::connection::{ConnectionArguments, SessionArguments};
use crate::failure::Failure;
use crate::json::{RecordObject, supersede};
use crate::terminal::{Output, escaped, note, read_bounded, unreadable};

/// Longest file for `--context @FILE`. A context fits in a frame, and base64 adds a third.
const CONTEXT_FILE_BYTES_MAX: usize = 24 << 20;

/// Print the value of a key
#[derive(Debug, Args)]
#[command(after_help = "\
Prints the exact bytes of the value. On a terminal, control characters are escaped and a newline is added. Conflicting \
values and the elements of a set are each followed by a newline.

With --json: {\"key\", \"siblings\": [{\"value\", \"gtid\", \"hlc\", \"server_id\"}], \"context\", \"token\"}
Keys and values that are not UTF-8 appear as \"key_base64\" and \"value_base64\".

If the key does not exist, the exit status is 1, and --json prints no siblings and a null context.

Examples:
  polyarch get notes hello
  polyarch get carts ada --json | jq -r .context")]
pub(crate) struct Get {
    #[command(flatten)]
    place: RecordPlace,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    session: SessionArguments,
}

/// Write the value of a key
#[derive(Debug, Args)]
#[command(after_help = "\
The effect depends on the kind of the keyspace:
  lww      replaces the value
  mv, doc  replaces the value and all of its siblings on the node
  set      adds the value as an element; the other elements remain
  counter  sets the counter to the value

In an mv or doc keyspace, --context replaces only the values that an earlier read returned. Concurrent writes remain as \
siblings. A key that does not exist has no context; use --nothing-seen instead.

With --json: {\"gtid\", \"hlc\", \"token\"}

Examples:
  polyarch put notes hello world
  polyarch put photos cat - < cat.jpg
  context=$(polyarch get carts ada --json | jq -r .context)
  polyarch put carts ada '3 apples' --context $context")]
pub(crate) struct Put {
    #[command(flatten)]
    place: RecordPlace,
    /// The value, or `-` to read it from standard input
    #[arg(allow_negative_numbers = true)]
    value: OsString,
    #[command(flatten)]
    seen: Seen,
    /// Replace nothing: in an mv keyspace, the value becomes a sibling of any existing values
    #[arg(long, conflicts_with = "context")]
    nothing_seen: bool,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    session: SessionArguments,
}

/// Delete a key
#[derive(Debug, Args)]
#[command(after_help = "\
Deletes all values of the key on the node. With --context, deletes only the values that an earlier read returned; \
concurrent writes remain. If there is nothing to delete, the exit status is 1.

With --json: {\"gtid\", \"hlc\", \"token\"}; \"gtid\" and \"hlc\" are null if nothing was deleted.

Example:
  polyarch delete notes hello")]
pub(crate) struct Delete {
    #[command(flatten)]
    place: RecordPlace,
    #[command(flatten)]
    seen: Seen,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    session: SessionArguments,
}

/// The keyspace and key of a record.
#[derive(Debug, Args)]
pub(crate) struct RecordPlace {
    /// Keyspace name or id
    pub(in crate::commands) keyspace: String,
    /// The key; it must not be empty
    #[arg(allow_negative_numbers = true, value_parser = OsStringValueParser::new().try_map(not_empty))]
    key: OsString,
}

/// The context of an earlier read.
#[derive(Debug, Args)]
struct Seen {
    /// Affect only the values that a read returned: the "context" of `get --json`, or @FILE to read it from a file
    #[arg(long)]
    context: Option<String>,
}

impl RecordPlace {
    pub(in crate::commands) fn key(&self) -> &[u8] {
        self.key.as_bytes()
    }

    pub(in crate::commands) fn not_found(&self) -> Failure {
        Failure::not_found(format_args!("keyspace `{}` has no key `{}`", self.keyspace, escaped(self.key())))
    }
}

fn not_empty(key: OsString) -> Result<OsString, &'static str> {
    match key.is_empty() {
        true => Err("a key must have at least one byte"),
        false => Ok(key),
    }
}

impl Seen {
    fn supersede(&self, nothing_seen: bool) -> Result<Supersede, Failure> {
        let file = self.context.as_deref().and_then(|context| context.strip_prefix('@')).map(Path::new);
        let from_file = file.map(read_context).transpose()?;
        let context = from_file.as_deref().map(str::trim).or(self.context.as_deref());
        supersede(context, nothing_seen).map_err(|problem| Failure::usage(format_args!("--context: {problem}")))
    }
}

fn read_context(path: &Path) -> Result<String, Failure> {
    let bytes = File::open(path).and_then(|file| read_bounded(file, CONTEXT_FILE_BYTES_MAX));
    let invalid = |problem: &str| Failure::usage(format_args!("--context: {} {problem}", path.display()));
    let too_long = || invalid(&format!("is longer than the limit of {CONTEXT_FILE_BYTES_MAX} bytes"));
    let bytes = bytes.map_err(|error| Failure::file(path, &error))?.ok_or_else(too_long)?;
    let text = String::from_utf8(bytes).map_err(|_| invalid("is not UTF-8"))?;
    Ok(text.trim_start_matches('\u{feff}').to_owned())
}

impl Get {
    pub(crate) fn run(self, connection: ConnectionArguments) -> Result<(), Failure> {
        connection.run(async |connection| {
            let session = self.session.session(&connection.client)?;
            let record = session.get(&self.place.keyspace, self.place.key()).await?;
            let mut output = Output::stdout();
            match (&record, self.json) {
                (_, true) => output.json(&RecordObject::read(self.place.key(), record.as_ref(), &session.token()))?,
                (Some(record), false) => print_values(record, &mut output)?,
                (None, false) => {}
            }
            output.flush()?;
            record.map(|_| ()).ok_or_else(|| self.place.not_found())
        })
    }
}

fn print_values(record: &Record, output: &mut Output) -> Result<(), Failure> {
    if let Ok(value) = record.single_value() {
        output.bytes(value)?;
        return if output.is_terminal() && !value.ends_with(b"\n") { output.line("") } else { Ok(()) };
    }
    for value in different_values(record) {
        output.bytes(value)?;
        output.bytes(b"\n")?;
    }
    if record.context().is_none() {
        // The elements of a set are not a conflict.
        return Ok(());
    }
    let values = different_values(record).count();
    note(&format!(
        "{values} values were written concurrently; --json shows their origins and the context that resolves them"
    ));
    Ok(())
}

impl Put {
    pub(crate) fn run(self, connection: ConnectionArguments) -> Result<(), Failure> {
        let supersede = self.seen.supersede(self.nothing_seen)?;
        let value = value_of(&self.value)?;
        connection.run(async |connection| {
            let session = self.session.session(&connection.client)?;
            let value = super::text::value_for(&session, &self.place.keyspace, value).await?;
            let written = session.put_with(&self.place.keyspace, self.place.key(), value, supersede).await?;
            print_written(&written, self.json)
        })
    }
}

impl Delete {
    pub(crate) fn run(self, connection: ConnectionArguments) -> Result<(), Failure> {
        let supersede = self.seen.supersede(false)?;
        connection.run(async |connection| {
            let session = self.session.session(&connection.client)?;
            let written = session.delete_with(&self.place.keyspace, self.place.key(), supersede).await?;
            print_written(&written, self.json)?;
            written.dot.map(|_| ()).ok_or_else(|| self.place.not_found())
        })
    }
}

/// The values of a record, without duplicates.
pub(super) fn different_values(record: &Record) -> impl Iterator<Item = &[u8]> {
    let mut seen = BTreeSet::new();
    record.values().map(|value| &value[..]).filter(move |value| seen.insert(*value))
}

pub(in crate::commands) fn value_of(argument: &OsStr) -> Result<Vec<u8>, Failure> {
    match argument.as_bytes() {
        b"-" => {
            let max = wire::WRITE_SET_BYTES_MAX;
            let too_long = || Failure::usage(format_args!("the value on standard input is longer than {max} bytes"));
            let value = read_bounded(io::stdin().lock(), max).map_err(|error| unreadable(&error))?;
            value.ok_or_else(|| too_long().hint(VALUE_LIMIT))
        }
        value => Ok(value.to_vec()),
    }
}
