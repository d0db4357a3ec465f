//! `polyarch undo`: revert selected writes in a running cluster.
//!
//! [`polyarch_undo`] plans the reverts. This module has its input and output:
//!
//! - `arguments` has the selection, `runs` adds the writes of bulk changes, and `survey` warns of what that leaves out.
//! - `history` has the write sets of a chain of backups, and those of one node's log that `filters` asks for.
//! - `settings` restores dropped keyspaces.
//! - `rounds` runs `write` for each key and replays the new write sets, until no difference is left.
//! - `report` and `old_values` are the output.

mod arguments;
mod filters;
mod history;
mod old_values;
mod report;
mod rounds;
mod runs;
mod settings;
mod survey;
mod write;

use std::cell::Cell;
use std::io::{self, IsTerminal};
use std::path::PathBuf;
use std::pin::pin;
use std::time::Duration;

use clap::Args;
use indicatif::{ProgressBar, ProgressFinish};
use polyarch_client::{Client, Error, Refusal, SiteRow, SiteState};
use polyarch_node::BackupReadError;
use polyarch_store::BackupChain;
use polyarch_undo::{KeyOutcome, Outcomes, Replay, Selection};
use tempfile::TempDir;

use super::archive;
use super::backup::chains;
use super::backup::set::BackupSet;
use crate::connection::{Connection, ConnectionArguments};
use crate::coverage::note_if_root_only;
use crate::failure::{Failure, Status};
use crate::signals::{StopSignal, StopSignals};
use crate::terminal::{answer, counted, note, quoted};
use crate::times::now_ms;
use arguments::{SelectionArguments, description};
use history::History;
use rounds::Rounds;
use survey::Survey;

/// Revert selected writes in a running cluster, and keep the later ones
#[derive(Debug, Args)]
#[command(after_help = "\
The command keeps values that were overwritten later. Selected increments and changes of sums are subtracted, and a \
dropped or truncated keyspace gets its data and settings back. A certified transaction is reverted completely or not \
at all, unless it only deletes Redis data. The command prints its plan and asks. It needs the role admin, and covers \
the root, or the one placement of --placement.

At the end it lists the keys that are not simply reverted:
  merged      it has the old data and later writes
  kept        a later write or delete stays
  unresolved  a revert could be wrong; the old value is written to a file, and the exit status is 6

In the JSON Pointer of --field, `*` stands for any field, or for any element of a declared list or set. To bring \
back removed elements, select the whole list. If no selected write changes one of several fields, the command names \
that field, reverts the others, and exits with status 6.

--by selects each write of the login with all keys of its batch. --from-node includes the writes that other sites \
forwarded to that member as an owner, and no certified writes.

After a clock was ahead, its node's timestamps stay ahead until `polyarch node reset-timestamps`. While the log has \
timestamps in the future, an undo of a period reports that and exits with status 6. Once that time has passed, the \
command cannot detect the wrong timestamps.

The old values come from one node's log, and the command reports a key whose old value is older than that log. \
--from-backup adds a backup chain whose full backup precedes the mistake, and which the log continues. The chain \
needs no increment after the mistake.

The command copies the history of the selected keys from the node's log into $TMPDIR. For sets, Redis databases and \
very many keys, that is the history of their keyspaces, and for a drop the whole log. It keeps the selected keys in \
memory: their values, about 1 KiB for each key or element, and about 200 bytes for each short field of a document. \
Divide a very large undo with --prefix.

After Ctrl-C, the command finishes the keys that it has begun. To continue, also after a crash, repeat it with the \
same absolute times. It recognizes its own writes in the log, and adds nothing twice. For that purpose, each revert \
of a Redis key also writes the key `KEY\\0polyarch-undo`, which expires after a millisecond and appears in watches.

