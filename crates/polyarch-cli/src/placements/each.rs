//! Runs a command once for each placement. Each run is a process, so it has its own output and exit status.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Seek, Write};
use std::process::{ExitStatus, Stdio};

use polyarch_client::{Client, Error, PlacementName, Refusal};
use serde_json::value::{RawValue, to_raw_value};
use tokio::io::AsyncWriteExt;
use tokio::process::Command;

use super::{Absences, Missing, for_each, note_without_keyspace, selected};
use crate::connection::ConnectionArguments;
use crate::coverage::CoverageArguments;
use crate::failure::{Failure, Status};
use crate::signals::StopSignals;
use crate::terminal::{Output, counted, note, printable_line, read_bounded, unreadable, warn};
use crate::times;

/// How a command runs in several placements.
#[derive(Default)]
pub(crate) struct Each {
    pub(crate) input: Input,
    /// The keyspace that it reads. A placement that does not have it is left out.
    pub(crate) keyspace: Option<String>,
    /// If its result needs the writes of all holders: whether it may be incomplete.
    pub(crate) coverage: Option<CoverageArguments>,
    pub(crate) layout: Layout,
}

/// What the runs read from standard input.
#[derive(Default)]
pub(crate) enum Input {
    #[default]
    Nothing,
    File,
    Password,
}

/// How the outputs of the runs are printed.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Layout {
    /// Each line follows the name of its placement and a tab.
    #[default]
    Lines,
    /// Each object gets the key `placement`.
    Json,
    /// Each different output is printed once, after a comment with its placements.
    Toml,
}

/// What a run has printed. Its standard output is in a file, because it can be as large as a keyspace.
struct Finished {
    status: ExitStatus,
    stdout: File,
    stderr: Vec<u8>,
}

/// The results of all runs.
#[derive(Default)]
struct Outcome {
    absences: Absences,
    failed: Vec<String>,
    pending: usize,
    without_keyspace: Vec<PlacementName>,
    /// For [`Layout::Toml`].
    files: BTreeMap<String, BTreeSet<String>>,
}

impl Each {
    /// For a command that reads all documents of a keyspace.
    pub(crate) fn reading(keyspace: &str, coverage: CoverageArguments) -> Self {
        Self { keyspace: Some(keyspace.to_owned()), coverage: Some(coverage), ..Self::default() }
    }

    /// `args` is the command line, without the program.
    pub(crate) fn run(&self, mut connection: ConnectionArguments, args: &[OsString]) -> Result<(), Failure> {
        let start = times::start().to_string();
        let patterns = connection.take_patterns();
        connection.run(async |connection| {
            let names = selected(connection, &patterns).await?;
            let input = self.input.read().await?;
            let mut signals = StopSignals::listen()?.and_hang_up()?;
            let mut outcome = Outcome::default();
            let work = async |name: &PlacementName| {
                let mut client = connection.client.placement(name);
                let mut args = args.to_vec();
                let missing = if self.coverage.is_some() {
                    let (node, missing) = match Missing::asked(&client).await {
                        Ok(asked) => asked,
                        Err(error) => return (Err(error), None),
                    };
                    if !connection.is_picked {
                        args.insert(0, format!("--node={node}").into());
                    }
                    client = client.only(&node);
                    missing
                } else {
                    Missing::known(&client).await.unwrap_or_default()
                };
                if self.lacks_keyspace(&client).await {
                    return (Ok(missing), None);
                }
                (Ok(missing), Some(run_in(name, &args, &start, &input).await))
            };
            let all = for_each(&names, work, |name, (missing, result)| outcome.add(name, missing, result, self.layout));
            tokio::select! {
                result = all => result?,
                signal = signals.next() => {
                    return Err(Failure::stopped(signal, "interrupted; repeat the command to finish it"));
                }
            }
            outcome.print_files()?;
            outcome.absences.warn(&connection.client).await;
            self.finish(outcome, names.len())
        })
    }

    async fn lacks_keyspace(&self, client: &Client) -> bool {
        let Some(keyspace) = &self.keyspace else { return false };
        matches!(client.ranges(keyspace).await, Err(Error::Refused(Refusal::UnknownKeyspace(_))))
    }

    fn finish(&self, outcome: Outcome, placements: usize) -> Result<(), Failure> {
        let Outcome { absences, mut failed, pending, without_keyspace, .. } = outcome;
        if let Some(keyspace) = self.keyspace.clone().filter(|_| without_keyspace.len() == placements) {
            let failure = Failure::from(Error::Refused(Refusal::UnknownKeyspace(keyspace)));
            return Err(failure.and_hint("no selected placement has that keyspace"));
        }
        let total = counted((placements - without_keyspace.len()) as u64, "placement");
        note_without_keyspace(without_keyspace);
        if !failed.is_empty() {
            failed.sort();
            return Err(Failure::incomplete(format_args!(
                "the command did not complete in {} of {total}",
                failed.len()
            ))
            .hint(format_args!("their errors are above; `--placement {}` selects them", failed.join(","))));
        }
        if let Some(coverage) = self.coverage {
            absences.check(&format!("done in {total}, without the latest writes of those sites"), coverage)?;
        }
        if pending > 0 {
            let message = format!("done in {total}; in {pending} of them, a holder gets the change with its next link");
            return Err(Failure::new(Status::Unreplicated, message));
        }
        note(&format!("done in {total}"));
        Ok(())
    }
}

