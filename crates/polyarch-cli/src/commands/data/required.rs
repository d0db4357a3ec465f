//! `polyarch keyspace require`: the required fields of a document keyspace.

use clap::Args;
use polyarch_client::{Client, Survey, SurveySubject};
use polyarch_crdt::document::Required;
use serde::Serialize;

use super::forms::survey;
use crate::commands::print_written;
use crate::failure::Failure;
use crate::terminal::{Output, counted, escaped, note, quoted};

/// Show, add or remove the fields that the documents of a keyspace must have
#[derive(Debug, Args)]
#[command(after_help = "\
No read returns a document, an object or an element without its required fields. A write that would create one is \
rejected, and the error names the path. /items/*/id applies to each element that exists, and does not require /items.

If a delete is concurrent with an edit, the edited fields remain as a remnant, which reads omit and `polyarch \
conflicts list` shows. The delete therefore wins. Require a field that never changes, such as an id.

The command first counts the node's documents that are missing a new field. If there are any, nothing changes and the \
exit status is 3, unless you use --force. Reads return such documents again after --remove.

With --json: {\"keyspace\", \"required\"}
With FIELD and --json: {\"gtid\", \"hlc\", \"token\"}; gtid and hlc are null if nothing changed.

Examples:
  polyarch keyspace require shop /name '/items/*/id'
  polyarch keyspace require shop
  polyarch keyspace require shop /name --remove")]
pub(crate) struct Require {
    /// Keyspace name or id
    keyspace: String,
    /// The fields to add: JSON Pointers, in which `*` matches any field or element
    #[arg(value_name = "FIELD", value_parser = parse_member)]
    members: Vec<String>,
    /// Remove these fields from the list instead
    #[arg(long, requires = "members")]
    remove: bool,
    /// Add the fields even if reads then omit stored documents or parts of them
    #[arg(long, requires = "members", conflicts_with = "remove")]
    force: bool,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

#[derive(Serialize)]
struct RequiredObject<'a> {
    keyspace: &'a str,
    required: &'a [String],
}

impl Require {
    pub(super) async fn run(self, client: &Client) -> Result<(), Failure> {
        let session = client.session();
        let mut required = session.required(&self.keyspace).await?;
        if self.members.is_empty() {
            return self.print(&required);
        }
        if self.remove {
            if let Some(member) = self.members.iter().find(|member| !required.contains(member)) {
                return Err(Failure::not_found(format_args!(
                    "keyspace `{}` does not require {}; nothing was changed",
                    self.keyspace,
                    quoted(member)
                )));
            }
            required.retain(|member| !self.members.contains(member));
            return print_written(&session.force_required(&self.keyspace, &required).await?, self.json);
        }
        required.retain(|member| !self.members.contains(member));
        required.extend(self.members.iter().cloned());
        let affected =
            survey(&session, Survey::new(&self.keyspace, SurveySubject::Incomplete(required.clone()))).await?;
        if !self.force {
            affected.check_unaffected().map_err(polyarch_client::Error::Refused)?;
        }
        let written = session.force_required(&self.keyspace, &required).await?;
        if affected.found > 0 {
            note(&format!(
                "reads now omit all or part of {}; `polyarch conflicts list` shows the omitted fields",
                counted(affected.found, "document")
            ));
        }
        print_written(&written, self.json)
    }

    fn print(&self, required: &[String]) -> Result<(), Failure> {
        let mut output = Output::stdout();
        if self.json {
            output.json(&RequiredObject { keyspace: &self.keyspace, required })?;
            return output.flush();
        }
        for member in required {
            output.line(output.cell(member))?;
        }
        if required.is_empty() {
            note(&format!("keyspace `{}` has no required fields", self.keyspace));
        }
        output.flush()
    }
}

pub(super) fn parse_member(text: &str) -> Result<String, String> {
    Required::parse(&[text.to_owned()]).map_err(|error| error.to_string())?;
    Ok(text.to_owned())
}

/// The fields on one line.
pub(super) fn listed(members: &[String]) -> String {
    members.iter().map(|member| escaped(member.as_bytes())).collect::<Vec<_>>().join(", ")
}
