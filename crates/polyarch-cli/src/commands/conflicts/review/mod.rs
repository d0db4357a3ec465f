//! `polyarch review`: resolve the conflicts that need manual review, one at a time.
//!
//! Each conflict is claimed while it is shown, so that two reviewers do not decide the same one, and is read again
//! before it is shown. A value that is written during the decision stays, and is left for the next review. Responses
//! are lines, so they can also be piped in.

mod question;
mod remnant;
mod siblings;

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, IsTerminal};
use std::ops::ControlFlow;

use clap::Args;
use clap::builder::styling::Style;
use polyarch_client::{
    ConflictQuery, ConflictState, ConflictView, Error, FieldEdit, FieldPath, Refusal, ReviewAction, Session,
    SiblingView,
};
use tokio::process::Command;

use self::question::Question;
use self::siblings::compared;
use crate::commands::conflicts::{ConflictId, ConflictRead, written_by};
use crate::commands::data::authors::Authors;
use crate::connection::ConnectionArguments;
use crate::failure::Failure;
use crate::signals::{StopSignal, StopSignals};
use crate::terminal::{Output, answer, columns, escaped, has_colours};

/// How long a claim lasts unless it is released. A reviewer who takes longer loses only the claim.
const CLAIM_MS: u64 = 15 * 60 * 1_000;
/// The number of conflicts in one request.
const PAGE_CONFLICTS: u32 = 100;

/// Resolve conflicts interactively, with their values side by side
#[derive(Debug, Args)]
#[command(after_help = "\
Steps through the conflicts that no merge rule resolves, and claims each conflict while it is shown. Type one of \
these and press Enter:
  1, 2..  keep that value
  e       edit the latest value, or the whole document, in $EDITOR
  d       discard a remnant; e completes it instead
  s       skip the conflict; it stays open
  q       quit; end of input and Ctrl-C also quit
Only the values shown are superseded. If another value is written in the meantime, the command prompts again.

Example:
  polyarch review --keyspace carts")]
pub(crate) struct Review {
    /// Review only this keyspace: a name or an id
    #[arg(long)]
    keyspace: Option<String>,
}

impl Review {
    pub(crate) fn run(self, connection: ConnectionArguments) -> Result<(), Failure> {
        connection.run(async |connection| {
            let session = connection.client.session();
            let mut reviewer = Reviewer {
                session: &session,
                output: Output::stdout(),
                stop_signals: StopSignals::listen()?.and_hang_up()?,
                settled: 0,
                skipped: BTreeSet::new(),
                claimed: 0,
            };
            let ended = reviewer.review_all(self.keyspace.as_deref()).await;
            reviewer.conclude(ended)
        })
    }
}

/// The state of an interactive review.
struct Reviewer<'a> {
    session: &'a Session,
    output: Output,
    stop_signals: StopSignals,
    settled: u64,
    /// Each shape of a document is listed as a conflict, and all are one question.
    skipped: BTreeSet<(ConflictId, FieldPath)>,
    /// The number of conflicts that other reviewers had claimed.
    claimed: u64,
}

/// Whether the review continues. If not, it has the signal that ended the review, if any.
type Course = ControlFlow<Option<StopSignal>>;

/// The reviewer's decision.
#[derive(Debug, PartialEq, Eq)]
enum Answer {
    /// Keeps the value with this index, counted from 0.
    Take(usize),
    Edit,
    Skip,
    End(Option<StopSignal>),
}

impl Answer {
    /// Returns `None` for an invalid response. `values` is the number of values.
    fn parse(line: &str, values: usize) -> Option<Self> {
        match line.trim() {
            "e" | "edit" => Some(Self::Edit),
            "s" | "skip" => Some(Self::Skip),
            "q" | "quit" => Some(Self::End(None)),
            number => {
                let number: usize = number.parse().ok()?;
                (1..=values).contains(&number).then(|| Self::Take(number - 1))
            }
        }
    }
}

