//! `polyarch conflicts resolve`: resolve a conflict as the command line specifies.

use std::ffi::OsString;

use clap::Args;
use polyarch_client::{Client, Dot, ExplainedField, FieldEdit, FieldPath, Written};
use polyarch_crdt::document;
use polyarch_transfer::text::quoted;

use super::{ConflictRead, Which, parse_field, written_by};
use crate::commands::data::record::value_of;
use crate::commands::data::text;
use crate::commands::print_written;
use crate::failure::Failure;
use crate::terminal::note;

/// The most values that a note names.
const LISTED_MAX: usize = 20;

/// Resolve a conflict with one of its values, a new value, a patch or a delete
#[derive(Debug, Args)]
#[command(after_help = "\
The ledger records who resolved the conflict. The command reads the key itself, and replaces the values that it \
finds, also those that arrived after your last `get`. To keep those, use `polyarch put --context`. A concurrent \
write is kept and reopens the conflict; in an lww keyspace, reads return the later value and the ledger has the other.

For a document, --value is the whole document, or one field with --field. It is parsed as JSON if possible, and is \
otherwise a string. A sum is overwritten. For a Redis collection, --value needs --field, and both have the form that \
`conflicts show` prints.

An element of a declared set or list is named by its id, as in /items/~[id]\"a\"/qty. The id is JSON text, with ~1 \
for / and ~0 for ~. An index, as in /items/0/qty, is rejected.

A remnant is what concurrent edits leave of a deleted object in a keyspace with required fields. --discard removes all \
remnants of the key, or the one that contains --field. Setting the missing field brings the object back with the \
remnant's values. The ledger keeps those values in both cases.

In a remnant, a sum has only the changes that were concurrent with the delete, also after you complete the remnant. \
To apply such a change from the ledger, add it yourself, because `conflicts restore` would overwrite the sum with it.

Exit status: 1 if the key has no conflict, 3 if another reviewer has claimed the key.

With --json: {\"gtid\", \"hlc\", \"token\"}

Examples:
  polyarch conflicts resolve carts/ada --sibling 3-9f2c01ab:42
  polyarch conflicts resolve carts/ada --value '2 apples, 1 pear'
  polyarch conflicts resolve profiles/ada --field /title --value Countess
  polyarch conflicts resolve profiles/ada --patch '{\"title\": \"Countess\", \"city\": null}'
  polyarch conflicts resolve shop/product/7 --discard
  polyarch conflicts resolve shop/product/7 --field /name --value Lamp")]
pub(crate) struct Resolve {
    #[command(flatten)]
    which: Which,
    #[command(flatten)]
    decision: Decision,
    /// Resolve only this field of a document or element of a Redis collection, given as a JSON Pointer
    #[arg(long, value_name = "POINTER", value_parser = parse_field)]
    field: Option<FieldPath>,
}

/// The resolution of the conflict.
#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
struct Decision {
    /// Keep the value with this GTID, as `conflicts show` prints it
    #[arg(long, value_name = "GTID")]
    sibling: Option<Dot>,
    /// Write a new value; `-` reads it from standard input
    #[arg(long, value_name = "VALUE", allow_negative_numbers = true)]
    value: Option<OsString>,
    /// Apply a JSON merge patch to the document; `-` reads it from standard input
    #[arg(long, value_name = "JSON", conflicts_with = "field")]
    patch: Option<OsString>,
    /// Delete the key, or the field
    #[arg(long)]
    delete: bool,
    /// Remove the remnants of the document, and change nothing that reads return
    #[arg(long)]
    discard: bool,
}

impl Resolve {
    pub(super) async fn run(self, client: &Client) -> Result<(), Failure> {
        let Self { which: Which { id, json }, decision, field } = self;
        let session = client.session();
        let read = ConflictRead::of(&session, &id).await?;
        let contested = read.contested(field.as_ref());
        let has_remnant = field.as_ref().map_or(!read.remnants().is_empty(), |field| read.remnant_at(field).is_some());
        let within = if field.is_some() { "that field of " } else { "" };
        if decision.discard && !has_remnant {
            return Err(Failure::not_found(format_args!("{within}`{id}` has no remnant on this node")));
        }
        if contested.is_empty() && has_remnant && decision.sibling.is_some() {
            return Err(Failure::usage(format_args!("{within}`{id}` is a remnant, so there is no value to choose"))
                .hint("remove it with --discard, or set its missing field with --field and --value"));
        }
        if contested.is_empty() && !has_remnant {
            return Err(Failure::not_found(format_args!("{within}`{id}` has no unresolved conflict on this node"))
                .hint(
                    "`polyarch conflicts show` lists resolved conflicts, and `conflicts restore` restores a \
                     superseded value",
                ));
        }
        let is_new_value = decision.sibling.is_none() && !decision.discard && decision.patch.is_none();
        let replaced = contested.iter().flat_map(|field| &field.siblings).filter(|_| is_new_value);
        let replaced: Vec<String> = replaced.map(|sibling| quoted(&sibling.value)).collect();
        let written = decision.write(&read, &contested, field).await?;
        print_written(&written, json)?;
        // A value can have arrived since the user's last read.
        if !replaced.is_empty() {
            let omitted = if replaced.len() > LISTED_MAX { " and more" } else { "" };
            note(&format!("replaced {}{omitted}", replaced[..replaced.len().min(LISTED_MAX)].join(", ")));
        }
        // The write has succeeded, even if this read fails.
        if ConflictRead::of(&session, &id).await.is_ok_and(|after| after.is_open()) {
            note(&format!("`{id}` is still in conflict; `polyarch conflicts show` lists the values"));
        }
        Ok(())
    }
}

impl Decision {
    async fn write(
        self,
        read: &ConflictRead<'_>,
        contested: &[&ExplainedField],
        field: Option<FieldPath>,
    ) -> Result<Written, Failure> {
        let edits = match self {
            Self { sibling: Some(dot), .. } => chosen(contested, dot)?,
            Self { discard: true, .. } => read.discarding(field.as_ref()),
            Self { patch: Some(patch), .. } => {
                return Ok(read.patch(text::decoded(value_of(&patch)?)?.into()).await?);
            }
            Self { value: Some(value), .. } => match field {
                None if read.is_collection() => {
                    return Err(Failure::usage(
                        "the key is a collection, so --value needs --field with a path that `conflicts show` prints",
                    ));
                }
                Some(path) if !read.is_document() => vec![FieldEdit { path, put: Some(value_of(&value)?.into()) }],
                Some(path) => {
                    let value = text::json_or_string(value_of(&value)?, &path)?;
                    vec![FieldEdit { path, put: Some(document::text(&value)) }]
                }
                None => read.rewritten(&value_of(&value)?, contested).map_err(Failure::usage)?,
            },
            Self { .. } => vec![FieldEdit { path: field.unwrap_or_default(), put: None }],
        };
        Ok(read.change(edits).await?)
    }
}

/// The edits that set each field to the value of the chosen write.
fn chosen(contested: &[&ExplainedField], dot: Dot) -> Result<Vec<FieldEdit>, Failure> {
    let edits = written_by(dot, contested);
    match edits.is_empty() {
        true => Err(Failure::not_found(format_args!("none of the conflicting values was written by {dot}"))
            .hint("`polyarch conflicts restore` restores a superseded value")),
        false => Ok(edits),
    }
}
