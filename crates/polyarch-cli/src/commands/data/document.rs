//! `polyarch patch`, `explain`, `add`, `remove` and `increment`: operations on documents, sets and counters.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;

use clap::Args;
use polyarch_client::{
    Action, Edit, ExplainedField, FieldEdit, FieldOutcome, FieldPath, KeyspaceKind, SiblingView, Supersede,
};
use polyarch_crdt::document::{self, DocumentError, sums};
use polyarch_model::api::conflict::REMNANT_RULE;
use polyarch_model::api::edit::CHANGES_RULE;
use serde_json::{Number, Value};

use super::authors::Authors;
use super::conditions::ConditionArguments;
use super::declarations::check_field;
use super::open_conflicts::note_unresolved;
use super::read_flags::LookupArguments;
use super::record::{RecordPlace, value_of};
use super::text::is_redis;
use super::write_flags::{StoreArguments, WriteArguments};
use crate::connection::ConnectionArguments;
use crate::failure::Failure;
use crate::json::ExplanationObject;
use crate::terminal::{Output, escaped, moment, note};

/// Change selected fields of a document
#[derive(Debug, Args)]
#[command(after_help = "\
The patch is a JSON merge patch (RFC 7396): it sets the fields that it contains, and `null` removes a field.
The patch writes every field that it names, even if the field already has that value.
Without --ttl, the document keeps its deadline.
A sum is overwritten, as in a stocktake; changes that the node has not received still add to it.
With --json: {\"gtid\", \"hlc\", \"token\"}; gtid and hlc are null if nothing changed.

Examples:
  polyarch patch profiles ada '{\"city\": \"London\", \"phone\": null}'
  polyarch patch profiles ada - < changes.json")]
pub(crate) struct Patch {
    #[command(flatten)]
    place: RecordPlace,
    /// The patch, or `-` to read it from standard input
    patch: OsString,
    #[command(flatten)]
    store: StoreArguments,
}

/// Show the writes behind a key's value, their concurrent values, and the merge rule applied
#[derive(Debug, Args)]
#[command(after_help = "\
With --json:
  {\"kind\", \"fields\": [{\"path\", \"rule\", \"outcome\", \"value\", \"reason\",
   \"siblings\": [{\"value\", \"gtid\", \"hlc\", \"server_id\"}]}], \"token\"}

In a keyspace with a history, \"authors\" has the login of each GTID.

The outcome of a field is one of:
  agreed      it has one value, or equal values
  merged      a rule combined its values
  kept        all values are kept, and reads return the latest
  hidden      a later write gave the document another structure, or the rule is @required and the field is in a remnant
  not-merged  the rule was not applied, for the given reason

A sum that has changed has a second entry with the rule @sum. Its siblings are what each process has added since the \
last overwrite.

If the key does not exist, the exit status is 1.

Example:
  polyarch explain profiles ada")]
pub(crate) struct Explain {
    #[command(flatten)]
    place: RecordPlace,
    #[command(flatten)]
    lookup: LookupArguments,
}

/// Add elements to a set, or remove them
#[derive(Debug, Args)]
#[command(after_help = "\
If an element is added and removed concurrently, it stays in the set. `polyarch get` prints all elements.

The cost of an add does not depend on the size of the set.

With --json: {\"gtid\", \"hlc\", \"token\"}; gtid and hlc are null if nothing changed.

Examples:
  polyarch add tags post-1 rust databases
  polyarch remove tags post-1 rust")]
pub(crate) struct Elements {
    #[command(flatten)]
    place: RecordPlace,
    /// The elements
    #[arg(required = true, allow_negative_numbers = true)]
    elements: Vec<OsString>,
    #[command(flatten)]
    write: WriteArguments,
}

/// Add to a counter, or to a sum in a document
#[derive(Debug, Args)]
#[command(after_help = "\
Each increment counts once, on any node. `polyarch get` prints the total, and `polyarch delete` resets it. The command retries \
safely if a response is lost. To repeat the command itself safely, pass the same --idempotency-key each time.

Increments that are concurrent with a reset survive it. `polyarch put` sets a counter. Of concurrent puts the latest \
wins, and concurrent increments add to it.

With --field, the amount can have decimals, and is added exactly. The field must be declared as @sum (`polyarch merge \
--help`), and counts as 0 if it is absent. `polyarch patch` sets it. An element of a list is named by its id.

With --json: {\"gtid\", \"hlc\", \"token\"}

Examples:
  polyarch increment visits home
  polyarch increment stock apples -3
  polyarch increment shop product/7 -1 --field /stock
  polyarch increment shop order/3 0.5 --field '/items/~[id]\"a\"/qty'
  polyarch increment stock apples -1 --if-value 1
  key=$(polyarch id next --scheme uuid7)
  polyarch increment stock apples -1 --idempotency-key $key")]
pub(crate) struct Increment {
    #[command(flatten)]
    place: RecordPlace,
    /// The amount to add; a negative number subtracts
    #[arg(default_value = "1", allow_negative_numbers = true, value_parser = parse_amount)]
    amount: Number,
    /// Add to this field of a document, given as a JSON Pointer
    #[arg(long, value_name = "POINTER", value_parser = parse_sum)]
    field: Option<FieldPath>,
    #[command(flatten)]
    conditions: ConditionArguments,
    #[command(flatten)]
    write: WriteArguments,
}

impl Patch {
    pub(crate) fn run(self, connection: ConnectionArguments) -> Result<(), Failure> {
        let patch = super::text::decoded(value_of(&self.patch)?)?;
        let conditions = self.store.conditions.parse()?;
        connection.run(async |connection| {
            let session = self.store.write.session(&connection.client)?;
            let (keyspace, key) = (&self.place.keyspace, self.place.key());
            let batch = session.batch().patch(keyspace, key, patch);
            self.store.commit(batch, conditions, keyspace, key).await?;
            note_unresolved(&session, keyspace, key).await;
            Ok(())
        })
    }
}

impl Elements {
    pub(crate) fn add(self, connection: ConnectionArguments) -> Result<(), Failure> {
        connection.run(async |connection| {
            let session = self.write.session(&connection.client)?;
            let batch = session.batch().add(&self.place.keyspace, self.place.key(), self.elements());
            self.write.commit_and_print(batch).await?;
            Ok(())
        })
    }

    pub(crate) fn remove(self, connection: ConnectionArguments) -> Result<(), Failure> {
        connection.run(async |connection| {
            let session = self.write.session(&connection.client)?;
            let batch = session.batch().remove(&self.place.keyspace, self.place.key(), self.elements());
            self.write.commit_and_print(batch).await?;
            Ok(())
        })
    }

    fn elements(&self) -> impl Iterator<Item = Vec<u8>> + '_ {
        if self.elements == ["-"] {
            note("`-` is the element here; for the lines of standard input, use `xargs -d '\\n'`");
        }
        self.elements.iter().map(|element| element.as_bytes().to_vec())
    }
}

impl Increment {
    pub(crate) fn run(self, connection: ConnectionArguments) -> Result<(), Failure> {
        let conditions = self.conditions.parse()?;
        let action = self.action()?;
        connection.run(async |connection| {
            let (keyspace, key) = (&self.place.keyspace, self.place.key());
            let edit =
                Edit { keyspace: keyspace.clone(), key: key.to_vec().into(), action, supersede: Supersede::Held };
            let batch = self.write.session(&connection.client)?.batch().edit(edit);
            self.write.commit_and_print(conditions.add_to(batch, keyspace, key)).await?;
            Ok(())
        })
    }

    fn action(&self) -> Result<Action, Failure> {
        if let Some(field) = &self.field {
            let put = Some(document::text(&self.amount.clone().into()));
            return Ok(Action::SetFields(vec![FieldEdit { path: sums::totals_field(field.as_str()), put }]));
        }
        self.amount.as_i64().map(Action::Increment).ok_or_else(|| {
            Failure::usage(format_args!("the amount of a counter must be a 64-bit integer, not {}", self.amount))
                .hint("to add to a sum in a document, name it with --field")
        })
    }
}

fn parse_amount(text: &str) -> Result<Number, &'static str> {
    if let Ok(integer) = text.parse::<i64>() {
        return Ok(integer.into());
    }
    match document::parse(text.as_bytes()) {
        Ok(Value::Number(number)) => Ok(number),
        Err(DocumentError::InexactNumber { .. }) => Err("the number has too many digits to be added exactly"),
        _ => Err("expected a number, such as 3, -1 or 0.25"),
    }
}

fn parse_sum(text: &str) -> Result<FieldPath, String> {
    if !text.starts_with('/') {
        return Err("expected a JSON Pointer, such as /stock".to_owned());
    }
    let path = FieldPath::from(text);
    check_field(&path).map_err(|error| error.to_string())?;
    Ok(path)
}

impl Explain {
    pub(crate) fn run(self, connection: ConnectionArguments) -> Result<(), Failure> {
        connection.run(async |connection| {
            let session = self.lookup.session(&connection.client)?;
            let explanation = session.explain(&self.place.keyspace, self.place.key()).await?;
            let is_redis = explanation.kind == KeyspaceKind::Lww && is_redis(&session, &self.place.keyspace).await?;
            let mut output = Output::stdout();
            let writes = explanation.fields.iter().flat_map(|field| &field.siblings).map(|one| (one.dot, one.hlc));
            let authors = Authors::of(&session, &self.place.keyspace, self.place.key(), writes).await?;
            if self.lookup.json {
                let mut object = ExplanationObject::new(&explanation, is_redis, &session.token());
                object.authors = authors.by_gtid();
                output.json(&object)?;
            } else {
                explanation.fields.iter().try_for_each(|field| print_field(field, is_redis, &authors, &mut output))?;
            }
            output.flush()?;
            let is_no_value =
                |field: &ExplainedField| matches!(field.rule.as_deref(), Some(REMNANT_RULE | CHANGES_RULE));
            if explanation.fields.iter().all(is_no_value) { Err(self.place.not_found()) } else { Ok(()) }
        })
    }
}

fn print_field(field: &ExplainedField, is_redis: bool, authors: &Authors, output: &mut Output) -> Result<(), Failure> {
    let name = match field.path.as_str() {
        "" => "value".to_owned(),
        path => escaped(path.as_bytes()).to_string(),
    };
    let rule = field.rule.as_deref().unwrap_or("keep");
    let shown = |value: &[u8]| escaped(value);
    let line = match &field.outcome {
        FieldOutcome::Merged(value) if rule == CHANGES_RULE => {
            format!("{name} includes changes of {} since its last overwrite", shown(value))
        }
        FieldOutcome::Hidden if rule == REMNANT_RULE => {
            format!("{name} is in a remnant: reads omit it because a required field is missing")
        }
        FieldOutcome::Agreed(value) => format!("{name} = {}", shown(value)),
        FieldOutcome::Merged(value) => format!("{name} = {}, made by rule `{rule}` of", shown(value)),
        FieldOutcome::Kept(value) => {
            let by = field.rule.as_ref().map_or_else(String::new, |rule| format!("; rule `{rule}` keeps all"));
            format!("{name} = {}, the latest of {} concurrent values{by}", shown(value), field.siblings.len())
        }
        FieldOutcome::NotMerged(value, reason) => {
            format!("{name} = {}, the latest; rule `{rule}` is not applied: {reason}", shown(value))
        }
        FieldOutcome::Hidden if is_redis => format!("{name} is hidden by a concurrent write of another type"),
        FieldOutcome::Hidden => format!("{name} is hidden by a write to a parent or child field"),
    };
    output.line(line)?;
    // The total of a process has the additions of all its clients.
    let authors = if rule == CHANGES_RULE { &Authors::default() } else { authors };
    field.siblings.iter().try_for_each(|sibling| output.line(format_args!("  {}", sibling_line(sibling, authors))))
}

fn sibling_line(SiblingView { dot, hlc, value }: &SiblingView, authors: &Authors) -> String {
    format!("{}  by {} at {}  {dot}", escaped(value), authors.writer(*dot), moment(hlc.millis()))
}