impl Reviewer<'_> {
    async fn review_all(&mut self, keyspace: Option<&str>) -> Result<Course, Failure> {
        let mut query = ConflictQuery {
            keyspace: keyspace.map(str::to_owned),
            // This includes the reviewer's own claims.
            ..ConflictQuery::in_states(&[ConflictState::Open, ConflictState::Claimed], PAGE_CONFLICTS)
        };
        loop {
            let page = self.session.conflicts(query.clone()).await?;
            for conflict in &page.conflicts {
                let course = self.claim_and_decide(conflict).await?;
                if course.is_break() {
                    return Ok(course);
                }
            }
            match page.next {
                Some(next) => query.after = Some(next),
                None => return Ok(Course::Continue(())),
            }
        }
    }

    async fn claim_and_decide(&mut self, conflict: &ConflictView) -> Result<Course, Failure> {
        let id = &ConflictId::from(conflict);
        let path = &conflict.field;
        let mut places = path.ancestors().chain([path.as_str()]);
        if places.any(|place| self.skipped.contains(&(id.clone(), place.into()))) {
            return Ok(Course::Continue(()));
        }
        let claim = ReviewAction::Claim { for_ms: CLAIM_MS, takes_over: false };
        match self.session.review(id.review(claim)).await {
            Ok(_) => {}
            Err(Error::Refused(Refusal::Claimed(_))) => {
                self.claimed += 1;
                return Ok(Course::Continue(()));
            }
            Err(error) => return Err(error.into()),
        }
        let decided =
            if conflict.is_remnant() { self.decide_remnant(id, path).await } else { self.decide(id, path).await };
        // The claim is released after an error too. If that fails, the claim expires.
        let _ = self.session.review(id.review(ReviewAction::Release)).await;
        decided
    }

    async fn decide(&mut self, id: &ConflictId, path: &FieldPath) -> Result<Course, Failure> {
        let read = ConflictRead::of(self.session, id).await?;
        let Some(question) = Question::about(path, read.contested(None)) else {
            // Another client resolved the conflict first, or it was resolved together with another shape.
            return Ok(Course::Continue(()));
        };
        let choices = question.choices();
        self.show(id, &question.path, &choices).await?;
        let mut draft = read.draft(&choices);
        loop {
            let edits = match self.ask(choices.len()).await? {
                Answer::Take(at) => written_by(choices[at].dot, &question.fields),
                Answer::Edit => match self.edited(&read, &question, &mut draft).await? {
                    Some(edits) => edits,
                    None => continue,
                },
                Answer::Skip => {
                    self.skipped.insert((id.clone(), question.path.clone()));
                    return Ok(Course::Continue(()));
                }
                Answer::End(signal) => return Ok(Course::Break(signal)),
            };
            if self.resolve(&read, edits).await? {
                return Ok(Course::Continue(()));
            }
        }
    }

    /// Returns false, after printing the reason, if the node rejects the edits.
    async fn resolve(&mut self, read: &ConflictRead<'_>, edits: Vec<FieldEdit>) -> Result<bool, Failure> {
        match read.change(edits).await {
            Ok(_) => {
                self.settled += 1;
                Ok(true)
            }
            Err(error) if error.is_refusal() && !error.is_outcome_unknown() => self.output.line(&error).map(|()| false),
            Err(error) => Err(error.into()),
        }
    }

    async fn show(&mut self, id: &ConflictId, path: &FieldPath, choices: &[SiblingView]) -> Result<(), Failure> {
        self.show_heading(id, path)?;
        let authors =
            Authors::of(self.session, &id.keyspace, &id.key, choices.iter().map(|one| (one.dot, one.hlc))).await?;
        compared(choices, &authors, columns()).iter().try_for_each(|line| self.output.line(line))
    }

    fn show_heading(&mut self, id: &ConflictId, path: &FieldPath) -> Result<(), Failure> {
        let style = if has_colours(&io::stdout()) { Style::new().bold() } else { Style::new() };
        let path = match path.as_str() {
            "" => String::new(),
            path => format!("  {}", escaped(path.as_bytes())),
        };
        self.output.styled_line(format_args!("{style}{id}{path}{style:#}"))
    }

    async fn ask(&mut self, values: usize) -> Result<Answer, Failure> {
        let prompt = format!("keep 1 to {values}, (e)dit, (s)kip or (q)uit? ");
        let help = "type the number of a value, or e, s or q, and press Enter";
        self.ask_for(&prompt, help, |line| Answer::parse(line, values)).await
    }

    async fn ask_for(
        &mut self,
        prompt: &str,
        help: &str,
        parse: impl Fn(&str) -> Option<Answer>,
    ) -> Result<Answer, Failure> {
        loop {
            self.output.bytes(prompt.as_bytes())?;
            self.output.flush()?;
            let line = tokio::select! {
                line = answer() => line?,
                signal = self.stop_signals.next() => return Ok(Answer::End(Some(signal))),
            };
            if line.is_none() || !io::stdin().is_terminal() {
                // No Enter was echoed, so the line must be ended here.
                self.output.line("")?;
            }
            let Some(line) = line else { return Ok(Answer::End(None)) };
            if let Some(answer) = parse(&line) {
                return Ok(answer);
            }
            self.output.line(help)?;
        }
    }

    /// The edits that the reviewer makes in an editor. Returns `None`, after printing the reason, if the text is
    /// unchanged or invalid. The draft is kept.
    async fn edited(
        &mut self,
        read: &ConflictRead<'_>,
        question: &Question<'_>,
        draft: &mut Vec<u8>,
    ) -> Result<Option<Vec<FieldEdit>>, Failure> {
        self.output.flush()?;
        let before = std::mem::take(draft);
        *draft = edit(&before).await?;
        if *draft == before {
            self.output.line("nothing was changed")?;
            return Ok(None);
        }
        match read.rewritten(draft, &question.fields) {
            Ok(edits) => Ok(Some(edits)),
            Err(error) => {
                self.output.line(format_args!("{error}; type e to continue editing your text"))?;
                Ok(None)
            }
        }
    }

    fn conclude(mut self, ended: Result<Course, Failure>) -> Result<(), Failure> {
        let left = match self.claimed {
            0 => String::new(),
            claimed => format!(", {claimed} claimed by other reviewers"),
        };
        let done = format!("{} resolved, {} skipped{left}", self.settled, self.skipped.len());
        match ended {
            Ok(Course::Break(Some(signal))) => {
                self.output.line("")?;
                self.output.flush()?;
                Err(Failure::stopped(signal, format_args!("{done}: {}", signal.name())))
            }
            Ok(_) => {
                self.output.line(&done)?;
                self.output.flush()
            }
            Err(failure) if self.settled == 0 => Err(failure),
            Err(failure) => Err(failure.after(done)),
        }
    }
}