With --json, one line for each key, also for those that are \"reverted\":
  {\"keyspace\", \"key\", \"outcome\", \"reason\"}

Examples:
  polyarch undo 2-9f2c01ab:88107 2-9f2c01ab:88108
  polyarch undo --since 14:00 --until 14:20 --keyspace products --field price
  polyarch undo --by jwt:ada --since 14:00
  polyarch undo 3-41be09d3:512 --from-backup monday --from-backup tuesday --dry-run")]
pub(crate) struct Undo {
    #[command(flatten)]
    selection: SelectionArguments,
    /// Take the values that are older than the log from this backup: a directory or a tar archive. Repeat it for each
    /// increment
    #[arg(long, value_name = "BACKUP")]
    from_backup: Vec<PathBuf>,
    /// Where to write the old values of unresolved keys, as exports [default: undo-TIME]
    #[arg(long, value_name = "DIR")]
    old_values: Option<PathBuf>,
    /// List what would happen to each key, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Do not ask
    #[arg(long)]
    yes: bool,
    /// Proceed although members do not respond. Repeat the command when they are back
    #[arg(long)]
    force: bool,
    /// Print JSON lines
    #[arg(long)]
    json: bool,
}

/// An undo that has read its history, and has changed nothing yet.
struct Planned {
    history: History,
    replay: Replay,
    outcomes: Outcomes,
    server_id: u32,
    is_member_missing: bool,
    /// Why the undo does less than was meant, apart from single keys.
    omissions: Vec<String>,
}

/// The members whose writes the undo has not seen.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Missing {
    Nobody,
    /// Only sites that cannot return with their key.
    Revoked,
    Away,
}

/// In one of several placements, this is no failure.
const NO_MATCH: &str = "no write of data matches";

impl Undo {
    /// Checks the options of a run in several placements.
    pub(crate) fn check_several(&self) -> Result<(), Failure> {
        let selection = self.selection.parse()?;
        if selection.period.is_none() && self.selection.runs.is_empty() {
            return Err(Failure::usage("a GTID belongs to one placement; for several, use --since and --until"));
        }
        if !self.yes && !self.dry_run {
            return Err(Failure::usage("an undo in several placements does not ask; nothing was changed")
                .hint("check it with --dry-run, and then pass --yes"));
        }
        if !self.dry_run {
            note(&format!("if the undo stops early: {}", arguments::repetition(&selection)));
        }
        Ok(())
    }

    pub(crate) fn run(mut self, mut connection: ConnectionArguments) -> Result<(), Failure> {
        let is_part = connection.part.is_some();
        if let Some(placement) = &connection.part {
            if let Some(directory) = &mut self.old_values {
                std::fs::create_dir_all(&directory).map_err(|error| Failure::file(directory, &error))?;
                directory.push(placement.as_str());
            } else {
                self.old_values = Some(format!("undo-{}-{placement}", now_ms() / 1_000).into());
            }
        }
        let selection = self.selection.parse()?;
        // Each round ends when every member has its writes.
        connection.take_write_concern();
        connection.run(async |connection| {
            let (_unpacked, chain) = self.open_backups(connection).await?;
            let mut signals = StopSignals::listen()?.and_hang_up()?;
            let unchanged =
                |signal: StopSignal| Failure::stopped(signal, format_args!("nothing was changed: {}", signal.name()));
            let mut planned = tokio::select! {
                planned = self.plan(connection, selection, chain) => match planned {
                    Err(failure) if is_part && failure.status() == Status::NotFound => {
                        note(&failure.into_message());
                        return Ok(());
                    }
                    planned => planned?,
                },
                signal = signals.next() => return Err(unchanged(signal)),
            };
            let repetition = arguments::repetition(&planned.replay.selection);
            let incomplete = |failure: Failure| failure.after("the undo is incomplete").and_hint(&repetition);
            if planned.has_work() && !self.dry_run {
                tokio::select! {
                    confirmed = self.confirm() => confirmed?,
                    signal = signals.next() => return Err(unchanged(signal)),
                }
                planned.execute_until(&mut signals).await.map_err(incomplete)?;
            }
            if !self.dry_run {
                let notes = planned.outcomes.notes(&planned.replay);
                let noted = tokio::select! {
                    noted = rounds::write_notes(&planned.history.log.client, planned.server_id, notes) => noted,
                    signal = signals.next() => return Err(incomplete(Failure::stopped(signal, signal.name()))),
                };
                noted.map_err(|error| incomplete(error.into()))?;
            }
            self.conclude(planned).await
        })
    }

