//! `polyarch get` and `put`: single-key operations.

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::io;
use std::os::unix::ffi::OsStrExt;

use clap::Args;
use clap::builder::{OsStringValueParser, TypedValueParser};
use polyarch_client::{Record, Supersede};
use polyarch_model::limits::wire;

use super::context::parse_context;
use super::open_conflicts;
use super::read_flags::LookupArguments;
use super::write_flags::StoreArguments;
use crate::advice::VALUE_LIMIT;
use crate::connection::{ConnectionArguments, ReadArguments};
use crate::failure::Failure;
use crate::json::RecordObject;
use crate::terminal::{Output, escaped, note, read_bounded, unreadable};

/// Print the value of a key
#[derive(Debug, Args)]
#[command(after_help = "\
Prints the exact bytes of the value. On a terminal, control characters are escaped and a newline is added. Conflicting \
values and the elements of a set are each followed by a newline. A document has the latest value of each conflicting \
field, and a note names those fields. Another note names each remnant: an object that is omitted because it is missing a \
required field. A note also reports that an mv key was deleted concurrently with the write of its value.

If conflicting values are binary or have several lines, a pipe or a file could not separate them. It then receives \
nothing, and the exit status is 3; use --json.

With --json: {\"key\", \"siblings\": [{\"value\", \"gtid\", \"hlc\", \"server_id\"}], \"context\", \"token\"}
Keys and values that are not UTF-8 appear as \"key_base64\" and \"value_base64\".
An mv key with concurrent deletes also has \"deletes\": [{\"gtid\", \"hlc\", \"server_id\"}].
A document with open conflicts also has \"conflicts\": {FIELD: [{\"value\", \"server_id\", \"gtid\", \"hlc\"}]}.
One with remnants has \"remnants\": [{\"path\", \"missing\", \"value\", \"fields\"}], even if the key does not exist.

If the key does not exist, the exit status is 1, and --json prints no siblings and a context that replaces nothing.

Examples:
  polyarch get notes hello
  polyarch get carts ada --json | jq -r .context")]
pub(crate) struct Get {
    #[command(flatten)]
    place: RecordPlace,
    #[command(flatten)]
    read: ReadArguments,
    #[command(flatten)]
    lookup: LookupArguments,
}

/// Write the value of a key
#[derive(Debug, Args)]
#[command(after_help = "\
Without --context or --replace, the effect depends on the kind of the keyspace:
  lww      replaces the value
  mv       replaces the plain puts of the same writer; all other values remain as siblings
  doc      replaces the document, but fails if that would overwrite the changes of a sum or an open conflict
  set      adds the value as an element; the other elements remain
  counter  sets the counter; of concurrent puts, the latest wins

A plain put is one without a context. A writer is a login and the first node that the command reaches.

--context replaces only the values that an earlier read returned, and any other value is concurrent. An mv keyspace keeps \
both. In an lww keyspace the later one wins, and `polyarch conflicts list` has the other. A field of a document that \
equals the read is not written, so its conflict stays open. A changed sum (`polyarch merge --help`) is added to.

--replace, or the context `*`, replaces all values that the node has. It also overwrites sums and open conflicts.

Without --ttl, the new value does not expire. If a condition does not hold, nothing is written and the exit status is 3. \
A condition holds across the cluster if the keyspace is certified or the key has an owner (`polyarch ranges`, `polyarch \
keyspace pin`); otherwise it needs --local. In a certified keyspace, --context means --if-unchanged, and --nothing-seen \
means --if-absent.

With --json: {\"gtid\", \"hlc\", \"token\"}

Examples:
  polyarch put notes hello world
  polyarch put sessions ada 7f3a --ttl 30m --write-concern 2
  polyarch put locks job-7 worker-2 --if-absent
  polyarch put photos cat - < cat.jpg
  polyarch put carts ada '' --replace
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
    /// Replace nothing: the value is concurrent with any existing values
    #[arg(long, conflicts_with_all = ["context", "replace"])]
    nothing_seen: bool,
    #[command(flatten)]
    store: StoreArguments,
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
pub(super) struct Seen {
    /// In lww, mv and doc, affect only the values that a read returned: the "context" of `get --json`, or @FILE to read it from a file
    #[arg(long)]
    context: Option<String>,
    /// Affect all values that the node has, of any writer
    #[arg(long, conflicts_with = "context")]
    replace: bool,
}

impl RecordPlace {
    pub(in crate::commands) fn key(&self) -> &[u8] {
        self.key.as_bytes()
    }

    pub(in crate::commands) fn not_found(&self) -> Failure {
        key_not_found(&self.keyspace, self.key())
    }
}

pub(super) fn key_not_found(keyspace: &str, key: &[u8]) -> Failure {
    Failure::not_found(format_args!("keyspace `{keyspace}` has no key `{}`", escaped(key)))
}

pub(super) fn not_empty(key: OsString) -> Result<OsString, &'static str> {
    match key.is_empty() {
        true => Err("a key must have at least one byte"),
        false => Ok(key),
    }
}

impl Seen {
    pub(super) fn supersede(&self, nothing_seen: bool) -> Result<Supersede, Failure> {
        match self.context.as_deref() {
            Some("*") => Ok(Supersede::all()),
            None if self.replace => Ok(Supersede::all()),
            Some(context) => parse_context("--context", context).map(Supersede::Shown),
            None if nothing_seen => Ok(Supersede::Nothing),
            None => Ok(Supersede::Held),
        }
    }

    fn is_of_a_read(&self) -> bool {
        self.context.as_deref().is_some_and(|context| context != "*")
    }

    pub(super) fn nothing_to_delete(&self, keyspace: &str, key: &[u8]) -> Failure {
        if !self.is_of_a_read() {
            return key_not_found(keyspace, key);
        }
        Failure::not_found(format_args!("key `{}` has no value that the context names", escaped(key)))
            .hint("nothing was deleted; read the key again")
    }
}

impl Get {
    pub(crate) fn run(self, connection: ConnectionArguments) -> Result<(), Failure> {
        connection.run(async |connection| {
            let session = self.lookup.session(&self.read.client(&connection.client))?;
            let key = self.place.key();
            let read = session.get_with_remnants(&self.place.keyspace, key).await?;
            let record = read.record();
            let mut output = Output::stdout();
            if self.lookup.json {
                let object = match (&record, read.shown()) {
                    (Some(record), _) => RecordObject::read(key, record, &session.token()),
                    (None, Supersede::Shown(context)) => RecordObject::absent(key, Some(&context), &session.token()),
                    (None, _) => RecordObject::absent(key, None, &session.token()),
                };
                output.json(&object.with_remnants(read.remnants()))?;
                output.flush()?;
            } else {
                record.iter().try_for_each(|record| print_values(record, &mut output))?;
                output.flush()?;
                record.iter().for_each(note_deletes);
                record.iter().for_each(open_conflicts::note_read);
                open_conflicts::note_remnants(read.remnants());
            }
            record.map(|_| ()).ok_or_else(|| self.place.not_found())
        })
    }
}

fn print_values(record: &Record, output: &mut Output) -> Result<(), Failure> {
    if let Ok(value) = record.single_value() {
        output.bytes(value)?;
        return if output.is_terminal() && !value.ends_with(b"\n") { output.line("") } else { Ok(()) };
    }
    let is_conflict = record.context().is_some();
    let values = different_values(record).count();
    if is_conflict && !output.is_terminal() && !different_values(record).all(is_line) {
        return Err(Failure::refused(format_args!(
            "{values} values were written concurrently, and they are not single lines of text; nothing was printed"
        ))
        .hint("--json prints each value, and the context with which `polyarch put --context` replaces them"));
    }
    for value in different_values(record) {
        output.bytes(value)?;
        output.bytes(b"\n")?;
    }
    if !is_conflict {
        // The elements of a set are not a conflict.
        return Ok(());
    }
    note(&format!(
        "{values} values were written concurrently; --json shows their origins and the context that resolves them"
    ));
    Ok(())
}

fn note_deletes(record: &Record) {
    if !record.deletes().is_empty() {
        note(
            "the key was also deleted concurrently; --json shows the origin and the context that resolves the conflict",
        );
    }
}

/// Whether a value is one line of text. It can end with a newline, as the output of `echo` does.
fn is_line(value: &[u8]) -> bool {
    let line = value.strip_suffix(b"\n").unwrap_or(value);
    str::from_utf8(line).is_ok_and(|line| !line.contains(['\n', '\0']))
}

impl Put {
    pub(crate) fn run(self, connection: ConnectionArguments) -> Result<(), Failure> {
        let supersede = self.seen.supersede(self.nothing_seen)?;
        let conditions = self.store.conditions.parse()?;
        let value = value_of(&self.value)?;
        connection.run(async |connection| {
            let session = self.store.write.session(&connection.client)?;
            let value = super::text::value_for(&session, &self.place.keyspace, value).await?;
            let (keyspace, key) = (&self.place.keyspace, self.place.key());
            let batch = session.batch().put_with(keyspace, key, value, supersede);
            self.store.commit(batch, conditions, keyspace, key).await?;
            if self.seen.context.is_some() {
                open_conflicts::note_unresolved_among(&session, &[(keyspace.as_str(), key)]).await;
            }
            Ok(())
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