/// Lets the user edit a text in $EDITOR, or in `vi`. If the editor fails, the text is unchanged.
async fn edit(text: &[u8]) -> Result<Vec<u8>, Failure> {
    let failed = |error: io::Error| Failure::system("run the editor", &error);
    let file = tempfile::Builder::new().prefix("polyarch-").tempfile().map_err(failed)?;
    fs::write(file.path(), text).map_err(failed)?;
    let editor = std::env::var("EDITOR").ok().filter(|editor| !editor.trim().is_empty());
    // Use a shell, because $EDITOR can include arguments.
    let script = format!("{} \"$1\"", editor.as_deref().unwrap_or("vi"));
    let status = Command::new("/bin/sh").args(["-c", &script, "sh"]).arg(file.path()).status().await.map_err(failed)?;
    if !status.success() {
        return Ok(text.to_vec());
    }
    // Read the file by its path, because editors can replace it.
    let mut edited = fs::read(file.path()).map_err(failed)?;
    if !text.ends_with(b"\n") && edited.ends_with(b"\n") {
        // Editors also add a final newline.
        edited.pop();
    }
    Ok(edited)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_is_the_number_of_a_value_or_a_letter() {
        for (line, answer) in [
            ("1\n", Some(Answer::Take(0))),
            (" 2 \r\n", Some(Answer::Take(1))),
            ("e\n", Some(Answer::Edit)),
            ("skip", Some(Answer::Skip)),
            ("q", Some(Answer::End(None))),
            ("0", None),
            ("3", None),
            ("\n", None),
            ("S", None),
        ] {
            assert_eq!(Answer::parse(line, 2), answer, "{line:?}");
        }
    }
}
