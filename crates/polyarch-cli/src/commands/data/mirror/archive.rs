//! `polyarch mirror archive`.

use std::cell::RefCell;

use clap::Args;
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use polyarch_client::{Batch, PlacementName};
use polyarch_mirror::{Archive, Archived};
use polyarch_transfer::bulk::{Run, RunId, Task};
use serde::Serialize;

use super::{DatabaseArguments, take_patterns};
use crate::commands::data::bulk::{BulkOptions, Plan, Report, can_ask, is_confirmed, new_run, note_undo, select};
use crate::commands::data::filter::{Argument, expression_of, parse_argument};
use crate::connection::{Connection, ConnectionArguments};
use crate::failure::{Failure, Status};
use crate::placements::selected;
use crate::terminal::{Output, counted, note, warn};
use crate::times;

/// Move the documents that match conditions to the table KEYSPACE_archive
#[derive(Debug, Args)]
#[command(after_help = "\
Selects, checks and asks as `polyarch delete --where` does, so it skips a document with an open conflict. It also moves \
documents that begin to match after the count. The command can be interrupted and repeated.

The keyspace needs a required field at the top level that never changes. If a shop is cut off and edits an order that \
you have archived, the edit then becomes a remnant instead of half an order. A certified keyspace needs no required \
field, but your login needs the role operate. A history needs none either, but only an administrator can archive it.

Each document is deleted after PostgreSQL has committed its row, and only if it is unchanged. A changed document \
stays in the keyspace. So does a document with a remnant, until you resolve the remnant. The exit status is 6 if \
documents or placements were left out.

If a guard rejects a delete, the command stops in that placement and names the guard. The document stays in the \
keyspace, and gets no row. If a trigger skips a row, the command stops, and the document stays.

If a document changes between the commit of its row and its delete, the archive keeps the earlier version too. So it \
does after an undo. Unless \
you reuse keys, report on the latest versions:
  SELECT DISTINCT ON (placement, key) * FROM orders_archive ORDER BY placement, key, archived_at DESC

