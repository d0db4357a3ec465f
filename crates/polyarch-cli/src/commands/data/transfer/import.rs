//! `polyarch import`: its arguments, progress bar and report.

use std::ffi::OsString;
use std::time::Duration;

use clap::builder::PossibleValue;
use clap::{Args, ValueEnum};
use futures_util::future::LocalBoxFuture;
use indicatif::{ProgressBar, ProgressStyle};
use polyarch_client::redis::DatabaseId;
use polyarch_client::{Error, KeyspaceKind, Refusal, Session};
use polyarch_crdt::document::unescaped;
use polyarch_crdt::query::Expression;
use polyarch_transfer::TransferError;
use polyarch_transfer::bulk::{Omitted, RunId, RunMarks, Task};
use polyarch_transfer::from_redis::{self, Address};
use polyarch_transfer::import::{self, Format, Progress, ReadOptions, Repeated, Summary, Target};
use polyarch_transfer::sheet::Origin;
use polyarch_transfer::text::{Encoding, parse_encoding};
use serde::Serialize;

use crate::commands::data::bulk::{
    BulkOptions, PRUNE_UNDO, RUN_UNDO, Report, can_ask, new_run, note_unchecked_guards, note_undo,
};
use crate::commands::data::declarations::{declarations_of, if_available};
use crate::commands::data::open_conflicts::first_open;
use crate::commands::data::spelling::SpellingArguments;
use crate::commands::data::text::view_of;
use crate::connection::ConnectionArguments;
use crate::failure::{Failure, Status};
use crate::signals::StopSignals;
use crate::terminal::{Output, PathOrStdio, counted, note};
use crate::times;

const FILE_ARGUMENTS: [&str; 24] = [
    "columns",
    "footer_rows",
    "infer_types",
    "decimal_mark",
    "zone",
    "null",
    "date_format",
    "ambiguous_time",
    "generate_keys",
    "repeated",
    "prune",
    "expect_records",
    "yes",
    "merge",
    "keyspace",
    "file",
    "format",
    "encoding",
    "key_field",
    "value_field",
    "delimiter",
    "header_line",
    "no_quotes",
    "quotes",
];

