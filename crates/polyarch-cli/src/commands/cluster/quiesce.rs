//! `polyarch quiesce`: pause writes on every member, and prove that all members are equal.

use std::cell::Cell;
use std::time::Duration;

use clap::Args;
use polyarch_client::{Dot, QuiesceProof, Release, Session, WriteConcern};

use crate::advice::placement_option;
use crate::commands::print_written;
use crate::connection::{ConnectionArguments, parse_duration};
use crate::coverage::{Coverage, CoverageArguments, note_if_root_only};
use crate::failure::Failure;
use crate::json::coordination::ProofObject;
use crate::signals::{StopSignal, StopSignals};
use crate::terminal::{Output, counted, note};

/// How long a release waits for the other members, and an interrupted command for its release.
const RELEASE_WAIT: Duration = Duration::from_secs(3);

/// Pause writes on every member, and prove that all members are equal
#[derive(Debug, Args)]
#[command(after_help = "\
Every member rejects client writes with the retryable error `Quiesced`, and also rejects `keyspace truncate`. Reads, \
replication, `merge convert` and the other schema changes continue.

Each member then scans the keyspace. The command succeeds when all members have the same writes and the same digest, \
which it prints. With --all, their applied-sets are equal too.

The pause lasts until --release or the time limit, even if the command is killed, and `polyarch status` shows it. \
Each member applies the time limit by its own clock, which never affects the proof.

If a member does not respond, the command names it, releases the pause and exits with status 4. Ctrl-C before the \
proof releases the pause too. In both cases, the release needs a reachable node that has the pause.

A pause covers the root, or with --placement one placement. If the cluster has placements, --all for the root pauses \
nothing and exits with status 6, unless you pass --allow-partial.

With --json: {\"gtid\", \"keyspace\", \"applied\", \"digest\", \"members\": [{\"server_id\", \"applied\", \"digest\"}]}
With --release and --json: {\"gtid\", \"hlc\", \"token\"}; \"gtid\" and \"hlc\" are null if nothing was paused.

Examples:
  polyarch quiesce orders --for 5m
  polyarch quiesce --all
  polyarch quiesce --release")]
pub(crate) struct Quiesce {
    /// Keyspace name or id
    #[arg(required_unless_present_any = ["all", "release"])]
    keyspace: Option<String>,
    /// Pause writes to all keyspaces
    #[arg(long, conflicts_with = "keyspace")]
    all: bool,
    /// The time limit, after which writes resume
    #[arg(long = "for", value_name = "TIME", default_value = "60s", value_parser = parse_duration)]
    time: Duration,
    /// End the quiesces of the keyspace, or all quiesces
    #[arg(long, conflicts_with = "time")]
    release: bool,
    #[command(flatten)]
    coverage: CoverageArguments,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

impl Quiesce {
    pub(crate) fn run(self, arguments: ConnectionArguments) -> Result<(), Failure> {
        let for_release = arguments.clone();
        arguments.run(async |connection| {
            let session = connection.client.session();
            if self.release {
                self.release(&session).await?;
                if self.keyspace.is_none() {
                    note_if_root_only("the release covers", &connection.client).await;
                }
                return Ok(());
            }
            if self.all {
                let coverage = Coverage::of_root_only(&connection.client, |_| true).await?;
                coverage.finish(self.coverage).map_err(|failure| failure.after("nothing was paused"))?;
            }
            let (mut stop_signals, begun) = (StopSignals::listen()?.and_hang_up()?, Cell::new(None));
            let quiesce = session.quiesce_with(self.keyspace.as_deref(), self.time, |gtid| begun.set(Some(gtid)));
            tokio::select! {
                proof = quiesce => self.print(&proof?, &placement_option(&connection.client)),
                signal = stop_signals.next() => Err(interrupted(signal, begun.get(), &session, &for_release).await),
            }
        })
    }

    async fn release(&self, session: &Session) -> Result<(), Failure> {
        let written = session.release(self.keyspace.clone().map_or(Release::All, Release::Keyspace)).await?;
        if written.dot.is_none() {
            note(
                "nothing was released; `polyarch status` lists the quiesces, and `quiesce --release` ends all of them",
            );
        } else if session.with_timeout(RELEASE_WAIT).await_replication(WriteConcern::All).await.is_err() {
            note("not every member has confirmed the release; each resumes when it arrives, or at the time limit");
        }
        print_written(&written, self.json)
    }

    fn print(&self, proof: &QuiesceProof, placement: &str) -> Result<(), Failure> {
        let (object, mut output) = (ProofObject::new(self.keyspace.as_deref(), proof), Output::stdout());
        if self.json {
            return output.json(&object).and_then(|()| output.flush());
        }
        for member in &object.members {
            let applied = member.applied.join(", ");
            output.line(format_args!("member {}  digest {}  applied {applied}", member.server_id, member.digest))?;
        }
        let scope = self.keyspace.as_ref().map_or("all keyspaces".to_owned(), |name| format!("keyspace `{name}`"));
        output.line(format_args!(
            "quiesced {scope}: equal on {}. Writes resume after `polyarch quiesce --release{placement}`, or within {} s",
            counted(object.members.len() as u64, "member"),
            self.time.as_millis().div_ceil(1_000)
        ))?;
        output.flush()
    }
}

/// Releases the quiesce that an interrupted command began.
async fn interrupted(
    signal: StopSignal,
    begun: Option<Dot>,
    session: &Session,
    arguments: &ConnectionArguments,
) -> Failure {
    let stopped = |outcome: &str| Failure::stopped(signal, format_args!("{}: {outcome}", signal.name()));
    let Some(gtid) = begun else {
        return stopped("no node had acknowledged the quiesce").hint("`polyarch status` lists the quiesces in force");
    };
    // On the first connection, the response would wait behind that of the abandoned proof.
    let release = async {
        let client = arguments.settings().ok()?.connect().ok()?.with_timeout(RELEASE_WAIT);
        client.resume(&session.token()).ok()?.release(Release::One(gtid)).await.ok()
    };
    match release.await {
        Some(_) => stopped("the quiesce was released"),
        None => stopped("the quiesce could not be released")
            .hint("run `polyarch quiesce --release`, or wait for the time limit"),
    }
}