With --json, for each placement: {\"placement\", \"matching\", \"archived\", \"changed\", \"with_remnants\", \"skipped\"}

Example:
  polyarch mirror archive orders '/closed<2026-01-01[UTC]' --placement 'shop-*' --dry-run")]
pub(crate) struct ArchiveCommand {
    /// Name of a keyspace of the kind doc
    keyspace: String,
    /// As for `find`, such as '/closed<2026-01-01'
    #[arg(value_name = "CONDITION", value_parser = parse_argument, required = true)]
    conditions: Vec<Argument>,
    #[command(flatten)]
    database: DatabaseArguments,
    #[command(flatten)]
    options: BulkOptions,
}

#[derive(Default, Serialize)]
struct Counts {
    placement: String,
    matching: u64,
    archived: u64,
    changed: u64,
    with_remnants: u64,
    skipped: u64,
}

impl ArchiveCommand {
    pub(super) fn run(self, mut connection: ConnectionArguments) -> Result<(), Failure> {
        let patterns = take_patterns(&mut connection);
        connection.run(async |connection| {
            let placements = if patterns.is_empty() {
                vec![connection.client.placement_name().cloned()]
            } else {
                selected(connection, &patterns).await?.into_iter().map(Some).collect()
            };
            self.archive(connection, &placements).await
        })
    }

    async fn archive(&self, connection: &Connection, placements: &[Option<PlacementName>]) -> Result<(), Failure> {
        expression_of(&self.conditions)?;
        let mut archive = Archive::open(&self.database.database()?, &self.keyspace).await?;
        let mut failed = Vec::new();
        // One placement's failure does not stop the others.
        let mut leave_out = |placement: Option<&PlacementName>, failure: Failure| {
            let Some(name) = placement.filter(|_| placements.len() > 1) else { return Err(failure) };
            warn(&format!("{name}: {}", failure.into_message()));
            failed.push(name.to_string());
            Ok(())
        };
        let mut planned = Vec::new();
        for placement in placements.iter().map(Option::as_ref) {
            match self.plan(&archive, connection, placement).await {
                Ok(counts) => planned.push((placement, counts)),
                // A wrong condition is wrong everywhere.
                Err(failure @ Failure::Reported { status: Status::Usage, .. }) => return Err(failure),
                Err(failure) => leave_out(placement, failure)?,
            }
        }
        let total = planned.iter().map(|(_, counts)| counts.matching).sum();
        self.confirm(total, planned.len(), archive.destination()).await?;
        let writes = !self.options.dry_run && total > 0;
        if writes {
            if !archive.try_lock().await? {
                note("waiting for another `mirror archive` of this keyspace to end");
            }
            archive.prepare().await?;
            note_undo(RunId::starting_at(times::start()), "restores the documents, and leaves their rows");
        }
        let progress = progress_bar(total);
        let mut left = Counts::default();
        for (placement, mut counts) in planned {
            let mut result = Ok(());
            if writes {
                result = self.move_all(&mut archive, connection, placement, &mut counts, &progress).await;
            }
            left.changed += counts.changed;
            left.with_remnants += counts.with_remnants;
            left.skipped += counts.skipped;
            progress.suspend(|| self.print(&counts))?;
            result.or_else(|failure| progress.suspend(|| leave_out(placement, failure)))?;
        }
        if archive.repeated_keys() > 0 {
            let keys = counted(archive.repeated_keys(), "key");
            warn(&format!(
                "the archive already had a row for {keys}, as after an undo, and a total counts both rows; `polyarch \
                 mirror archive --help` shows how to select the latest"
            ));
        }
        conclude(&failed, &left)
    }

    async fn new_run(&self, connection: &Connection, placement: Option<&PlacementName>) -> Result<Run, Failure> {
        let session = connection.in_placement(placement).bulk_client().session();
        let mut run = new_run(session, &self.keyspace, Task::Delete).await?;
        select(&mut run, &expression_of(&self.conditions)?).await?;
        run.allows_unlike.set(self.options.allow_unlike || !self.options.yes);
        Ok(run)
    }

    async fn plan(
        &self,
        archive: &Archive,
        connection: &Connection,
        placement: Option<&PlacementName>,
    ) -> Result<Counts, Failure> {
        archive.check(&connection.in_placement(placement).bulk_client()).await?;
        let run = self.new_run(connection, placement).await?;
        // Standard output has one line for each placement, and no keys.
        let options = BulkOptions { json: true, ..self.options };
        let Plan { total, report } =
            options.plan(&run, &expression_of(&self.conditions)?, options.dry_run || !options.yes).await?;
        let placement = placement.map(ToString::to_string).unwrap_or_default();
        let skipped = report.map_or(0, |report| report.skipped);
        Ok(Counts { placement, matching: total, skipped, ..Counts::default() })
    }

    async fn move_all(
        &self,
        archive: &mut Archive,
        connection: &Connection,
        placement: Option<&PlacementName>,
        counts: &mut Counts,
        progress: &ProgressBar,
    ) -> Result<(), Failure> {
        let run = self.new_run(connection, placement).await?;
        let skipped = RefCell::new(Report::default());
        let skip = |key: &[u8], outcome| {
            skipped.borrow_mut().count(key, outcome);
            Ok(())
        };
        let marks = &run.marks;
        let mark = |batch: Batch| batch.first_attempt(marks.issue());
        let mut count = |outcome| {
            counts.archived += u64::from(outcome == Archived::Moved);
            counts.changed += u64::from(outcome == Archived::Changed);
            counts.with_remnants += u64::from(outcome == Archived::HasRemnant);
            progress.inc(1);
            progress.set_length(progress.length().unwrap_or(0).max(progress.position()));
        };
        let mut query = run.query().page_records(Archive::PAGE_DOCUMENTS);
        while let Some(page) = query.next_page().await? {
            let records = run.select(page.records, &skip).await?;
            archive.move_documents(&run.session, records, run.keys_per_write(), &mark, &mut count).await?;
        }
        let skipped = skipped.into_inner();
        progress.suspend(|| skipped.note_skipped());
        counts.skipped = skipped.skipped;
        Ok(())
    }

    async fn confirm(&self, total: u64, placements: usize, destination: &str) -> Result<(), Failure> {
        if !self.options.asks() || total == 0 {
            return Ok(());
        }
        let documents = counted(total, "document");
        let placements = counted(placements as u64, "placement");
        let effect = format!("this moves {documents} of `{}` from {placements} to {destination}", self.keyspace);
        if !can_ask() {
            return Err(Failure::usage(format_args!("{effect}; nothing was changed")).hint("pass --yes to proceed"));
        }
        note(&format!("{effect}, and any that match by then. Proceed? [y/N]"));
        if is_confirmed().await? { Ok(()) } else { Err(Failure::usage("not confirmed; nothing was changed")) }
    }

    fn print(&self, counts: &Counts) -> Result<(), Failure> {
        let mut output = Output::stdout();
        let place = if counts.placement.is_empty() { String::new() } else { format!("{}\t", counts.placement) };
        if self.options.json {
            output.json(counts)?;
        } else if self.options.dry_run {
            output.line(format_args!(
                "{place}would archive {}",
                counted(counts.matching.saturating_sub(counts.skipped), "document")
            ))?;
        } else {
            output.line(format_args!("{place}archived {}", counted(counts.archived, "document")))?;
        }
        output.flush()
    }
}

fn progress_bar(total: u64) -> ProgressBar {
    let style = ProgressStyle::with_template("{bar:30} {human_pos}/{human_len} documents  {elapsed}");
    ProgressBar::new(total).with_style(style.expect("the template is valid")).with_finish(ProgressFinish::AndClear)
}

fn conclude(failed: &[String], left: &Counts) -> Result<(), Failure> {
    let Counts { changed, with_remnants, skipped, .. } = *left;
    let mut omissions = Vec::new();
    if !failed.is_empty() {
        omissions.push(format!("the command did not complete in {}", failed.join(", ")));
    }
    if changed > 0 {
        omissions.push(format!("{} changed meanwhile, and stayed in the keyspace", counted(changed, "document")));
        omissions.push("the archive also has the earlier version of each".to_owned());
    }
    if with_remnants > 0 {
        let documents = counted(with_remnants, "document");
        omissions.push(format!("{documents} with remnants stayed in the keyspace (see `polyarch conflicts list`)"));
    }
    if skipped > 0 {
        omissions.push(format!("skipped {}", counted(skipped, "document")));
    }
    if omissions.is_empty() {
        return Ok(());
    }
    Err(Failure::incomplete(omissions.join("; ")).hint("the command can be repeated"))
}
