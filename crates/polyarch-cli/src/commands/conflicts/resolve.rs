//! `polyarch conflicts resolve`: resolve a conflict as the command line specifies.

use std::ffi::OsString;

use bytes::Bytes;
use clap::Args;
use polyarch_client::{Client, ConflictValue, Dot, ExplainedField, FieldEdit, FieldPath, Supersede};
use polyarch_crdt::document;
use polyarch_transfer::text::quoted;

use super::{ConflictId, ConflictRead, Which, parse_field, value_text, written_by};
use crate::commands::data::bulk::{can_ask, is_confirmed};
use crate::commands::data::context::parse_context;
use crate::commands::data::open_conflicts::note_remnants;
use crate::commands::data::record::value_of;
use crate::commands::data::text;
use crate::commands::print_written;
use crate::failure::Failure;
use crate::terminal::{escaped, note};

/// The most values that a note names.
const LISTED_MAX: usize = 20;

/// Resolve a conflict with one of its values, a new value, a patch or a delete
#[derive(Debug, Args)]
#[command(after_help = "\
With --context, the command replaces only the values of that read. A later or concurrent value is kept and reopens \
the conflict; in an lww keyspace, reads return the latest value and the ledger has the other. The ledger records who \
resolved the conflict.

Without --context or --replace, the command shows the values on a terminal, and asks before it replaces them. Without \
a terminal, it needs one of the two options.

Some resolutions cannot keep later values, so they write nothing if the key has changed since the read: --value for \
a whole document, --sibling in a document with sums, any resolution of a Redis key, and one that would discard a later \
value of a remnant. A counter does not accept --context, and neither does a put or a delete of a Redis key with \
conflicting types.

If a delete or an expired value has won, --delete keeps the key absent, and --sibling writes the chosen value again. \
The increments of a counter add to the chosen value.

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

Exit status: 1 if the key has no conflict, 3 if another reviewer has claimed the key or the key has changed.