    async fn open_backups(&self, connection: &Connection) -> Result<(Option<TempDir>, Option<BackupChain>), Failure> {
        if self.from_backup.is_empty() {
            return Ok((None, None));
        }
        let placement = connection.client.placement_name().cloned();
        let wanted = placement.clone();
        let verify = move |sets: &[BackupSet]| {
            let parts = chains::selected(sets, placement.as_ref())?;
            Ok(Some(chains::verified(&parts).map_err(BackupReadError::from)?.chosen))
        };
        archive::open(self.from_backup.clone(), move |name| Some(name) == wanted.as_ref(), verify).await
    }

    async fn plan(
        &self,
        connection: &Connection,
        mut selection: Selection,
        chain: Option<BackupChain>,
    ) -> Result<Planned, Failure> {
        let (node, status) = connection.member_status().await?;
        if chain.as_ref().is_some_and(|chain| chain.cluster_id().to_string() != status.cluster_id) {
            return Err(Failure::usage("the backup belongs to another cluster or placement"));
        }
        let client = connection.bulk_client().only(&node);
        let progress =
            ProgressBar::new_spinner().with_message("reading the history").with_finish(ProgressFinish::AndClear);
        progress.enable_steady_tick(Duration::from_millis(100));
        let log_start = client.log_start().await?;
        let missing = self.synchronize(connection, &client).await?;
        let writes = filters::of_writes(&selection, &self.selection.runs);
        let mut history = History::fetch(&client, node, log_start, chain, writes.clone()).await?;
        selection.gtids.extend(runs::writes_of(&self.selection.runs, &history).await?);
        survey::check_reach(&history, &selection)?;
        history.fetch_again(filters::with_keys(writes, &selection, &history).await?).await?;
        let mut survey = Survey::default();
        let mut replay = Replay::of(&mut history, selection, &mut |write| survey.note(write)).await?;
        survey.check_period(&replay.selection)?;
        let outcomes = Outcomes::planned(&mut replay, now_ms());
        progress.finish_and_clear();
        if replay.selection.period.is_some() && replay.selection.keyspaces.is_empty() {
            note_if_root_only("the undo covers", &client).await;
        }
        survey::note_unattributed(&client, &replay).await?;
        let mut omissions = survey.omissions(&replay.selection);
        for field in &replay.unmatched_fields {
            omissions.push(format!("no selected write changes the field {}", quoted(field.path.as_str())));
        }
        if missing == Missing::Away {
            omissions.push("some members do not respond; repeat the command when they are back".to_owned());
        }
        omissions.iter().for_each(|omission| note(omission));
        note(&survey.summary().ok_or_else(|| {
            Failure::not_found(format_args!("{NO_MATCH} {}; nothing was changed", description(&replay.selection)))
        })?);
        report::print_plan(&outcomes, &mut replay);
        let is_member_missing = missing != Missing::Nobody;
        Ok(Planned { history, replay, outcomes, server_id: status.server_id, is_member_missing, omissions })
    }

    /// Brings the writes of all members to the node.
    async fn synchronize(&self, connection: &Connection, client: &Client) -> Result<Missing, Failure> {
        let result = client.synchronize().await;
        if let Err(Error::Refused(Refusal::MembersMissing { missing })) = &result
            && let Ok(sites) = connection.in_placement(None).client.known_site_table().await
        {
            let is_revoked = |row: &SiteRow| row.state.is_some_and(SiteState::has_no_machine);
            if missing.iter().all(|id| sites.iter().any(|row| row.site.server_id == *id && is_revoked(row))) {
                return Ok(Missing::Revoked);
            }
        }
        match result {
            Ok(()) => Ok(Missing::Nobody),
            Err(Error::Refused(Refusal::MembersMissing { .. })) if self.force => Ok(Missing::Away),
            Err(error @ Error::Refused(Refusal::MembersMissing { .. })) => Err(Failure::from(error)
                .hint("the undo could overwrite their later writes; wait for them, or accept that with --force")),
            Err(error) => Err(error.into()),
        }
    }

