//! `polyarch mirror archive`.

use clap::Args;
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use polyarch_client::{Client, Filter, PlacementName};
use polyarch_mirror::{Archive, Archived, MirrorError};
use serde::Serialize;

use super::{DatabaseArguments, take_patterns};
use crate::commands::data::bulk::{BulkOptions, can_ask, is_confirmed};
use crate::commands::data::expression::{Term, filter_of};
use crate::commands::spinner;
use crate::connection::{Connection, ConnectionArguments};
use crate::failure::Failure;
use crate::placements::selected;
use crate::terminal::{Output, counted, note, warn};

/// Move the documents that match conditions to the table KEYSPACE_archive
#[derive(Debug, Args)]
#[command(after_help = "\
Counts the matching documents and asks. It also moves documents that begin to match after the count. The command can \
be interrupted and repeated.

The keyspace needs a required field at the top level that never changes. If a shop is cut off and edits an order that \
you have archived, the edit then becomes a remnant instead of half an order. A certified keyspace needs no required \
field, but your login needs the role operate. A history needs none either, but only an administrator can archive it.

Each document is deleted after PostgreSQL has committed its row, and only if it is unchanged. A changed document \
stays in the keyspace. So does a document with a remnant, until you resolve the remnant. The exit status is 6 if \
documents or placements were left out.

If a guard rejects a delete, the command stops in that placement and names the guard. The document stays in the \
keyspace, and gets no row. If a trigger skips a row, the command stops, and the document stays.

If a document changes between the commit of its row and its delete, the archive keeps the earlier version too. Unless \
you reuse keys, report on the latest versions:
  SELECT DISTINCT ON (placement, key) * FROM orders_archive ORDER BY placement, key, archived_at DESC

With --json, for each placement: {\"placement\", \"matching\", \"archived\", \"changed\", \"with_remnants\"}

Example:
  polyarch mirror archive orders '/closed<2026-01-01[UTC]' --placement 'shop-*' --dry-run")]
pub(crate) struct ArchiveCommand {
    /// Name of a keyspace of the kind doc
    keyspace: String,
    /// As for `find`, such as '/closed<2026-01-01'
    #[arg(value_name = "CONDITION", value_parser = Term::parse, required = true)]
    conditions: Vec<Term>,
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
        let filter = filter_of(&self.conditions)?;
        let mut archive = Archive::open(&self.database.database()?, &self.keyspace).await?;
        let mut failed = Vec::new();
        // One placement's failure does not stop the others.
        let mut leave_out = |placement: Option<&PlacementName>, error: MirrorError| {
            let Some(name) = placement.filter(|_| placements.len() > 1) else { return Err(error) };
            warn(&format!("{name}: {error}"));
            failed.push(name.to_string());
            Ok(())
        };
        let mut planned = Vec::new();
        let progress = spinner("matching documents");
        for placement in placements.iter().map(Option::as_ref) {
            let client = connection.in_placement(placement).bulk_client();
            match self.count(&archive, &client, filter.clone(), &progress).await {
                Ok(counts) => planned.push((placement, counts)),
                Err(error) => progress.suspend(|| leave_out(placement, error))?,
            }
        }
        progress.finish_and_clear();
        let total = progress.position();
        self.confirm(total, planned.len(), archive.destination()).await?;
        if !self.options.dry_run && total > 0 && !archive.try_lock().await? {
            note("waiting for another `mirror archive` of this keyspace to end");
        }
        let progress = progress_bar(total);
        let mut changed = 0;
        let mut with_remnants = 0;
        for (placement, mut counts) in planned {
            let mut result = Ok(());
            if !self.options.dry_run && total > 0 {
                let count = |outcome| {
                    counts.archived += u64::from(outcome == Archived::Moved);
                    counts.changed += u64::from(outcome == Archived::Changed);
                    counts.with_remnants += u64::from(outcome == Archived::HasRemnant);
                    progress.inc(1);
                    progress.set_length(total.max(progress.position()));
                };
                result = archive.run(&connection.in_placement(placement).bulk_client(), filter.clone(), count).await;
            }
            changed += counts.changed;
            with_remnants += counts.with_remnants;
            progress.suspend(|| self.print(&counts))?;
            result.or_else(|error| progress.suspend(|| leave_out(placement, error)))?;
        }
        conclude(&failed, changed, with_remnants)
    }

    async fn count(
        &self,
        archive: &Archive,
        client: &Client,
        filter: Filter,
        progress: &ProgressBar,
    ) -> Result<Counts, MirrorError> {
        archive.check(client).await?;
        let mut find = client.find(&self.keyspace, filter);
        let matching = find.count().await?;
        progress.inc(matching);
        let place = client.placement_name().map(|name| format!("{name}: ")).unwrap_or_default();
        for warning in &find.plan().warnings {
            progress.suspend(|| warn(&format!("{place}{}", warning.message(&self.keyspace))));
        }
        let placement = client.placement_name().map(ToString::to_string).unwrap_or_default();
        Ok(Counts { placement, matching, ..Counts::default() })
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
            output.line(format_args!("{place}would archive {}", counted(counts.matching, "document")))?;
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

fn conclude(failed: &[String], changed: u64, with_remnants: u64) -> Result<(), Failure> {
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
    if omissions.is_empty() {
        return Ok(());
    }
    Err(Failure::incomplete(omissions.join("; ")).hint("the command can be repeated"))
}