/// Load records from a JSON, CSV or TSV file, or from a Redis server
#[derive(Debug, Args)]
#[command(
    override_usage = "polyarch import [OPTIONS] <KEYSPACE> <FILE>\n       polyarch import [OPTIONS] --from-redis <URL>"
)]
#[command(after_help = "\
The format is recognized from the content. The file can be compressed with gzip. UTF-8, UTF-16 and Windows-1252 \
are recognized; use --encoding for other encodings.
  jsonl     {\"key\": \"a\", \"value\": \"one\"} on each line, or the output of `polyarch export`
  array     [{\"key\": \"a\", \"value\": \"one\"}, ..]
  map       {\"a\": \"one\", \"b\": \"two\"}
  json      any JSON format in this list, recognized from the content
  csv, tsv  a table whose header has the columns `key` and `value`, or the output of --csv
  etcd      the output of `etcdctl get \"\" --prefix --write-out json`
  couchdb   the response to `_all_docs?include_docs=true`
  consul    the output of `consul kv export`
For other tables and objects, use --key-field or --generate-keys.
--null, --decimal-mark, --date-format and --zone apply only to tables.

In a key of several parts, a / inside a part becomes ~1, and ~ becomes ~0. --generate-keys numbers the records, so a \
repeated import adds nothing. It cannot be combined with --prune, which would delete the keys of your other files. If \
the file has two different records with one key, the import stops at the second record; --repeated chooses one \
instead.

A document is a JSON object, a counter is an integer, and a set is an array or one element per record.

A record is written if its key does not exist. If the key has another value, the record is skipped and reported, \
unless you use --replace. This includes counters and sums: an import sets them and never adds to them. Elements are always \
added to a set. A record from `polyarch export` has a context. Without --replace, it never replaces a value written \
after the export. It keeps its deadline, and is omitted if the deadline has passed. A document that is missing a required field is \
rejected and left out. With the role admin, an exported value is restored even if it does not fit its type, its form or \
the limits of its key's siblings.

Of a table that `export --csv` has written from the same keyspace, only the edited cells and the added rows are written. \
A row is skipped if its key was deleted, or one of its edited fields has changed, since the export. --replace instead \
writes each row as a whole document. Both print the `polyarch undo --run` that reverts them, and show some old and new \
values in a dry run.

--merge undoes a delete while applications keep writing. It adds missing keys, fields and elements, and changes no \
value. It names every key that keeps another value than the file has, and counts it as skipped and left out. If it \
is repeated, it also brings back what applications have deleted or popped since the first run.

--prune deletes the keys of a doc, lww or mv keyspace that the file omits. It runs after the import, prints the count \
and asks. It deletes nothing if the file has no records, a dump of etcd or CouchDB is partial, or the import fails. \
Keys that are created or changed during the import stay. Use --prune with --replace, for keyspaces that only this \
import writes. With --json, \"pruned\" has the object of `polyarch update`, or null if the deletion did not finish.

Input that is cut off in or after the last cell of a row looks complete. With a pipe or standard input, --prune \
therefore needs --expect-records, which can also check a file. If the input has another number of records, the \
command imports them, deletes nothing, and exits with status 2.

An import is not atomic. It stops at the first error, reports the line and the number of imported records, and is \
safe to repeat. --dry-run cannot check contexts, guards, key ranges, write permission or a node's configured limits.

If an import leaves out a key, it writes all other keys and exits with status 6, unless you use --allow-partial. A \
dry run has the same status. These keys count as left out:
  documents without a required field, or with an exported value that your role cannot restore
  skipped rows of an edited export
  other skipped keys, but only with --replace, --merge, --generate-keys or --from-redis
  Redis keys of module types, over the limits, or in databases above 15

With --json: {\"records\", \"put\", \"unchanged\", \"newer\", \"skipped\", \"replaced\", \"invalid_contexts\", \"repeated\", \
\"dropped\", \"expired\", \"dry_run\"}
  records           the sum of the next five counts; for a set, they count elements
  put               written
  unchanged         the key has this value already
  newer             the key was written after the export
  skipped           the key has another value or deadline
  conflicts         the skipped rows of an edited export that conflict; present only if there are any
  run               the id for `polyarch undo --run`; present only if it has writes
  rejected          the document contradicts a declaration; present only if there are any
  replaced          keys whose value was overwritten; with --replace, null except in a dry run
  invalid_contexts  exported elsewhere, and treated as records without a context
  repeated          ignored or overwritten because of --repeated
  dropped           siblings that the keyspace cannot store
  expired           values whose deadline has passed

--from-redis copies the keys and deadlines of database N to the keyspace redis-N. It reads the database in the URL, \
or else all databases. Missing fields and elements are added to existing keys, and --replace replaces whole keys. A \
key that cannot be imported completely replaces nothing. If its old value therefore stays, the exit status is 3, even \
with --allow-partial. --write-concern waits once, at the end.

The password can be in $REDISCLI_AUTH, and the CA certificate for rediss:// in $SSL_CERT_FILE. Client certificates \
are not supported. A Redis replica is accepted without a warning only if it is synchronized and the user has `+info`. \
Any other replica causes a warning, or an error if it is empty.

With --from-redis and --json: {\"records\", \"put\", \"unchanged\", \"skipped\", \"unsupported\", \"too_large\", \
\"not_replaced\", \"other_databases\", \"left_out\": [{\"database\", \"key\", \"reason\"}], \"dry_run\"}
  records           the keys that were read: the sum of the next five counts
  unsupported       keys of module types
  too_large         keys with a name, value or element over the limits
  not_replaced      with --replace, the unsupported and too large keys that keep their old value
  other_databases   keys in databases above 15, which are not read
  left_out          the first 1,000 skipped, unsupported and too large keys each

Examples:
  polyarch import --from-redis redis://127.0.0.1:6379
  polyarch import notes notes.csv
  polyarch import profiles people.csv --key-field email --dry-run
  polyarch import lines lines.csv --key-field order --key-field product --null NULL --zone Europe/Berlin
  polyarch import products catalogue.csv --key-field sku --replace --prune
  polyarch import stock items.json.gz --key-field sku --value-field count
  polyarch export notes | polyarch --profile other.toml import notes - --replace")]
pub(crate) struct Import {
    /// The keyspace's name or id
    #[arg(required_unless_present = "from_redis")]
    keyspace: Option<String>,
    /// The file to read, or `-` for standard input
    #[arg(required_unless_present = "from_redis")]
    file: Option<OsString>,
    /// Read a running Redis or Valkey server instead of a file, such as `redis://USER:PASSWORD@HOST:6379/0`
    #[arg(long, value_name = "URL", conflicts_with_all = FILE_ARGUMENTS)]
    from_redis: Option<String>,
    /// The file's format [default: recognized from the content]
    #[arg(long, ignore_case = true)]
    format: Option<FormatName>,
    /// The file's encoding, such as windows-1251, shift_jis or utf-16le [default: recognized from the content]
    #[arg(long, value_name = "NAME", value_parser = parse_encoding)]
    encoding: Option<&'static Encoding>,
    /// The column or field with the key; each row or object is imported as a JSON document. Repeat it for a key of
    /// several parts, which are joined with /
    #[arg(long, value_name = "NAME")]
    key_field: Vec<String>,
    /// Number the rows or objects, as PREFIX000000001. Use another prefix for each file
    #[arg(long, value_name = "PREFIX", conflicts_with_all = ["key_field", "merge", "prune"])]
    generate_keys: Option<String>,
    /// The record that counts if the file has different ones with one key; `last` needs --replace [default: it is an error]
    #[arg(long, value_name = "WHICH", value_parser = ["first", "last"])]
    repeated: Option<String>,
    /// The column or field with the value; the others are not imported
    #[arg(long, value_name = "NAME")]
    value_field: Option<String>,
    /// The delimiter of a table: one character, or `tab` [default: recognized from the header]
    #[arg(long, value_name = "CHAR", value_parser = parse_delimiter)]
    delimiter: Option<u8>,
    /// The line of a table's header; the lines above it are skipped [default: recognized from the column names]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    header_line: Option<u64>,
    /// The names of the columns of a table that has no header. An empty name leaves a column out
    #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
    columns: Vec<String>,
    /// Skip this many rows at the end of a table; 0 imports all [default: skip totals, and remarks after an empty line]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(..=1_000))]
    footer_rows: Option<u16>,
    /// Read quotes in a table as ordinary characters
    #[arg(long)]
    no_quotes: bool,
    /// Read a cell that starts with a quote as quoted, even if it then spans lines that look like rows
    #[arg(long, conflicts_with = "no_quotes")]
    quotes: bool,
    /// Store columns of numbers, booleans and times as such, and unwrap MongoDB's Extended JSON. Declared types always apply
    #[arg(long)]
    infer_types: bool,
    #[command(flatten)]
    spelling: SpellingArguments,
    /// Overwrite keys that have another value
    #[arg(long)]
    replace: bool,
    /// Add the missing fields and elements to existing keys, and name every key that keeps another value. An array
    /// in a document counts as one field
    #[arg(long, conflicts_with = "replace")]
    merge: bool,
    /// Afterwards, delete the keys that the file omits
    #[arg(long)]
    prune: bool,
    /// Prune only if the input has exactly this many records; required unless FILE names a regular file
    #[arg(long, value_name = "N", requires = "prune")]
    expect_records: Option<u64>,
    /// Do not ask before --prune deletes
    #[arg(long, requires = "prune")]
    yes: bool,
    /// Exit with status 0 even if keys are left out
    #[arg(long)]
    allow_partial: bool,
    /// Check the input and report what would be imported, without writing
    #[arg(long)]
    dry_run: bool,
    /// Print the counts as one JSON object
    #[arg(long)]
    json: bool,
}

#[derive(Serialize)]
struct ImportObject<'a> {
    #[serde(flatten)]
    summary: &'a Summary,
    #[serde(skip_serializing_if = "Option::is_none")]
    run: Option<String>,
    /// Absent without --prune.
    #[serde(skip_serializing_if = "Option::is_none")]
    pruned: Option<Option<&'a Report>>,
}

impl<'a> ImportObject<'a> {
    fn new(summary: &'a Summary) -> Self {
        Self { summary, run: summary.is_revertible.then(|| run_id().to_string()), pruned: None }
    }
}

/// It is also that of --prune.
fn run_id() -> RunId {
    RunId::starting_at(times::start())
}

impl Import {
    /// Checks the options of a run in several placements.
    pub(crate) fn check_several(&self) -> Result<(), Failure> {
        if !self.file.as_ref().is_some_and(|file| file != "-" && std::path::Path::new(file).is_file()) {
            return Err(Failure::usage("an import into several placements needs a regular file as FILE"));
        }
        if self.prune { self.prune_options().check_several(PRUNE_UNDO) } else { Ok(()) }
    }

    pub(crate) fn run(self, connection: ConnectionArguments) -> Result<(), Failure> {
        match (&self.from_redis, &self.keyspace, &self.file) {
            (Some(url), ..) => self.import_redis(url, connection),
            (None, Some(keyspace), Some(file)) => {
                self.import_file(keyspace, &PathOrStdio::from(file.as_os_str()), connection)
            }
            _ => unreachable!("clap requires a URL, or a keyspace and a file"),
        }
    }

    fn import_file(&self, keyspace: &str, place: &PathOrStdio, connection: ConnectionArguments) -> Result<(), Failure> {
        if self.prune && self.prune_options().asks() && !can_ask() {
            return Err(Failure::usage("--prune deletes keys, and cannot ask without a terminal; nothing was changed")
                .hint("check it with --dry-run, and then pass --yes"));
        }
        if self.repeated.as_deref() == Some("last") && !self.replace {
            return Err(Failure::usage("--repeated last overwrites values, so it needs --replace"));
        }
        let (input, file_bytes) = place.open()?;
        if self.prune && file_bytes.is_none() && self.expect_records.is_none() {
            let cause = format!("--prune cannot check that {} is complete; nothing was changed", place.name());
            return Err(Failure::usage(cause).hint("name a regular file, or pass the count as --expect-records"));
        }
        connection.run(async |connection| {
            let session = connection.bulk_client().session();
            let mut options = self.options();
            let target = self.target(&session, keyspace, &mut options).await?;
            let mut stop_signals = StopSignals::listen()?.and_hang_up()?;
            let mut progress = TerminalProgress(progress_bar(file_bytes));
            let input = Box::new(progress.0.wrap_read(input));
            let stop = stopped(&mut stop_signals);
            let (summary, ended) = import::run(input, place.name(), options, target, &mut progress, stop).await;
            progress.0.finish_and_clear();
            let mut ended = ended.map_err(Failure::from);
            if summary.is_revertible {
                note_undo(run_id(), if self.replace { RUN_UNDO } else { "reverts the edited cells" });
            }
            if let Some(concern) = connection.write_concern.filter(|_| ended.is_ok() && !self.dry_run) {
                // Unchanged records were not written, and may be from an earlier import whose concern was not met.
                ended = session.await_replication(concern).await.map_err(Failure::from);
            }
            if self.prune && ended.is_ok() {
                return self.prune(session, keyspace, summary).await;
            }
            self.report(&summary, ended)
        })
    }

    fn prune_options(&self) -> BulkOptions {
        BulkOptions { yes: self.yes, dry_run: self.dry_run, allow_unlike: false, json: self.json }
    }

    async fn prune(&self, session: Session, keyspace: &str, mut summary: Summary) -> Result<(), Failure> {
        summary.notes().for_each(|text| note(&text));
        note(&summary.total());
        let pruned = self.delete_omitted(session, keyspace, &mut summary).await;
        if self.json {
            let mut output = Output::stdout();
            output.json(&ImportObject { pruned: Some(pruned.as_ref().ok()), ..ImportObject::new(&summary) })?;
            output.flush()?;
        }
        let pruned = pruned?;
        if self.allow_partial { Ok(()) } else { pruned.check_is_complete() }
    }

    async fn delete_omitted(&self, session: Session, keyspace: &str, summary: &mut Summary) -> Result<Report, Failure> {
        if summary.records == 0 {
            return Err(Failure::usage("the file has no records, so --prune has deleted nothing")
                .hint("`polyarch keyspace truncate` deletes all keys"));
        }
        if let Some(expected) = self.expect_records.filter(|expected| *expected != summary.records) {
            let records = counted(summary.records, "record");
            return Err(Failure::usage(format_args!("the input has {records}, but --expect-records is {expected}"))
                .after("--prune has deleted nothing")
                .hint("the last record can be cut off; import the complete input with --replace"));
        }
        self.check_is_complete(summary).map_err(|failure| failure.after("--prune has deleted nothing"))?;
        let run = new_run(session, keyspace, Task::Prune(summary.omitted.take().unwrap_or_default())).await?;
        self.prune_options().execute(&run, &Expression::default(), async || Ok(())).await
    }

    /// A generated key that has another value belongs to another file, so its record is missing.
    fn check_is_complete(&self, summary: &Summary) -> Result<(), Failure> {
        Ok(summary.check_is_complete(self.replace || self.generate_keys.is_some(), self.allow_partial)?)
    }

    fn import_redis(&self, url: &str, mut connection: ConnectionArguments) -> Result<(), Failure> {
        let address = Address::parse(url)?;
        let mut options = from_redis::Options::default();
        options.replaces = self.replace;
        options.is_dry_run = self.dry_run;
        options.concern = connection.take_write_concern().filter(|_| !self.dry_run);
        connection.run(async |connection| {
            let mut stop_signals = StopSignals::listen()?.and_hang_up()?;
            let session = connection.bulk_client().session();
            let mut progress = TerminalProgress(ProgressBar::hidden());
            let stop = stopped(&mut stop_signals);
            let (summary, ended) = from_redis::run(address, &session, options, &mut progress, stop).await;
            progress.0.finish_and_clear();
            summary.notes().for_each(|text| note(&text));
            if let Err(error) = ended {
                return Err(Failure::from(error).after(summary.stopped()).or_hint("the import is safe to repeat"));
            }
            self.print_total(&summary, &summary.total())?;
            Ok(summary.check_is_complete(self.allow_partial)?)
        })
    }

    async fn target(&self, session: &Session, keyspace: &str, options: &mut ReadOptions) -> Result<Target, Failure> {
        let view = view_of(session, keyspace).await;
        let origin = view.as_ref().ok().and_then(|view| Origin::of(session, view));
        let (kind, database) = match (view, DatabaseId::named(keyspace)) {
            (Ok(view), _) => (view.kind, DatabaseId::named(&view.name).filter(|_| view.id.is_redis() && view.by_name)),
            // The first Redis command creates the keyspace.
            (Err(Error::Refused(Refusal::UnknownKeyspace(_))), Some(database)) => (KeyspaceKind::Lww, Some(database)),
            (Err(error), _) => return Err(error.into()),
        };
        if matches!(kind, KeyspaceKind::Counter | KeyspaceKind::Set) && options.selection.value_name().is_none() {
            let kind = kind.as_str();
            return Err(Failure::usage(format_args!("--key-field produces documents, but this is a {kind} keyspace"))
                .hint("select the column or field with the values with --value-field NAME"));
        }
        let mut target = Target::new(session, keyspace, kind);
        if kind == KeyspaceKind::Doc {
            if self.dry_run {
                note_unchecked_guards(&if_available(session.controls(keyspace).await)?);
            }
            target.declarations = declarations_of(session, keyspace).await?;
            let settings = if_available(session.field_rules(keyspace).await.map(|view| view.rules.rules))?;
            let patterns =
                settings.iter().map(|setting| &setting.pattern).chain(target.declarations.required.patterns());
            options.typing.declared_names =
                patterns.filter_map(|pattern| pattern.split('/').nth(1)).map(unescaped).collect();
        }
        if self.prune {
            if database.is_some() || matches!(kind, KeyspaceKind::Counter | KeyspaceKind::Set) {
                return Err(Failure::usage("--prune needs a keyspace of the kind doc, lww or mv; nothing was changed"));
            }
            target.present = Some(Omitted::all(session, keyspace).await?);
        }
        target.repeated =
            self.repeated.as_ref().map(|name| if name == "first" { Repeated::First } else { Repeated::Last });
        target.database = database;
        target.origin = origin;
        target.marks = Some(RunMarks::new(run_id()));
        target.replaces = self.replace;
        target.merges = self.merge;
        target.is_dry_run = self.dry_run;
        if self.replace
            && let Some(place) = first_open(session, keyspace, |_| true).await
        {
            note(&format!("--replace resolves the open conflicts of the file's keys; the keyspace has one in {place}"));
        }
        Ok(target)
    }

    fn options(&self) -> ReadOptions {
        let mut options = ReadOptions::default();
        options.format = self.format.map(|FormatName(format, ..)| format);
        options.encoding = self.encoding;
        options.selection.keys = self.key_field.clone();
        options.selection.generated = self.generate_keys.clone();
        options.selection.value = self.value_field.clone();
        options.dialect.delimiter = self.delimiter;
        options.dialect.has_quotes = (self.quotes || self.no_quotes).then_some(self.quotes);
        options.dialect.header_line = self.header_line;
        options.dialect.footer_rows = self.footer_rows.map(usize::from);
        options.selection.columns.clone_from(&self.columns);
        options.typing = self.spelling.typing();
        options.typing.infers = self.infer_types;
        options
    }

    fn report(&self, summary: &Summary, ended: Result<(), Failure>) -> Result<(), Failure> {
        summary.notes().for_each(|text| note(&text));
        match ended {
            Ok(()) => {
                self.print_total(&ImportObject::new(summary), &summary.total())?;
                self.check_is_complete(summary)
            }
            Err(failure @ Failure::Reported { status: Status::Usage, .. }) if summary.records == 0 => Err(failure),
            Err(failure) if self.dry_run => Err(failure.after(summary.stopped())),
            Err(failure) => {
                Err(failure.after(summary.stopped()).or_hint("fix the cause; the import is safe to repeat"))
            }
        }
    }

    fn print_total(&self, summary: &impl Serialize, total: &str) -> Result<(), Failure> {
        if self.json {
            let mut output = Output::stdout();
            return output.json(summary).and_then(|()| output.flush());
        }
        note(total);
        Ok(())
    }
}

/// A value of `--format`, with its name and its aliases.
#[derive(Debug, Clone, Copy)]
struct FormatName(Format, &'static str, &'static [&'static str]);

impl ValueEnum for FormatName {
    fn value_variants<'a>() -> &'a [Self] {
        &[
            Self(Format::Jsonl, "jsonl", &["ndjson", "json-lines"]),
            Self(Format::Array, "array", &["json-array"]),
            Self(Format::Map, "map", &["json-map"]),
            Self(Format::Json, "json", &[]),
            Self(Format::Csv, "csv", &[]),
            Self(Format::Tsv, "tsv", &[]),
            Self(Format::Etcd, "etcd", &[]),
            Self(Format::Couchdb, "couchdb", &[]),
            Self(Format::Consul, "consul", &[]),
        ]
    }

    fn to_possible_value(&self) -> Option<PossibleValue> {
        let Self(_, name, aliases) = *self;
        Some(PossibleValue::new(name).aliases(aliases))
    }
}

struct TerminalProgress(ProgressBar);

impl Progress for TerminalProgress {
    fn note(&mut self, message: &str) {
        self.0.suspend(|| note(message));
    }

    fn set_count(&mut self, count: u64, noun: &str) {
        if !self.0.is_hidden() {
            self.0.set_message(counted(count, noun));
        }
    }

    fn set_total(&mut self, keys: u64) {
        self.0 = progress_bar(Some(keys));
    }

    fn advance(&mut self) {
        self.0.inc(1);
    }
}

/// Completes at the next signal.
fn stopped(signals: &mut StopSignals) -> LocalBoxFuture<'_, TransferError> {
    Box::pin(async {
        let signal = signals.next().await;
        Failure::stopped(signal, signal.name()).into()
    })
}

fn parse_delimiter(text: &str) -> Result<u8, &'static str> {
    match text.as_bytes() {
        b"tab" | b"\\t" => Ok(b'\t'),
        [byte] if !b"\"\r\n".contains(byte) => Ok(*byte),
        _ => Err("expected one ASCII character other than a quote or a line break, or `tab`"),
    }
}

/// Drawn on stderr, and only on a terminal. The position counts Redis keys, or bytes before decompression.
fn progress_bar(total: Option<u64>) -> ProgressBar {
    let (progress, template) = match total {
        Some(total) => (ProgressBar::new(total), "{bar:40} {percent:>3}%  {msg}  {eta} left"),
        None => (ProgressBar::new_spinner(), "{spinner} {msg}  {elapsed}"),
    };
    let progress = progress.with_style(ProgressStyle::with_template(template).expect("both templates are valid"));
    if !progress.is_hidden() {
        progress.enable_steady_tick(Duration::from_millis(100));
    }
    progress
}
