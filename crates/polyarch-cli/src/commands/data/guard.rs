//! `polyarch guard`: list the guards of a keyspace, and try a write against them.

use std::ffi::OsString;
use std::time::Duration;

use clap::{ArgGroup, Args, Subcommand};
use polyarch_client::{Client, Guard, Refusal, Supersede};
use serde_json::json;

use super::declarations::declarations_of;
use super::guard_survey::GuardSurvey;
use super::record::{RecordPlace, value_of};
use super::text::decoded;
use crate::connection::{ConnectionArguments, SessionArguments, parse_duration};
use crate::failure::Failure;
use crate::terminal::{Output, note, printable_line};

#[derive(Debug, Subcommand)]
pub(crate) enum GuardCommand {
    /// List the guards of a keyspace, and check them against its documents
    #[command(after_help = "\
`polyarch schema apply` sets guards, and with --prune removes them.

A guard covers the stored documents for which its `when` holds. The command warns of a probable mistake, and of a path or a \
value that no document has. That can take one scan for each.

With --json, one line per guard: {\"name\", \"when\", \"protect\", \"becomes\", \"except\", \"allow\", \"on\", \
\"each\", \"covered\", \"documents\", \"warnings\"}

Example:
  polyarch guard list orders")]
    List {
        /// The keyspace
        keyspace: String,
        /// Print JSON lines
        #[arg(long)]
        json: bool,
    },
    Try(Box<Trial>),
}

/// Try a write as another login, without making it
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("write").args(["put", "patch", "delete", "ttl"]).multiple(true).required(true))]
#[command(after_help = "\
It checks the node's present document against types, guards, and the grants of a user. The grants of a JWT depend on its \
claims, and are not checked. The command needs the role admin. The exit status is 0 if the write is allowed, 1 if a guard \
rejects it, and 3 if it fails for another reason.

With --json: {\"allowed\", \"guard\", \"path\"}

Examples:
  polyarch guard try orders north/17 --as jwt:ada --patch '{\"total\": 9}'
  polyarch guard try orders north/17 --as jwt:ada --group managers --delete")]
pub(crate) struct Trial {
    #[command(flatten)]
    place: RecordPlace,
    /// A user, or `jwt:` and a subject
    #[arg(long = "as", value_name = "LOGIN")]
    login: String,
    /// A group in addition to those of the user; repeatable
    #[arg(long, value_name = "NAME")]
    group: Vec<String>,
    /// Replace the document with this one; `-` reads standard input
    #[arg(long, value_name = "JSON", conflicts_with = "patch")]
    put: Option<OsString>,
    /// Apply this merge patch
    #[arg(long, value_name = "JSON")]
    patch: Option<OsString>,
    /// Delete the document
    #[arg(long, conflicts_with_all = ["put", "patch", "ttl"])]
    delete: bool,
    /// Make the document expire after this time
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    ttl: Option<Duration>,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    session: SessionArguments,
}

impl GuardCommand {
    pub(crate) fn run(self, connection: ConnectionArguments) -> Result<(), Failure> {
        connection.run(async |connection| match self {
            Self::List { keyspace, json } => list(&connection.client, &keyspace, json).await,
            Self::Try(trial) => trial.run(&connection.client).await,
        })
    }
}

async fn list(client: &Client, keyspace: &str, json: bool) -> Result<(), Failure> {
    let guards = client.controls(keyspace).await?.guards;
    if guards.is_empty() {
        if !json {
            note("the keyspace has no guards; a schema file declares them");
        }
        return Ok(());
    }
    let survey = GuardSurvey::new(client, keyspace, declarations_of(client, keyspace).await?, true).await?;
    let mut output = Output::stdout();
    for (name, guard) in guards {
        let findings = survey.examine(&guard).await?;
        if json {
            let Guard { when, protect, becomes, except, allow, on, each, .. } = &guard;
            output.json(&json!({
                "name": name, "when": when, "protect": protect, "becomes": becomes, "except": except, "allow": allow,
                "on": on, "each": each, "covered": findings.covered, "documents": survey.documents,
                "warnings": findings.warnings,
            }))?;
        } else {
            output.line(&name)?;
            for (list, items) in guard.settings() {
                items.iter().try_for_each(|item| output.line(printable_line(&format!("  {list:8} {item}"))))?;
            }
            output.line(format_args!("  {}", findings.summary))?;
        }
        output.flush()?;
        findings.print_warnings(keyspace, &name);
    }
    Ok(())
}

impl Trial {
    async fn run(&self, client: &Client) -> Result<(), Failure> {
        let session = self.session.session(client)?;
        let keyspace = &self.place.keyspace;
        let key = self.place.key();
        let mut batch = session.batch();
        if let Some(document) = &self.put {
            batch = batch.put_with(keyspace, key, decoded(value_of(document)?)?, Supersede::all());
        } else if session.get(keyspace, key).await?.is_none() {
            note("the node has no such document, so no `when` holds for it");
        }
        if let Some(patch) = &self.patch {
            batch = batch.patch(keyspace, key, decoded(value_of(patch)?)?);
        }
        if self.delete {
            batch = batch.delete(keyspace, key);
        }
        if let Some(ttl) = self.ttl {
            batch = batch.expire(keyspace, key, ttl);
        }
        let violation = match batch.try_as(&self.login, &self.group).await {
            Err(polyarch_client::Error::Refused(Refusal::Guarded(violation))) => Some(violation),
            result => result.map(|()| None)?,
        };
        let mut output = Output::stdout();
        if self.json {
            let (guard, path) = violation.as_ref().map(|one| (&one.guard, &one.path)).unzip();
            output.json(&json!({"allowed": violation.is_none(), "guard": guard, "path": path}))?;
        } else if violation.is_none() {
            output.line(if self.login.starts_with("jwt:") {
                "allowed, if the JWT grants the key"
            } else {
                "allowed"
            })?;
        }
        output.flush()?;
        violation.map_or(Ok(()), |violation| Err(Failure::different(violation)))
    }
}
