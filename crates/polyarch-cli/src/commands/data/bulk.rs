//! What `update`, `delete --where`, `import --prune` and `mirror archive` share: the selection and its checks, the dry run,
//! the question and the report.

use std::cell::RefCell;
use std::io::{self, IsTerminal};
use std::path::Path;

use clap::Args;
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use polyarch_client::{Controls, Error, Filter, QueryWarning, Session, WarningCause, WriteConcern};
use polyarch_crdt::query::{Condition, Expression, Operator, Parser};
use polyarch_transfer::bulk::{Outcome, Run, RunId, Task};
use serde::Serialize;

use super::declarations::{declarations_of, if_available};
use super::filter::filter_of;
use super::text::view_of;
use crate::failure::Failure;
use crate::signals::{StopSignal, StopSignals};
use crate::terminal::{Output, answer, counted, escaped, note, printable_line, quoted, shell_word, warn};
use crate::times;

/// The most skipped keys that notes name, and that JSON has.
const NOTED_MAX: usize = 10;
const LISTED_MAX: usize = 1_000;
/// What an undo does.
pub(super) const RUN_UNDO: &str = "reverts this run";
pub(super) const PRUNE_UNDO: &str = "restores the deleted keys and the replaced values";

/// The flags of a change of many documents.
#[derive(Debug, Clone, Copy, Args)]
pub(super) struct BulkOptions {
    /// Show what would change, and change nothing
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    pub(super) yes: bool,
    /// With --yes, also change the documents that a condition selects by comparing unlike values
    #[arg(long)]
    pub(super) allow_unlike: bool,
    /// Print JSON
    #[arg(long)]
    pub(super) json: bool,
}

/// A checked selection.
pub(super) struct Plan {
    /// The number of matching keys.
    pub(super) total: u64,
    /// The result of the pass that wrote nothing, if it was shown.
    pub(super) report: Option<Report>,
}

/// The result of a pass; also the object that `--json` prints.
#[derive(Default, Serialize)]
pub(super) struct Report {
    pub(super) changed: u64,
    unchanged: u64,
    pub(super) skipped: u64,
    skipped_keys: Vec<SkippedKey>,
    /// After a rename, the number of documents that still have an old path.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) remaining: Option<u64>,
    /// `None` unless it has writes that an undo reverts.
    run: Option<String>,
    dry_run: bool,
}

#[derive(Serialize)]
struct SkippedKey {
    key: String,
    reason: String,
}

pub(super) async fn new_run(session: Session, keyspace: &str, task: Task) -> Result<Run, Failure> {
    let id = view_of(&session, keyspace).await?.id;
    let mut run = Run::new(session, keyspace, task, RunId::starting_at(times::start()));
    run.is_certified = run.session.certification().await.is_ok_and(|state| state.keyspaces.contains(&id));
    Ok(run)
}

/// Limits a run to the documents that match conditions.
pub(super) async fn select(run: &mut Run, conditions: &Expression) -> Result<(), Failure> {
    run.filter = filter_of(conditions.conditions());
    run.condition_paths = conditions.comparisons().iter().map(|one| one.path.clone()).collect();
    let declarations = declarations_of(&run.session, &run.keyspace).await?;
    let checked = Parser::new(&declarations, &[]).and_then(|mut parser| parser.filter(run.filter.conditions()));
    run.checked = checked.map_err(|error| Error::Refused(error.into()))?;
    match conditions.comparisons().into_iter().find(|one| one.orders_untyped_text(&declarations)) {
        Some(range) => Err(needs_type(&run.keyspace, &range.path)),
        None => Ok(()),
    }
}

fn needs_type(keyspace: &str, path: &str) -> Failure {
    let setting = shell_word(Path::new(&format!("{path}=number")));
    let cause = format!("the range of `{path}` would order text by its characters, so that 100 is less than 20");
    let remedy = format!(
        "write a number as 20.5 and a date as 2026-03-01, or declare the type with `polyarch keyspace type {keyspace} \
         {setting}`; the type string has the order of characters"
    );
    Failure::usage(printable_line(&cause)).after("nothing was changed").hint(printable_line(&remedy))
}

pub(super) fn note_undo(id: RunId, effect: &str) {
    note(&format!("`polyarch undo --run {id}` {effect}; it needs the role admin"));
}

pub(super) fn note_unchecked_guards(controls: &Controls) {
    if !controls.guards.is_empty() {
        note("a dry run does not check guards; `polyarch guard try` checks one write");
    }
}

pub(in crate::commands) fn can_ask() -> bool {
    io::stdin().is_terminal() && io::stderr().is_terminal()
}

impl BulkOptions {
    pub(super) fn asks(self) -> bool {
        !self.yes && !self.dry_run
    }

