//! The arguments that select writes, and the selection in messages.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;

use clap::{ArgGroup, Args};
use polyarch_client::Dot;
use polyarch_transfer::bulk::RunId;
use polyarch_undo::{SelectedField, Selection};

use super::now_ms;
use crate::commands::data::declarations::check_field;
use crate::failure::Failure;
use crate::terminal::{moment, quoted};
use crate::times::parse_stop_time;

/// More GTIDs than the audit trail keeps.
const DESCRIBED_MAX: usize = 1_000;
/// A period may end with the current minute.
const UNTIL_AHEAD_MS_MAX: u64 = 60_000;

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("bounds").multiple(true))]
pub(super) struct SelectionArguments {
    /// The writes to revert, as `log find` prints them
    #[arg(value_name = "GTID", required_unless_present_any = ["since", "runs"], conflicts_with_all = ["since", "bounds"])]
    gtids: Vec<Dot>,
    /// Revert the run of `update`, `delete --where` or `import --prune` that printed this id. Can be repeated
    #[arg(long = "run", value_name = "ID", conflicts_with_all = ["gtids", "since", "bounds"])]
    pub(super) runs: Vec<RunId>,
    /// Revert the writes from this time on, as in `log find`. Needs --until, --by or --from-node
    #[arg(long, value_name = "TIME", value_parser = parse_stop_time, requires = "bounds")]
    since: Option<u64>,
    /// Revert the writes up to this time, which can be `now`
    #[arg(long, value_name = "TIME", value_parser = parse_stop_time, requires = "since", group = "bounds")]
    until: Option<u64>,
    /// Only the writes of this login, such as jwt:ada. It finds those that have an entry in a history
    #[arg(long, value_name = "LOGIN", requires = "since", group = "bounds")]
    by: Option<String>,
    /// Only the writes that this member ran. An owner runs the writes of its keys, and certified ones belong to no member
    #[arg(long, value_name = "SERVER_ID", requires = "since", group = "bounds")]
    from_node: Option<u32>,
    /// Only in this keyspace; Redis database N is redis-N. Can be repeated
    #[arg(long, value_name = "NAME")]
    keyspace: Vec<String>,
    /// Only keys that begin with this
    #[arg(long, allow_negative_numbers = true)]
    prefix: Option<OsString>,
    /// Only this field of documents and Redis hashes: a name, or a JSON Pointer such as /address/city or
    /// `/items/*/price`. Can be repeated
    #[arg(long, value_name = "FIELD")]
    field: Vec<String>,
    /// Assume that no other write has corrected the mistake or depends on it, as if all later changes of a stock were
    /// sales
    #[arg(long)]
    trust_other_writes: bool,
    /// Revert a key of a certified transaction even if its other keys are not reverted
    #[arg(long)]
    split_transactions: bool,
}

impl SelectionArguments {
    pub(super) fn parse(&self) -> Result<Selection, Failure> {
        let period = self.since.map(|since| since..=self.until.unwrap_or_else(now_ms));
        if let Some(period) = period.as_ref().filter(|period| period.is_empty()) {
            let [since, until] = [period.start(), period.end()].map(|unix_ms| moment(*unix_ms));
            return Err(Failure::usage(format_args!("--since {since} is after --until {until}")));
        }
        if let Some(until) = self.until.filter(|until| *until > now_ms() + UNTIL_AHEAD_MS_MAX) {
            return Err(Failure::usage(format_args!("--until {} is in the future", moment(until)))
                .hint("a time without a zone is UTC"));
        }
        let fields: Vec<SelectedField> = self.field.iter().map(|field| SelectedField::new(field)).collect();
        for field in &fields {
            check_field(&field.path).map_err(|error| Failure::usage(format_args!("--field: {error}")))?;
        }
        let mut selection = Selection::default();
        selection.gtids = self.gtids.iter().copied().collect();
        selection.period = period;
        selection.author.clone_from(&self.by);
        selection.server_id = self.from_node;
        selection.keyspaces = self.keyspace.clone();
        selection.prefix = self.prefix.clone().unwrap_or_default().into_vec().into();
        selection.fields = fields;
        selection.trusts_other_writes = self.trust_other_writes;
        selection.splits_transactions = self.split_transactions;
        Ok(selection)
    }
}

/// The advice after an interruption. A relative time would select other writes in the next run.
pub(super) fn repetition(selection: &Selection) -> String {
    let Some(period) = &selection.period else { return "repeat the command to finish it".to_owned() };
    let [since, until] = [period.start(), period.end()].map(|unix_ms| moment(*unix_ms));
    format!("to finish it, repeat the command with --since {since} --until {until}")
}

/// For the audit trail, which truncates it. The GTIDs are therefore last.
pub(super) fn description(selection: &Selection) -> String {
    let mut words: Vec<String> = selection.keyspaces.iter().map(|name| format!("keyspace {}", quoted(name))).collect();
    words.extend((!selection.prefix.is_empty()).then(|| format!("prefix {}", quoted(&selection.prefix))));
    words.extend(selection.fields.iter().map(|field| format!("field {}", quoted(field.path.as_str()))));
    words.extend(
        selection.period.iter().map(|period| format!("{} to {}", moment(*period.start()), moment(*period.end()))),
    );
    words.extend(selection.author.iter().map(|login| format!("by {}", quoted(login))));
    words.extend(selection.server_id.map(|server_id| format!("from node {server_id}")));
    words.extend(selection.gtids.iter().take(DESCRIBED_MAX).map(Dot::to_string));
    words.join(" ")
}