    async fn confirm(&self) -> Result<(), Failure> {
        if self.yes {
            return Ok(());
        }
        if !(io::stdin().is_terminal() && io::stderr().is_terminal()) {
            return Err(
                Failure::usage("nothing was changed").hint("pass --yes to proceed, or --dry-run to list the keys")
            );
        }
        note("proceed? [y/N]");
        match answer().await?.unwrap_or_default().trim().to_lowercase().as_str() {
            "y" | "yes" => Ok(()),
            _ => Err(Failure::usage("not confirmed; nothing was changed")),
        }
    }

    async fn conclude(&self, Planned { replay, outcomes, mut omissions, .. }: Planned) -> Result<(), Failure> {
        let mut saved = outcomes.keys(|outcome| matches!(outcome, KeyOutcome::Unresolved(_)));
        let unresolved = saved.len() as u64;
        saved.retain(|name| replay.keys[*name].knows_old_value());
        if saved.len() as u64 != unresolved {
            omissions.push("some old values are older than the log, and need --from-backup".to_owned());
        }
        let mut names = (now_ms() / 1_000..u64::MAX).map(|second| PathBuf::from(format!("undo-{second}")));
        let directory = self.old_values.clone().or_else(|| names.find(|name| !name.exists())).unwrap_or_default();
        let saves = !saved.is_empty() && !self.dry_run;
        if saves {
            old_values::write(&directory, &replay, &saved).await?;
        }
        report::print_keys(&outcomes, &replay, self.dry_run || self.json, self.json)?;
        let reverted = counted(outcomes.keys(KeyOutcome::has_write).len() as u64, "key");
        note(&format!("{} {reverted}", if self.dry_run { "would revert" } else { "reverted" }));
        if unresolved > 0 {
            omissions.insert(0, format!("{} cannot be reverted", counted(unresolved, "key")));
        }
        if omissions.is_empty() {
            return Ok(());
        }
        let failure = Failure::incomplete(omissions.join("; "));
        Err(if saves { failure.hint(format_args!("the old values are in {}", directory.display())) } else { failure })
    }
}

impl Planned {
    fn has_work(&self) -> bool {
        self.replay.keyspaces.iter().any(|keyspace| !keyspace.missing_settings.is_empty())
            || self.outcomes.iter().any(|(_, outcome)| outcome.has_write())
    }

    /// After the first signal, it only finishes the keys that it has begun. A second signal stops that too.
    async fn execute_until(&mut self, signals: &mut StopSignals) -> Result<(), Failure> {
        let is_stopping = Cell::new(false);
        let mut execution = pin!(self.execute(&is_stopping));
        let signal = tokio::select! {
            ended = &mut execution => return ended,
            signal = signals.next() => signal,
        };
        is_stopping.set(true);
        note("finishing the keys that are in progress");
        tokio::select! {
            ended = execution => ended?,
            _ = signals.next() => {}
        }
        Err(Failure::stopped(signal, signal.name()))
    }

    async fn execute(&mut self, is_stopping: &Cell<bool>) -> Result<(), Failure> {
        let Self { history: History { log, .. }, replay, outcomes, .. } = self;
        let keys = counted(outcomes.keys(KeyOutcome::has_write).len() as u64, "key");
        log.client.audit_undo(&format!("{keys}: {}", description(&replay.selection))).await?;
        for keyspace in &mut replay.keyspaces {
            settings::restore(keyspace, &log.client).await?;
        }
        replay.index_generations();
        Rounds {
            replay,
            log,
            outcomes,
            server_id: self.server_id,
            is_member_missing: self.is_member_missing,
            is_stopping,
        }
        .run()
        .await
    }
}
