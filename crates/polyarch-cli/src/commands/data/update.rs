//! `polyarch update`: change the documents that match conditions.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use clap::{ArgGroup, Args};
use polyarch_client::{FieldRule, Filter};
use polyarch_crdt::document::{self, UnknownType};
use polyarch_crdt::query::{json_or_string, split_quoted_path};
use polyarch_transfer::bulk::{Existing, Operation, Run, Task, Update};
use serde_json::Value;

use super::bulk::{BulkOptions, RUN_UNDO, new_run, select};
use super::declarations::{declarations_of, if_available};
use super::filter::{Argument, ZONE_HINT, expression_of, parse_argument, parse_path};
use super::spelling::SpellingArguments;
use crate::connection::{ConnectionArguments, SessionArguments};
use crate::failure::Failure;
use crate::terminal::{counted, note, printable_line, shell_word, warn};

/// Set, remove, rename or convert fields in all documents that match conditions
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("operation").required(true).multiple(true))]
#[command(after_help = "\
Conditions, paths and values are those of `polyarch find`, so * is any element or field. Each operation can be \
repeated for other paths. The paths of one run must not overlap, because a repeated swap would swap back. Without \
=TYPE, --convert converts only the values that do not fit the declared type. --zone applies only to --convert; a \
condition names its own zone, as in '/paid=2026-03[Europe/Paris]'.

A condition on elements selects elements, as in a report: '/items/*/sku=tea' --set '/items/*/price=5' changes only the \
price of the tea.

The command prints a count with some old and new values, and asks. --dry-run also lists the keys. It does not check \
guards, write permission, or whether an owner or the deciding member responds.

--yes needs --allow-unlike if a condition selects a document by comparing unlike values: /id!=1 matches \"1\", and \
'/paid<2026-01-01' matches \"01/03/2027\" unless the path has a type. A delete also needs it for `absent` or `none-of` on a path that \
no document has.

A range of text, such as '/name<m', needs a declared type, because 100 is less than 20 as text. Its bound can be an ISO \
date without one.

A run is not atomic. You can repeat it, and a finished document is not written again. If a document changes on the \
node between the read and the write, the command reads it and checks the conditions again.

A run covers only the keys that you can read. A key that you cannot write stops the run, so pass the --prefix of your \
grant.

Each run prints the `polyarch undo --run` that reverts it. A repetition has its own id, so pass each id to the undo. \
The undo warns you if the log may have only a part of a run. It does not restore the entries of a history, which only \
an administrator can delete.

A document is skipped if a changed or tested field has an open conflict, a value cannot be converted, or the node \
rejects the result, as for a guard. The command names the key and the cause, continues, and exits with status 6.

The rules for confirming, repeating and skipping also apply to `polyarch delete --where` and `polyarch mirror archive`, \
which change every field.

A repeated --set overwrites later writes, such as the sales after a stocktake. To prevent that, mark the finished \
documents: '/counted none-of 2027' --set /stock=10 --set /counted=2027

--rename gives the new path the declared forms of the old one. Repeat it when cut-off sites are back: it then adds \
their changes of sums and their new elements. Each run ends with the number of documents that still have the old \
path.

One member runs all renames of sums, sets and lists: the owner of the key, or else the member with the lowest server \
id. A site that cannot reach that member gets an error. The rename of a set or list first waits for every member, \
because it would bring back elements that another site has removed. Avoid removals at other sites while it runs.