impl Outcome {
    fn add(
        &mut self,
        name: &PlacementName,
        missing: Result<Missing, Error>,
        result: Option<io::Result<Finished>>,
        layout: Layout,
    ) -> Result<(), Failure> {
        match missing {
            Ok(missing) => self.absences.add(name, missing),
            Err(error) => {
                self.failed.push(name.to_string());
                print_errors(name, format!("error: {error}").as_bytes());
                return Ok(());
            }
        }
        let Some(result) = result else {
            self.without_keyspace.push(name.clone());
            return Ok(());
        };
        let Finished { status, mut stdout, stderr } = result.map_err(|error| not_run(&error))?;
        if status.code() == Some(Status::Unreplicated as i32) {
            self.pending += 1;
        } else if !status.success() {
            self.failed.push(name.to_string());
        }
        stdout.rewind().map_err(|error| not_run(&error))?;
        if layout != Layout::Toml {
            print_lines(name, stdout, layout)?;
        } else if status.success() {
            let text = io::read_to_string(stdout).map_err(|error| not_run(&error))?;
            self.files.entry(text).or_default().insert(name.to_string());
        }
        print_errors(name, &stderr);
        Ok(())
    }

    fn print_files(&self) -> Result<(), Failure> {
        let mut output = Output::stdout();
        for (text, placements) in &self.files {
            let names: Vec<&str> = placements.iter().map(String::as_str).collect();
            output.line(format_args!("# Placements: {}", names.join(", ")))?;
            text.lines().try_for_each(|line| output.line(line))?;
        }
        output.flush()?;
        if self.files.len() > 1 {
            warn(&format!(
                "the placements have {} different schemas, so the output is not one schema file",
                self.files.len()
            ));
        }
        Ok(())
    }
}

impl Input {
    async fn read(&self) -> Result<Vec<u8>, Failure> {
        match self {
            Self::Nothing => Ok(Vec::new()),
            Self::Password => {
                warn("one password opens all these placements; `user token` gives each a secret of its own");
                let password = crate::commands::user::password::read().await?;
                Ok(format!("{}\n", password.expose()).into())
            }
            Self::File => {
                let max = polyarch_schema::FILE_BYTES_MAX as usize;
                let bytes = read_bounded(io::stdin(), max).map_err(|error| unreadable(&error))?;
                bytes.ok_or_else(|| {
                    Failure::usage(format_args!("standard input is longer than the limit of {max} bytes"))
                })
            }
        }
    }
}

async fn run_in(placement: &PlacementName, args: &[OsString], start: &str, input: &[u8]) -> io::Result<Finished> {
    let stdout = tempfile::tempfile()?;
    let mut command = Command::new(std::env::current_exe()?);
    command.arg(format!("--part={placement}")).args(args).env(times::START_VARIABLE, start);
    let mut child =
        command.stdin(Stdio::piped()).stdout(stdout.try_clone()?).stderr(Stdio::piped()).kill_on_drop(true).spawn()?;
    let mut stdin = child.stdin.take().expect("it is piped");
    // A run that fails early does not read its input.
    let output = tokio::join!(child.wait_with_output(), async move { stdin.write_all(input).await }).0?;
    Ok(Finished { status: output.status, stdout, stderr: output.stderr })
}

fn not_run(error: &io::Error) -> Failure {
    Failure::system("run the command", error)
}

/// Prints each line with its placement.
fn print_lines(placement: &PlacementName, stdout: File, layout: Layout) -> Result<(), Failure> {
    let mut output = Output::stdout();
    for line in BufReader::new(stdout).split(b'\n') {
        let line = line.map_err(|error| not_run(&error))?;
        let line = String::from_utf8_lossy(&line);
        match serde_json::from_str::<BTreeMap<String, Box<RawValue>>>(&line).ok().filter(|_| layout == Layout::Json) {
            Some(mut object) => {
                object.insert("placement".to_owned(), to_raw_value(placement.as_str()).expect("it is text"));
                output.json(&object)?;
            }
            None => output.line(format_args!("{placement}\t{line}"))?,
        }
    }
    output.flush()
}

fn print_errors(placement: &PlacementName, stderr: &[u8]) {
    for line in String::from_utf8_lossy(stderr).lines() {
        // A failure to write to standard error cannot be reported anywhere.
        let _ = writeln!(io::stderr(), "{placement}: {}", printable_line(line));
    }
}
