//! Runs a command once for each placement. Each run is a process, so it has its own output and exit status.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::{self, Write};
use std::process::Stdio;

use polyarch_client::PlacementName;
use serde_json::value::{RawValue, to_raw_value};
use tokio::io::AsyncWriteExt;
use tokio::process::Command;

use super::{Absences, for_each, selected};
use crate::connection::ConnectionArguments;
use crate::failure::{Failure, Status};
use crate::signals::StopSignals;
use crate::terminal::{Output, counted, note, printable_line, read_bounded, unreadable, warn};
use crate::times;

/// What the runs read from standard input.
pub(crate) enum Input {
    Nothing,
    File,
    Password,
}

/// `args` is the command line, without the program.
pub(crate) fn run(
    mut connection: ConnectionArguments,
    args: &[OsString],
    input: &Input,
    needs_all_sites: bool,
    json: bool,
) -> Result<(), Failure> {
    let start = times::start().to_string();
    let patterns = connection.take_patterns();
    connection.run(async |connection| {
        let names = selected(connection, &patterns).await?;
        let input = input.read().await?;
        let mut signals = StopSignals::listen()?.and_hang_up()?;
        let mut absences = Absences::default();
        let mut failed = Vec::new();
        let mut pending = 0;
        let work = async |name: &PlacementName| {
            let client = connection.client.placement(name);
            let away = Absences::of(&client).await;
            (run_in(name, args, &start, &input).await, away)
        };
        let all = for_each(&names, work, |name, (result, away)| {
            let result = result.map_err(|error| Failure::system("run the command", &error))?;
            absences.add(name, away.unwrap_or_default());
            if result.status.code() == Some(Status::Unreplicated as i32) {
                pending += 1;
            } else if !result.status.success() {
                failed.push(name.to_string());
            }
            print(name, &result, json)
        });
        tokio::select! {
            result = all => result?,
            signal = signals.next() => {
                return Err(Failure::stopped(signal, "interrupted; repeat the command to finish it"));
            }
        }
        let away = absences.described(&connection.client).await;
        away.iter().for_each(|line| warn(line));
        let total = counted(names.len() as u64, "placement");
        if !failed.is_empty() {
            failed.sort();
            return Err(Failure::incomplete(format_args!(
                "the command did not complete in {} of {total}",
                failed.len()
            ))
            .hint(format_args!("their errors are above; `--placement {}` selects them", failed.join(","))));
        }
        if needs_all_sites && !away.is_empty() {
            return Err(Failure::incomplete(format_args!("done in {total}, without the latest writes of those sites")));
        }
        if pending > 0 {
            let message = format!("done in {total}; in {pending} of them, a holder gets the change with its next link");
            return Err(Failure::new(Status::Unreplicated, message));
        }
        note(&format!("done in {total}"));
        Ok(())
    })
}

impl Input {
    async fn read(&self) -> Result<Vec<u8>, Failure> {
        match self {
            Self::Nothing => Ok(Vec::new()),
            Self::Password => {
                warn("one password opens all these placements; `user token` gives each a secret of its own");
                // Without a handler, Ctrl-C would leave the terminal's echo off.
                let mut signals = StopSignals::listen()?;
                tokio::select! {
                    password = crate::commands::user::password::read() => Ok(format!("{}\n", password?.expose()).into()),
                    signal = signals.next() => Err(Failure::stopped(signal, "nothing was changed")),
                }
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

async fn run_in(
    placement: &PlacementName,
    args: &[OsString],
    start: &str,
    input: &[u8],
) -> io::Result<std::process::Output> {
    let mut command = Command::new(std::env::current_exe()?);
    command.arg(format!("--part={placement}")).args(args).env(times::START_VARIABLE, start);
    let mut child =
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true).spawn()?;
    let mut stdin = child.stdin.take().expect("it is piped");
    // A run that fails early does not read its input.
    tokio::join!(child.wait_with_output(), async move { stdin.write_all(input).await }).0
}

/// Prints each line with its placement.
fn print(placement: &PlacementName, result: &std::process::Output, json: bool) -> Result<(), Failure> {
    let mut output = Output::stdout();
    for line in String::from_utf8_lossy(&result.stdout).lines() {
        match serde_json::from_str::<BTreeMap<String, Box<RawValue>>>(line).ok().filter(|_| json) {
            Some(mut object) => {
                object.insert("placement".to_owned(), to_raw_value(placement.as_str()).expect("it is text"));
                output.json(&object)?;
            }
            None => output.line(format_args!("{placement}\t{line}"))?,
        }
    }
    output.flush()?;
    for line in String::from_utf8_lossy(&result.stderr).lines() {
        // A failure to write to standard error cannot be reported anywhere.
        let _ = writeln!(io::stderr(), "{placement}: {}", printable_line(line));
    }
    Ok(())
}