With --json: {\"changed\", \"unchanged\", \"skipped\", \"skipped_keys\": [{\"key\", \"reason\"}], \"remaining\", \"run\", \"dry_run\"}
  skipped_keys  the first 1,000
  remaining     after a rename, the documents that still have an old path

Examples:
  polyarch update orders /stage=new '/created<2026-01-01' --set /stage=expired --unset /token
  polyarch update products --rename /qty=/stock --dry-run
  polyarch update orders --fill /currency=EUR --yes
  polyarch update orders --convert '/items/*/price=number' --convert /paid=time --date-format %d.%m.%Y")]
pub(crate) struct UpdateCommand {
    /// Name or id of a keyspace of the kind doc
    keyspace: String,
    /// Such as /customer=ada or '/total>=100' [default: all documents]
    #[arg(value_name = "CONDITION", value_parser = parse_argument)]
    conditions: Vec<Argument>,
    /// Only keys that start with this prefix
    #[arg(long, default_value = "", hide_default_value = true, allow_negative_numbers = true)]
    prefix: OsString,
    /// Write this value. A sum is overwritten, as by a stocktake
    #[arg(long, value_name = "PATH=VALUE", group = "operation", value_parser = parse_value)]
    set: Vec<(String, Value)>,
    /// Write this value where the path is absent, if the object above it exists. Outside of arrays, it yields to a
    /// concurrent value
    #[arg(long, value_name = "PATH=VALUE", group = "operation", value_parser = parse_value)]
    fill: Vec<(String, Value)>,
    /// Remove this path
    #[arg(long, value_name = "PATH", group = "operation", value_parser = parse_field)]
    unset: Vec<String>,
    /// Move a value to another path
    #[arg(long, value_name = "OLD=NEW", group = "operation", value_parser = parse_rename)]
    rename: Vec<(String, Operation)>,
    /// Convert values to number, integer, time, string or boolean; without =TYPE, to the declared type
    #[arg(long, value_name = "PATH=TYPE", group = "operation", value_parser = parse_conversion)]
    convert: Vec<(String, Operation)>,
    /// The currency sign that --convert drops, such as € [default: skip amounts that have one]
    #[arg(long, value_name = "SIGN", requires = "convert")]
    currency: Option<char>,
    /// If the new path of a rename has another value: `keep` it, `replace` it, or `add` two sums [default: skip the document]
    #[arg(long, value_name = "CHOICE", requires = "rename")]
    existing: Option<Existing>,
    /// Rename a set or list although members do not respond. Elements that they have removed come back
    #[arg(long, requires = "rename")]
    force: bool,
    /// Change every element of a matching document, also those that do not meet the conditions
    #[arg(long)]
    all_elements: bool,
    #[command(flatten)]
    spelling: SpellingArguments,
    #[command(flatten)]
    options: BulkOptions,
    #[command(flatten)]
    session: SessionArguments,
}

impl UpdateCommand {
    pub(crate) fn check_several(&self) -> Result<(), Failure> {
        self.options.check_several(RUN_UNDO)
    }

    pub(crate) fn run(self, mut connection: ConnectionArguments) -> Result<(), Failure> {
        let conditions = expression_of(&self.conditions)?;
        if self.spelling.typing().times.zone.is_some() {
            if self.convert.is_empty() {
                return Err(Failure::usage("--zone applies only to --convert; nothing was changed").hint(ZONE_HINT));
            }
            if !self.conditions.is_empty() {
                note(&format!("--zone applies only to --convert; {ZONE_HINT}"));
            }
        }
        let concern = connection.take_write_concern();
        connection.run(async |connection| {
            let session = self.session.session(&connection.bulk_client())?;
            let declarations = declarations_of(&session, &self.keyspace).await?;
            let update = Update::new(self.operations(), declarations.clone());
            let mut update = update.map_err(|cause| Failure::usage(cause).after("nothing was changed"))?;
            let controls = if_available(session.controls(&self.keyspace).await)?;
            update.check_guards(&controls).map_err(|cause| {
                Failure::refused(cause)
                    .after("nothing was changed")
                    .hint("first add a copy of the guard with the new path")
            })?;
            for (from, to) in update.renames() {
                if let (Some(old), None) = (declarations.types.at(from), declarations.types.at(to)) {
                    let setting = shell_word(Path::new(&format!("{to}={old}")));
                    let command = format!("polyarch keyspace type {} {setting}", self.keyspace);
                    note(&printable_line(&format!("the rename does not move the type; run `{command}`")));
                }
            }
            update.existing = self.existing;
            update.currency = self.currency;
            update.typing = self.spelling.typing();
            let moves_elements = update.moves_elements();
            let forms = update.new_forms.clone();
            let mut run = new_run(session, &self.keyspace, Task::Update(Box::new(update))).await?;
            select(&mut run, &conditions).await?;
            if let (Task::Update(update), false) = (&mut run.task, self.all_elements) {
                update.elements = run.checked.clone();
            }
            run.prefix = self.prefix.as_bytes().to_vec().into();
            if moves_elements && !self.force && !run.is_certified {
                let hint = "the rename would bring back elements that another member has removed; --force accepts that";
                run.session.synchronize().await.map_err(|error| Failure::from(error).hint(hint))?;
            }
            self.warn_of_absent_paths(&run).await?;
            for (pattern, form) in &forms {
                note(&printable_line(&format!("the rename declares {pattern}={form}")));
            }
            let declare = async || {
                for (pattern, form) in forms {
                    let assignment = FieldRule { pattern, rule: form.to_string(), is_unlawful: false };
                    run.session.add_field_rule(&self.keyspace, assignment).await?;
                }
                Ok(())
            };
            let mut report = self.options.execute(&run, &conditions, declare).await?;
            if !self.rename.is_empty() && !self.options.dry_run {
                report.remaining = Some(self.count_remaining(&run).await?);
            }
            self.options.conclude(&run, &report, concern).await
        })
    }

    async fn warn_of_absent_paths(&self, run: &Run) -> Result<(), Failure> {
        for path in self.rename.iter().chain(&self.convert).map(|(path, _)| path).chain(&self.unset) {
            let mut query = run.session.find(&self.keyspace, Filter::new().exists(path)).prefix(&run.prefix).limit(1);
            if query.next().await?.is_none() {
                warn(&printable_line(&format!("found no `{path}`; unless this is a repetition, check its spelling")));
            }
        }
        Ok(())
    }

    fn operations(&self) -> Vec<(String, Operation)> {
        let mut operations = [&self.rename[..], &self.convert].concat();
        operations.extend(self.set.iter().cloned().map(|(path, value)| (path, Operation::Set(value))));
        operations.extend(self.fill.iter().cloned().map(|(path, value)| (path, Operation::Fill(value))));
        operations.extend(self.unset.iter().cloned().map(|path| (path, Operation::Unset)));
        operations
    }

    /// Reports the documents that still have an old path, also those that do not match the conditions.
    async fn count_remaining(&self, run: &Run) -> Result<u64, Failure> {
        let paths = self.rename.iter().map(|(path, _)| path);
        let filter = Filter::new().any_of(paths.clone().map(|path| Filter::new().exists(path)));
        let count = run.session.find(&self.keyspace, filter).prefix(&run.prefix).count().await?;
        if count == 0 {
            note("no document that you can read here has an old path; repeat the command after late writes");
            return Ok(0);
        }
        let conditions: Vec<String> = paths.map(|path| shell_word(Path::new(&format!("{path} exists")))).collect();
        let command = format!("polyarch find {} {}", self.keyspace, conditions.join(" or "));
        note(&printable_line(&format!(
            "an old path remains in {}; `{command}` lists them",
            counted(count, "document")
        )));
        Ok(count)
    }
}

fn parse_field(text: &str) -> Result<String, String> {
    if text.is_empty() {
        return Err("expected the path of a field, such as /address/city".to_owned());
    }
    if text.contains(",/") {
        return Err("repeat the option for each path".to_owned());
    }
    parse_path(text)
}

/// Divides an argument at the first `=` after its path.
fn split(text: &str) -> Result<(String, Option<&str>), String> {
    let (quoted_path, rest) = split_quoted_path(text)?;
    let (bare, value) = rest.split_once('=').map_or((rest, None), |(path, value)| (path, Some(value)));
    if bare.ends_with(['+', '-', ' ']) {
        return Err("only = can follow the path; write a path with such an end as a JSON string".to_owned());
    }
    Ok((parse_field(&(quoted_path.unwrap_or_default() + bare))?, value))
}

fn parse_value(text: &str) -> Result<(String, Value), String> {
    let (path, value) = split(text)?;
    let value = value.ok_or("expected PATH=VALUE, as in /stage=paid")?;
    if !value.starts_with(['[', '{', '"']) && value.split_once(",/").is_some_and(|(_, rest)| rest.contains('=')) {
        return Err("repeat the option for each path, or write the value as a JSON string".to_owned());
    }
    // A mistake in an array or an object must not write a string to every document.
    let json = if value.starts_with(['[', '{']) { value.to_owned() } else { json_or_string(value) };
    Ok((path, document::parse(json.as_bytes()).map_err(|error| error.to_string())?))
}

fn parse_rename(text: &str) -> Result<(String, Operation), String> {
    let (path, new) = split(text)?;
    Ok((path, Operation::Rename(parse_field(new.ok_or("expected OLD=NEW, as in /qty=/stock")?)?)))
}

fn parse_conversion(text: &str) -> Result<(String, Operation), String> {
    let (path, name) = split(text)?;
    let wanted = name.map(str::parse).transpose().map_err(|error: UnknownType| error.to_string())?;
    Ok((path, Operation::Convert(wanted)))
}
