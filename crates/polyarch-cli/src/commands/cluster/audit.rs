//! `polyarch audit`: show the audit trails of nodes.

use clap::Args;
use polyarch_client::{AuditEntry, AuditQuery};
use polyarch_node::AUDIT_ACTIONS;
use serde::Serialize;

use crate::connection::{Connection, ConnectionArguments};
use crate::failure::Failure;
use crate::fan_out::{FanOut, join_bounded};
use crate::terminal::{Output, moment, note, printable_line};
use crate::times::Period;

/// Show who flushed, dropped or changed what, and which logins failed
#[derive(Debug, Args)]
#[command(after_help = "\
Each node records the requests that it receives, also if an owner or the leader runs them. The command merges the \
entries of all members by their clocks, newest last, and exits with status 4 if a member is missing. --node selects \
one member, and --placement the trail of a placement. The command needs the role `operate` or `admin`.

Actions:
  flush                  FLUSHALL and FLUSHDB
  write                  a Rust batch with Batch::audited(note), which needs the role admin;
                         a delete of the entries of a document's history
  undo                   the start of an undo, with its selection and its number of keys
  keyspace-*             creation, drop, truncation, rename, change of kind, certification,
                         strictness, size limit, required fields, history, skipped ids
  schema-ensure          the declarations that a program has added
  user-*                 changes of users, grants, groups, passwords and tokens
  invitation-claim       a used invitation
  site-*                 a site's new or revoked key, and writes that were given up
  certificates-renew     delivered certificates
  certificate-revoke     a revoked certificate
  member-*               drain, removal, rejoin, voters, reset of timestamps,
                         confirmation without a member
  placement-*            creation and erasure of placements
  rule-*, guard-*        merge rules and guards
  ranges-*               key owners
  backup                 each request for a full or incremental backup, also by an undo
                         that reads the log; ok means permitted, not completed
  restore                a restore of the node's data directory, without a user
  storage-purge          a purge of the node's data directory, without a user
  admin-login            a successful login with the role admin, once an hour for each
                         user, address and protocol
  login                  a rejected password or token; a revoked certificate at a gateway

The actions `index-*`, `topology-set`, `link-*`, `quarantine-retry`, `quiesce*` and `upgrade-finish` record the \
commands of these names.

The outcome is ok, the code of an error such as forbidden, or unknown if the connection ended before the response. \
FROM is the address of the connection, so behind a proxy it is the proxy's. A request of an application that embeds \
the node is `local`. In a flood, one entry stands for several requests, and has their number.

Passwords, tokens, values and the source of rules are never recorded. A failed login has the user's name only if that \
user exists, because any other name could be a password. For the same reason, a rejected change of a user has no \
arguments.

With --json, one line each:
  {\"server_id\", \"time_ms\", \"action\", \"detail\", \"outcome\", \"user\", \"address\", \"via\", \"gtid\", \"count\"}

Examples:
  polyarch audit --since 14:00 --action flush
  polyarch audit --action user --json")]
pub(crate) struct Audit {
    /// Only actions that begin with this, such as flush, login, keyspace or user
    #[arg(long, value_name = "NAME")]
    action: Option<String>,
    #[command(flatten)]
    period: Period,
    /// The most changes, the most flushes and the most rejections of each node; the newest are shown
    #[arg(long, value_name = "N", default_value_t = 100)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=i64::from(AuditQuery::LIMIT_MAX)))]
    limit: u32,
    /// Print JSON lines
    #[arg(long)]
    json: bool,
}

#[derive(Serialize)]
struct EntryObject {
    server_id: u32,
    #[serde(flatten)]
    entry: AuditEntry,
}

impl Audit {
    pub(crate) fn run(self, connection: ConnectionArguments) -> Result<(), Failure> {
        let mut query = AuditQuery::default();
        query.action = self.action.clone().unwrap_or_default();
        (query.since_ms, query.until_ms) = self.period.bounds()?;
        query.limit = self.limit;
        connection.run(async |connection| self.show(connection, &query).await)
    }

    /// Prints what the members return, also if some fail.
    async fn show(&self, connection: &Connection, query: &AuditQuery) -> Result<(), Failure> {
        let fan_out = FanOut::of(connection).await?;
        let mut failure = fan_out.silent.first().map(|silent| {
            let server_id = silent.server_id;
            Failure::unreachable(format!("the audit trail of member {server_id} is not included: {}", silent.why))
        });
        let mut entries = Vec::new();
        let mut has_more = false;
        let pages = join_bounded(fan_out.answered.values().map(|answered| answered.client.audit_trail(query))).await;
        for (&server_id, page) in fan_out.answered.keys().zip(pages) {
            match page {
                Ok(page) => {
                    has_more |= page.has_more;
                    entries.extend(page.entries.into_iter().map(|entry| EntryObject { server_id, entry }));
                }
                Err(error) => {
                    failure = Some(Failure::from(error).after(format_args!("member {server_id} is not included")));
                }
            }
        }
        // Only without entries, because a newer node can have further actions.
        if entries.is_empty() && !AUDIT_ACTIONS.iter().any(|action| action.starts_with(&query.action)) {
            return Err(Failure::usage(format_args!("no action begins with {:?}", query.action))
                .hint(format_args!("the actions are {}", AUDIT_ACTIONS.join(", "))));
        }
        entries.sort_by_key(|object| object.entry.time_ms);
        self.print(&entries)?;
        if has_more {
            note("older entries are left out; raise --limit, or select with --until or --action");
        }
        failure.map_or(Ok(()), Err)
    }

    fn print(&self, entries: &[EntryObject]) -> Result<(), Failure> {
        let mut output = Output::stdout();
        if !self.json && !entries.is_empty() {
            output.line(row(["TIME", "NODE", "USER", "FROM", "GTID", "ACTION"]))?;
        }
        for object in entries {
            if self.json {
                output.json(object)?;
            } else {
                output.line(printable_line(&described(object)))?;
            }
        }
        output.flush()
    }
}

fn described(EntryObject { server_id, entry }: &EntryObject) -> String {
    let address = entry.address.map(|address| address.to_string());
    let from: Vec<&str> = [entry.via.as_deref(), address.as_deref()].into_iter().flatten().collect();
    let outcome = if entry.outcome == "ok" { String::new() } else { format!(": {}", entry.outcome) };
    let count = if entry.count > 1 { format!(" ({} times)", entry.count) } else { String::new() };
    let request = format!("{} {}", entry.action, entry.detail);
    row([
        &moment(entry.time_ms),
        &server_id.to_string(),
        entry.user.as_deref().unwrap_or("-"),
        &from.join(" "),
        entry.gtid.as_deref().unwrap_or("-"),
        &format!("{}{outcome}{count}", request.trim_end()),
    ])
}

fn row([time, node, user, from, gtid, action]: [&str; 6]) -> String {
    format!("{time:24}  {node:>4}  {user:10}  {from:18}  {gtid:18}  {action}")
}
