//! `polyarch user top`, `block`, `unblock` and `blocked`.

use std::cmp::Reverse;

use clap::{Args, ValueEnum};
use polyarch_client::{LoginView, Session};
use serde_json::json;

use crate::commands::announce;
use crate::failure::Failure;
use crate::terminal::{Output, note, printable_line};

/// Show the logins that have used a node the most since its start
#[derive(Debug, Args)]
#[command(after_help = "\
Each node counts by itself, and separately for each placement. STREAMS are the open watches and live views, and \
RESPONSES are those over HTTP. REJECTED counts requests beyond the login's share. A node that has seen more than \
10,000 subjects of JWTs drops the counts of idle ones.

With --json, one line per login: {\"name\", \"streams\", \"scan_ms\", \"written_bytes\", \"response_bytes\", \"rejections\"}

Example:
  polyarch user top --by scans")]
pub(super) struct Top {
    /// The column to sort by
    #[arg(long, value_enum, default_value_t = Measure::Written, value_name = "COLUMN")]
    by: Measure,
    /// The most logins to show, up to 100
    #[arg(long, default_value_t = 20, value_name = "COUNT", value_parser = clap::value_parser!(u8).range(1..=100))]
    limit: u8,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Measure {
    Streams,
    Scans,
    Written,
    Responses,
    Rejected,
}

impl Measure {
    fn of(self, login: &LoginView) -> u64 {
        match self {
            Self::Streams => login.streams,
            Self::Scans => login.scan_ms,
            Self::Written => login.written_bytes,
            Self::Responses => login.response_bytes,
            Self::Rejected => login.rejections,
        }
    }
}

impl Top {
    pub(super) async fn run(self, session: &Session, json: bool) -> Result<(), Failure> {
        let mut logins = session.logins().await?.logins;
        logins.sort_by_key(|login| Reverse(self.by.of(login)));
        logins.truncate(self.limit.into());
        let mut output = Output::stdout();
        if json {
            logins.iter().try_for_each(|login| output.json(login))?;
        } else {
            note("each node and placement has its own figures; select them with --node and --placement");
            output.line("STREAMS       SCANS        WRITTEN      RESPONSES  REJECTED  LOGIN")?;
            logins.iter().try_for_each(|login| output.line(row(login)))?;
        }
        output.flush()
    }
}

fn row(login: &LoginView) -> String {
    let mib = |bytes: u64| bytes as f64 / f64::from(1 << 20);
    format!(
        "{:7}  {:8.1} s  {:9.1} MiB  {:9.1} MiB  {:8}  {}",
        login.streams,
        login.scan_ms as f64 / 1e3,
        mib(login.written_bytes),
        mib(login.response_bytes),
        login.rejections,
        printable_line(&login.name)
    )
}

pub(super) async fn set_blocked(session: &Session, login: &str, is_blocked: bool, json: bool) -> Result<(), Failure> {
    let written = session.set_blocked(login, is_blocked).await?;
    announce(session, &written, json).await?;
    if !json {
        let verb = if is_blocked { "rejects" } else { "accepts" };
        note(&format!("every member {verb} the tokens of `{}`", printable_line(login)));
    }
    Ok(())
}

pub(super) async fn print_blocked(session: &Session, json: bool) -> Result<(), Failure> {
    let mut output = Output::stdout();
    for name in session.logins().await?.blocked {
        if json {
            output.json(&json!({ "name": name }))?;
        } else {
            output.line(printable_line(&name))?;
        }
    }
    output.flush()
}
