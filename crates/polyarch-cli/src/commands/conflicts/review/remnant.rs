//! The review of a remnant, which is discarded or completed as a whole.

use polyarch_client::{FieldEdit, FieldPath, Remnant};
use polyarch_crdt::document;

use super::{Answer, Course, Reviewer, edit};
use crate::commands::conflicts::{ConflictId, ConflictRead};
use crate::commands::data::text::parse_document;
use crate::failure::Failure;
use crate::terminal::{escaped, moment};

const PROMPT: &str = "(d)iscard, (e)dit, (s)kip or (q)uit? ";

impl Reviewer<'_> {
    /// Asks about the remnant that contains a field.
    pub(super) async fn decide_remnant(&mut self, id: &ConflictId, field: &FieldPath) -> Result<Course, Failure> {
        let read = ConflictRead::of(self.session, id).await?;
        let Some(remnant) = read.remnant_at(field) else {
            // It was resolved together with another of its fields.
            return Ok(Course::Continue(()));
        };
        self.show_remnant(id, remnant)?;
        let mut draft = format!("{:#}\n", remnant.value()).into_bytes();
        loop {
            let parse = |line: &str| match line.trim() {
                "d" | "discard" => Some(Answer::Take(0)),
                line => Answer::parse(line, 0),
            };
            let edits = match self.ask_for(PROMPT, "type d, e, s or q, and press Enter", parse).await? {
                Answer::Take(_) => read.discarding(Some(&remnant.path)),
                Answer::Edit => match self.completed(remnant, &mut draft).await? {
                    Some(edit) => vec![edit],
                    None => continue,
                },
                Answer::Skip => {
                    self.skipped.insert((id.clone(), remnant.path.clone()));
                    return Ok(Course::Continue(()));
                }
                Answer::End(signal) => return Ok(Course::Break(signal)),
            };
            if self.resolve(&read, edits).await? {
                return Ok(Course::Continue(()));
            }
        }
    }

    fn show_remnant(&mut self, id: &ConflictId, remnant: &Remnant) -> Result<(), Failure> {
        self.show_heading(id, &remnant.path)?;
        let missing = escaped(remnant.missing.as_str().as_bytes());
        self.output
            .line(format_args!("a remnant: the required field {missing} is missing, so reads omit these values"))?;
        for field in remnant.values.fields() {
            for sibling in field.siblings() {
                self.output.line(format_args!(
                    "  {} = {}  by server {} at {}  {}",
                    escaped(field.path().as_str().as_bytes()),
                    escaped(&sibling.value),
                    sibling.dot.origin.server_id,
                    moment(sibling.hlc.millis()),
                    sibling.dot
                ))?;
            }
        }
        Ok(())
    }

    /// The rewrite that the reviewer makes in an editor. Returns `None`, after printing the reason, if it is invalid.
    async fn completed(&mut self, remnant: &Remnant, draft: &mut Vec<u8>) -> Result<Option<FieldEdit>, Failure> {
        self.output.flush()?;
        *draft = edit(draft).await?;
        match parse_document(draft) {
            Ok(value) => Ok(Some(FieldEdit { path: remnant.path.clone(), put: Some(document::text(&value)) })),
            Err(error) => {
                self.output.line(format_args!("{error}; type e to continue editing your text"))?;
                Ok(None)
            }
        }
    }
}