    /// Checks the options of a run in several placements.
    pub(super) fn check_several(self, undo: &str) -> Result<(), Failure> {
        if self.asks() {
            return Err(Failure::usage("a change in several placements does not ask; nothing was changed")
                .hint("check it with --dry-run, and then pass --yes"));
        }
        if !self.dry_run {
            // The output of each placement appears only at its end.
            note(&format!(
                "`polyarch undo --run {}` with the same --placement {undo}",
                RunId::starting_at(times::start())
            ));
        }
        Ok(())
    }

    /// Counts and checks the selection. If it `shows`, it also makes a pass that writes nothing, and prints some values.
    pub(super) async fn plan(self, run: &Run, conditions: &Expression, shows: bool) -> Result<Plan, Failure> {
        let (total, has_warnings) = self.count(run, conditions).await?;
        let needs_flag = self.yes && !self.dry_run && !self.allow_unlike;
        // Otherwise a person sees the warning, and decides.
        run.allows_unlike.set(!needs_flag);
        let needs_report = shows || (needs_flag && has_warnings);
        if !needs_report {
            return Ok(Plan { total, report: None });
        }
        let report = self.pass(run, total, true).await?;
        let findings = run.take_findings();
        if findings.unlike > 0 {
            let documents = counted(findings.unlike, "document");
            let cause = format!("comparing unlike values selects {documents}, such as {}", findings.first_unlike);
            if needs_flag {
                return Err(Failure::usage(format_args!("{cause}; nothing was changed"))
                    .hint("correct the condition or the values, or accept that with --allow-unlike"));
            }
            warn(&cause);
        }
        if self.dry_run || self.asks() {
            findings.preview().iter().for_each(|line| note(line));
        }
        if shows {
            report.note_skipped();
        }
        Ok(Plan { total, report: shows.then_some(report) })
    }

    /// Returns the number of matching keys, and whether the query has warnings.
    async fn count(self, run: &Run, conditions: &Expression) -> Result<(u64, bool), Failure> {
        if let Task::Prune(omitted) = &run.task {
            return Ok((omitted.count(), false));
        }
        let mut query = run.query();
        let count = query.count().await?;
        let warnings = &query.plan().warnings;
        warnings.iter().for_each(|warning| warn(&warning.message(&run.keyspace)));
        let comparisons = conditions.comparisons();
        let selects_all = |warning: &QueryWarning| {
            let negates = |one: &&Condition| {
                one.path == warning.path && matches!(one.operator, Operator::NotEqual | Operator::NoneOf)
            };
            warning.cause == WarningCause::MissingPath && comparisons.iter().any(negates)
        };
        // An update can test the marker that it is about to write.
        let deletes = !matches!(run.task, Task::Update(_)) && count > 0;
        let mut is_suspect = deletes && warnings.iter().any(selects_all);
        for Condition { path, .. } in comparisons.iter().filter(|one| deletes && one.operator == Operator::Absent) {
            if run.session.find(&run.keyspace, Filter::new().exists(path)).limit(1).next().await?.is_none() {
                warn(&QueryWarning::new(path, WarningCause::MissingPath, count).message(&run.keyspace));
                is_suspect = true;
            }
        }
        if is_suspect && self.yes && !self.dry_run && !self.allow_unlike {
            return Err(Failure::usage(
                "with this warning, absent or none-of can select every document; nothing was changed",
            )
            .hint("correct the condition, or accept that with --allow-unlike"));
        }
        Ok((count, !warnings.is_empty()))
    }

    /// Counts, asks, runs `prepare`, and writes.
    pub(super) async fn execute(
        self,
        run: &Run,
        conditions: &Expression,
        prepare: impl AsyncFnOnce() -> Result<(), Failure>,
    ) -> Result<Report, Failure> {
        let mut signals = StopSignals::listen()?.and_hang_up()?;
        let (verb, noun) = words(&run.task);
        let is_prune = matches!(run.task, Task::Prune(_));
        let steps = async {
            let controls = if_available(run.session.controls(&run.keyspace).await)?;
            // An import has printed the note before it prunes.
            if self.dry_run && !is_prune {
                note_unchecked_guards(&controls);
            }
            // No undo removes a declaration, so it needs a document that changes.
            let declares = matches!(&run.task, Task::Update(update) if !update.new_forms.is_empty());
            let Plan { total, report } = self.plan(run, conditions, self.dry_run || !self.yes || declares).await?;
            if let Some(planned) = report {
                note(&format!("would {verb} {}", planned.counts(noun)));
                if self.dry_run || planned.changed == 0 {
                    return Ok(planned);
                }
            }
            if self.asks() {
                confirm(verb).await?;
            }
            prepare().await?;
            let is_revertible = controls.history_of.is_none();
            if total > 0 && is_revertible {
                note_undo(run.id, if is_prune { PRUNE_UNDO } else { RUN_UNDO });
            }
            let mut report = self.pass(run, total, false).await?;
            report.run = (report.changed > 0 && is_revertible).then(|| run.id.to_string());
            note(&format!("{verb}d {}", report.counts(noun)));
            Ok(report)
        };
        let stopped =
            |signal: StopSignal| Failure::stopped(signal, signal.name()).hint("repeat the command to finish it");
        tokio::select! {
            ended = steps => ended,
            signal = signals.next() => Err(stopped(signal)),
        }
    }