With --json: {\"gtid\", \"hlc\", \"token\"}

Examples:
  polyarch conflicts resolve carts/ada --sibling 3-9f2c01ab:42
  polyarch conflicts resolve carts/ada --value '2 apples, 1 pear' --context $context
  polyarch conflicts resolve profiles/ada --field /title --value Countess
  polyarch conflicts resolve profiles/ada --patch '{\"title\": \"Countess\", \"city\": null}'
  polyarch conflicts resolve shop/product/7 --discard --replace
  polyarch conflicts resolve shop/product/7 --field /name --value Lamp")]
pub(crate) struct Resolve {
    #[command(flatten)]
    which: Which,
    #[command(flatten)]
    decision: Decision,
    /// Resolve only this field of a document or element of a Redis collection, given as a JSON Pointer
    #[arg(long, value_name = "POINTER", value_parser = parse_field)]
    field: Option<FieldPath>,
    /// Replace only the values of a read: the context of `conflicts show` or `get --json`, or @FILE to read it from a file
    #[arg(long)]
    context: Option<String>,
    /// Replace all values that the node has, without asking; the context `*` means the same
    #[arg(long, conflicts_with = "context")]
    replace: bool,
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

/// The read whose values a resolution replaces.
enum Basis {
    /// An earlier read of the user.
    Context(Supersede),
    /// The command's own read.
    Replace,
    /// The command's own read, after the user has seen its values.
    Ask,
}

/// The write for a decision.
enum Resolution {
    Edits(Vec<FieldEdit>),
    Patch(Bytes),
}

impl Resolve {
    pub(super) async fn run(self, client: &Client) -> Result<(), Failure> {
        let basis = self.basis()?;
        let id = &self.which.id;
        let session = client.session();
        let mut read = ConflictRead::of(&session, id).await?;
        self.check_conflict(&read)?;
        match &basis {
            Basis::Context(context) => {
                self.check_same_read(&read, context)?;
                read.set_context(context.clone());
            }
            Basis::Replace if read.has_unnamed_values() => read.set_context(Supersede::all()),
            Basis::Replace | Basis::Ask => {}
        }
        let resolution = self.decision.resolution(&read, self.field.as_ref())?;
        if matches!(basis, Basis::Ask) {
            confirm(id, &read, &resolution).await?;
            // The user has confirmed values that no context names.
            if read.has_hidden_type() {
                if !ConflictRead::of(&session, id).await?.is_same_as(&read) {
                    return Err(changed());
                }
                read.set_context(Supersede::all());
            }
        }
        let written = match resolution {
            Resolution::Edits(edits) => read.change(edits).await?,
            Resolution::Patch(text) => read.patch(text).await?,
        };
        print_written(&written, self.which.json)?;
        // A value can have arrived since the user's last read.
        if matches!(basis, Basis::Replace) && (self.decision.value.is_some() || self.decision.delete) {
            note_replaced(&read.contested(self.field.as_ref()));
        }
        // The write has succeeded, even if this read fails.
        if ConflictRead::of(&session, id).await.is_ok_and(|after| after.is_open()) {
            note(&format!("`{id}` is still in conflict; `polyarch conflicts show` lists the values"));
        }
        Ok(())
    }

    fn basis(&self) -> Result<Basis, Failure> {
        match self.context.as_deref() {
            Some("*") => Ok(Basis::Replace),
            Some(context) => Ok(Basis::Context(Supersede::Shown(parse_context("--context", context)?))),
            None if self.replace => Ok(Basis::Replace),
            None if can_ask() => Ok(Basis::Ask),
            None => Err(Failure::usage("without a terminal, pass --context or --replace; nothing was written").hint(
                "--context keeps the values that arrived after `polyarch conflicts show` or `get --json` printed it, \
                 and --replace replaces all values",
            )),
        }
    }

    /// Fails unless the key has a conflict that the decision applies to.
    fn check_conflict(&self, read: &ConflictRead<'_>) -> Result<(), Failure> {
        let id = &self.which.id;
        let field = self.field.as_ref();
        let is_contested = !read.contested(field).is_empty();
        let has_remnant = field.map_or(!read.remnants().is_empty(), |field| read.remnant_at(field).is_some());
        let within = if field.is_some() { "that field of " } else { "" };
        if self.decision.discard && !has_remnant {
            return Err(Failure::not_found(format_args!("{within}`{id}` has no remnant on this node")));
        }
        if !is_contested && has_remnant && self.decision.sibling.is_some() {
            return Err(Failure::usage(format_args!("{within}`{id}` is a remnant, so there is no value to choose"))
                .hint("remove it with --discard, or set its missing field with --field and --value"));
        }
        if !is_contested && !has_remnant {
            return Err(Failure::not_found(format_args!("{within}`{id}` has no unresolved conflict on this node"))
                .hint(
                    "`polyarch conflicts show` lists resolved conflicts, and `conflicts restore` restores a \
                     superseded value",
                ));
        }
        Ok(())
    }

    /// Fails if the decision takes data from this read, and the user has read something else. The node checks the rest.
    fn check_same_read(&self, read: &ConflictRead<'_>, context: &Supersede) -> Result<(), Failure> {
        let Decision { sibling, value, .. } = &self.decision;
        // The difference from the current document would revert the later changes.
        let is_whole_document = value.is_some() && self.field.is_none() && read.is_document();
        // The value of a sibling includes the later changes of its sum, which would then count twice.
        let chooses_sum = sibling.is_some() && read.has_sums();
        if (is_whole_document || chooses_sum) && !read.has_context(context) {
            return Err(changed());
        }
        Ok(())
    }
}

fn changed() -> Failure {
    Failure::refused("the key has changed since it was read, so nothing was written")
        .hint("read it again with `polyarch conflicts show`")
}

impl Decision {
    fn resolution(&self, read: &ConflictRead<'_>, field: Option<&FieldPath>) -> Result<Resolution, Failure> {
        let contested = read.contested(field);
        let edits = match self {
            Self { sibling: Some(dot), .. } => chosen(&contested, *dot)?,
            Self { discard: true, .. } => read.discarding(field),
            Self { patch: Some(patch), .. } => {
                return Ok(Resolution::Patch(text::decoded(value_of(patch)?)?.into()));
            }
            Self { value: Some(value), .. } => match field.cloned() {
                None if read.is_collection() => {
                    return Err(Failure::usage(
                        "the key is a collection, so --value needs --field with a path that `conflicts show` prints",
                    ));
                }
                Some(path) if !read.is_document() => vec![FieldEdit { path, put: Some(value_of(value)?.into()) }],
                Some(path) => {
                    let value = text::json_or_string(value_of(value)?, &path)?;
                    vec![FieldEdit { path, put: Some(document::text(&value)) }]
                }
                None => read.rewritten(&value_of(value)?, &contested).map_err(Failure::usage)?,
            },
            Self { .. } => vec![FieldEdit { path: field.cloned().unwrap_or_default(), put: None }],
        };
        Ok(Resolution::Edits(edits))
    }
}

/// Shows the values that a resolution replaces, and asks.
async fn confirm(id: &ConflictId, read: &ConflictRead<'_>, resolution: &Resolution) -> Result<(), Failure> {
    let edits = match resolution {
        Resolution::Edits(edits) => edits.clone(),
        Resolution::Patch(text) => read.edits_of_patch(text).map_err(Failure::usage)?,
    };
    note_remnants(read.remnants());
    let values = read.replaced_by(&edits);
    if values.is_empty() {
        note(&format!("this replaces no value of `{id}`"));
    } else {
        note(&format!("this replaces these values of `{id}`:"));
    }
    for (path, value) in values {
        match path.as_str() {
            "" => note(&format!("  {}", value_text(value))),
            path => note(&format!("  {} = {}", escaped(path.as_bytes()), escaped(value))),
        }
    }
    let has_elements = read.is_collection() || read.has_hidden_type();
    if has_elements && edits.iter().any(|edit| edit.path == FieldPath::opaque()) {
        note("  and all other elements of the key");
    }
    note("proceed? [y/N]");
    if is_confirmed().await? { Ok(()) } else { Err(Failure::usage("not confirmed; nothing was written")) }
}

fn note_replaced(contested: &[&ExplainedField]) {
    let siblings = contested.iter().flat_map(|field| &field.siblings);
    let values = siblings.filter(|sibling| sibling.value != ConflictValue::DELETE);
    let replaced: Vec<String> = values.map(|sibling| quoted(&sibling.value)).collect();
    if !replaced.is_empty() {
        let omitted = if replaced.len() > LISTED_MAX { " and more" } else { "" };
        note(&format!("replaced {}{omitted}", replaced[..replaced.len().min(LISTED_MAX)].join(", ")));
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
