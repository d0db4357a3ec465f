//! `polyarch merge convert`, and the count of the documents that need it.

use std::path::Path;

use clap::Args;
use polyarch_client::{Client, Error, Refusal, Survey, SurveyPage, SurveySubject};
use serde::Serialize;

use crate::commands::spinner;
use crate::failure::Failure;
use crate::terminal::{Output, counted, escaped, note, shell_word};

/// The help of `polyarch merge`.
pub(super) const DECLARATIONS_HELP: &str = "\
Instead of a rule, `merge add` can declare how a value is stored. Programs still read and write plain JSON.
  @whole    an object is one value, so concurrent changes of it conflict instead of mixing
  @sum      concurrent changes of a number add up; a write without a context overwrites it
  @set      an array has distinct elements, which are added and removed independently; reads sort it
  @list:ID  an array has objects with a distinct field ID, which are edited, moved and removed independently
A path can have both a declaration and a rule. `merge convert` rewrites the documents that were written before.

Trying, storing and assigning a rule need the role admin. The clients can do all three.

Examples:
  polyarch merge add shop /stock=@sum
  polyarch merge add shop /items=@list:id
  polyarch merge add shop '/items/*/qty=@sum'
  polyarch merge convert shop";

/// Rewrite the documents that are not stored in their declared form
#[derive(Debug, Args)]
#[command(after_help = "\
Reads return the same documents afterwards, except that sets are sorted. The command can be interrupted and repeated.

The command also compacts sums. A sum keeps a total for each process that has changed it, so restarts make it grow. \
An overwrite removes the totals, and the command overwrites each sum that has more than 16 with its own value.

Every member must be reachable. The command also runs under `polyarch quiesce`, which rules out writes that other \
sites accept at the same moment.

A document is skipped if it has an open conflict or a claim, or does not fit its form. The exit status is then 6.

With --json: {\"keyspace\", \"examined\", \"converted\", \"skipped\"}

Example:
  polyarch merge convert shop")]
pub(crate) struct Convert {
    /// Keyspace name or id
    keyspace: String,
    /// Convert even while a member is unreachable; its edits will conflict, and its deletes will leave fragments
    #[arg(long)]
    force: bool,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

#[derive(Serialize)]
struct ConvertedObject<'a> {
    keyspace: &'a str,
    examined: u64,
    converted: u64,
    skipped: u64,
}

impl Convert {
    pub(super) async fn run(self, client: &Client) -> Result<(), Failure> {
        let keyspace = &self.keyspace;
        let progress = spinner("documents");
        let mut so_far = 0;
        let mut report = |sum: polyarch_client::Converted| {
            so_far = sum.converted;
            progress.set_position(sum.examined);
        };
        let ended = client.session().convert_with(keyspace, self.force, &mut report).await;
        progress.finish_and_clear();
        let report = ended.map_err(|error| {
            if matches!(error.refusal(), Some(Refusal::MembersMissing { .. })) {
                return Failure::from(error).hint("repeat the command when every member is reachable, or pass --force");
            }
            if so_far == 0 {
                return Failure::from(error);
            }
            let stopped = format!("the conversion stopped after {}", counted(so_far, "document"));
            Failure::from(error).after(stopped).or_hint("the command is safe to repeat")
        })?;
        let sum = report.counts;
        if self.json {
            let mut output = Output::stdout();
            let object =
                ConvertedObject { keyspace, examined: sum.examined, converted: sum.converted, skipped: sum.skipped };
            output.json(&object)?;
            output.flush()?;
        } else {
            note(&format!("converted {} of {}", sum.converted, counted(sum.examined, "document")));
        }
        if sum.skipped == 0 {
            return Ok(());
        }
        for (key, cause) in &report.rejected {
            note(&format!("`{}` does not convert: {cause}", escaped(key)));
        }
        let skipped = counted(sum.skipped, "document");
        if report.conflicting == 0 {
            return Err(
                Failure::incomplete(format_args!("skipped {skipped}")).hint("correct them, and repeat the command")
            );
        }
        let first =
            survey(client, Survey::new(keyspace, SurveySubject::Unconverted)).await.ok().and_then(|sum| sum.first);
        let example = first.map(|key| format!(", such as `{}`", escaped(&key))).unwrap_or_default();
        let message = format!("skipped {skipped}{example}; {} with an open conflict or a claim", report.conflicting);
        Err(Failure::incomplete(message).hint(format_args!(
            "resolve what `polyarch conflicts list --keyspace {} --state open,claimed` shows, and repeat the command",
            shell_word(Path::new(keyspace))
        )))
    }
}

/// Runs a survey, with its progress on a terminal.
pub(super) async fn survey(client: &Client, survey: Survey) -> Result<SurveyPage, Error> {
    let progress = spinner("documents");
    client.survey(survey, &mut |sum| progress.set_position(sum.examined)).await
}

/// Notes how many documents are not in their declared form. It follows a write, so an error does not fail the command.
pub(super) async fn note_unconverted(client: &Client, keyspace: &str) {
    let command = format!("polyarch merge convert {}", shell_word(Path::new(keyspace)));
    match survey(client, Survey::new(keyspace, SurveySubject::Unconverted)).await.map(|sum| sum.found) {
        Ok(0) => note("no document needs converting"),
        Ok(1) => note(&format!("1 document needs converting; run `{command}`")),
        Ok(count) => note(&format!("{count} documents need converting; run `{command}`")),
        Err(error) => note(&format!("the documents that need `{command}` were not counted: {error}")),
    }
}