    async fn pass(self, run: &Run, total: u64, only_plans: bool) -> Result<Report, Failure> {
        let style = ProgressStyle::with_template("{bar:40} {human_pos}/{human_len}  {eta} left")
            .expect("the template is valid");
        let progress = ProgressBar::new(total).with_style(style).with_finish(ProgressFinish::AndClear);
        let report = RefCell::new(Report { dry_run: self.dry_run, ..Report::default() });
        let record = |key: &[u8], outcome| {
            progress.inc(1);
            if self.dry_run && !self.json && matches!(outcome, Outcome::Changed) {
                let mut output = Output::stdout();
                progress.suspend(|| output.line(escaped(key)).and_then(|()| output.flush()))?;
            }
            report.borrow_mut().count(key, outcome);
            Ok(())
        };
        let ended = run.pass(only_plans, &record).await;
        drop(progress);
        let report = report.into_inner();
        if !only_plans {
            report.note_skipped();
        }
        if only_plans || report.changed == 0 {
            return Ok(ended.map(|()| report)?);
        }
        let stopped = format!("stopped after {}", counted(report.changed, words(&run.task).1));
        ended.map_err(|error| Failure::from(error).after(stopped).or_hint("repeat the command to finish it"))?;
        Ok(report)
    }

    /// Prints the report, and waits for the copies of this run's and of earlier writes.
    pub(super) async fn conclude(
        self,
        run: &Run,
        report: &Report,
        concern: Option<WriteConcern>,
    ) -> Result<(), Failure> {
        if let Some(concern) = concern.filter(|_| !self.dry_run) {
            run.session.await_replication(concern).await?;
        }
        if self.json {
            let mut output = Output::stdout();
            output.json(report).and_then(|()| output.flush())?;
        }
        report.check_is_complete()
    }
}

impl Report {
    pub(super) fn note_skipped(&self) {
        for SkippedKey { key, reason } in self.skipped_keys.iter().take(NOTED_MAX) {
            note(&printable_line(&format!("skipped {}: {reason}", quoted(key))));
        }
    }

    pub(super) fn count(&mut self, key: &[u8], outcome: Outcome) {
        match outcome {
            Outcome::Changed => self.changed += 1,
            Outcome::Skipped(reason) => {
                self.skipped += 1;
                if self.skipped_keys.len() < LISTED_MAX {
                    self.skipped_keys.push(SkippedKey { key: escaped(key), reason });
                }
            }
            _ => self.unchanged += 1,
        }
    }

    fn counts(&self, noun: &str) -> String {
        let others =
            [(self.unchanged, "unchanged"), (self.skipped, "skipped")].into_iter().filter(|(count, _)| *count > 0);
        others.fold(counted(self.changed, noun), |text, (count, state)| format!("{text}, {count} {state}"))
    }

    pub(super) fn check_is_complete(&self) -> Result<(), Failure> {
        if self.skipped == 0 {
            return Ok(());
        }
        Err(Failure::incomplete(format_args!("skipped {}", counted(self.skipped, "key")))
            .hint("fix the causes above, and repeat the command"))
    }
}

fn words(task: &Task) -> (&'static str, &'static str) {
    match task {
        Task::Update(_) => ("change", "document"),
        Task::Prune(_) => ("delete", "omitted key"),
        _ => ("delete", "document"),
    }
}

async fn confirm(verb: &str) -> Result<(), Failure> {
    let declined = Failure::usage(format_args!("not confirmed; nothing was {verb}d"));
    if !can_ask() {
        return Err(declined.hint("pass --yes to proceed, or --dry-run to list the keys"));
    }
    note("proceed? [y/N]");
    if is_confirmed().await? { Ok(()) } else { Err(declined) }
}

/// Reads the answer to a question whose default is no.
pub(in crate::commands) async fn is_confirmed() -> Result<bool, Failure> {
    let answer = answer().await?.unwrap_or_default().trim().to_lowercase();
    Ok(matches!(answer.as_str(), "y" | "yes"))
}
