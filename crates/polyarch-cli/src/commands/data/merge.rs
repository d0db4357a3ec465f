//! `polyarch merge`, and the assignment of merge rules to the fields of a keyspace.

use std::collections::BTreeSet;

use clap::Subcommand;
use polyarch_client::{Client, Error, FieldRule, FieldRules, Refusal, Written};
use polyarch_crdt::document::Form;
use polyarch_crdt::merge::is_built_in;
use serde::Serialize;

use super::declarations::if_available;
use super::forms::{Convert, DECLARATIONS_HELP, note_unconverted};
use super::lua_rules::{self, CheckRule, DefineRule, ShowRule, TryRule, UndefineRule};
use crate::commands::print_written;
use crate::connection::ConnectionArguments;
use crate::failure::Failure;
use crate::json::FieldRulesObject;
use crate::terminal::{Output, escaped, note, warn};

/// Define, assign and check the merge rules of document fields
#[derive(Debug, Subcommand)]
#[command(after_help = DECLARATIONS_HELP)]
pub(crate) enum Merge {
    /// Store or replace a rule in Lua
    Define(DefineRule),
    /// Print the result of a rule for some values
    Try(TryRule),
    /// Run the rule check on a rule; the exit status is 3 if it finds a counterexample
    Check(CheckRule),
    /// Print the source of a stored rule
    Show(ShowRule),
    /// Remove a stored rule that no keyspace uses
    Undefine(UndefineRule),
    /// Assign a rule or a declaration, such as @sum, to fields of a document keyspace, and keep the other assignments
    #[command(after_help = "\
FIELDS is a JSON Pointer in which `*` matches any name and a final `**` matches all nested fields. The first \
assignment that matches a field applies. The new assignment replaces one with the same FIELDS, and is placed before \
the more general ones. `polyarch merge list KEYSPACE` shows the available rules.

With `prefer:3,1`, the concurrent write of server 3 wins, then that of server 1, and otherwise the latest. With \
`prefer:first`, the earliest write that remains wins. If Paris books a seat, Rome books it too, and Paris then \
changes its booking, Rome's booking wins.

If the values have JSON types that a built-in rule does not expect, the rule returns one of them, the same on every \
node.

Repeating an assignment writes nothing.

With --json: {\"gtid\", \"hlc\", \"token\"}

Example:
  polyarch merge add profiles /visits=max")]
    Add {
        /// Keyspace name or id
        keyspace: String,
        /// The assignment
        #[arg(value_name = "FIELDS=RULE", value_parser = parse_rule)]
        rule: FieldRule,
        /// Accept a custom rule in Rust that fails the rule check, and skip the warning for a rule in Lua
        #[arg(long)]
        accept_unlawful: bool,
        /// Print one JSON object
        #[arg(long)]
        json: bool,
    },
    Convert(Convert),
    /// Remove one assignment from a document keyspace. Of a rule and a declaration, the rule is removed first
    #[command(after_help = "With --json: {\"gtid\", \"hlc\", \"token\"}\n\n\
        Example:\n  polyarch merge remove profiles /visits")]
    Remove {
        /// Keyspace name or id
        keyspace: String,
        /// The pattern of the assignment
        fields: String,
        /// Print one JSON object
        #[arg(long)]
        json: bool,
    },
    /// Replace all assignments of a document keyspace
    #[command(after_help = "\
Each rule has the form FIELDS=RULE. FIELDS is a JSON Pointer in which `*` matches any name and a final `**` matches all \
nested fields. The first matching rule applies. A field without a rule keeps all concurrent values, and reads return the \
latest. `polyarch merge list KEYSPACE` shows the available rules.

Forms are assignments too, such as /stock=@sum, so the command also replaces them. Types stay, unless you name another \
for their path; `polyarch keyspace type` removes one. The command replaces only the assignments that its node has, and names those that it removes. `polyarch merge add` keeps them.

A custom rule in Rust must pass `polyarch merge check`. For a rule in Lua, a finding is only a warning.

With --json: {\"gtid\", \"hlc\", \"token\"}

Example:
  polyarch merge set profiles '/tags=union' '/visits=max' '/address/**=lww'")]
    Set {
        /// Keyspace name or id
        keyspace: String,
        /// The rules in order of precedence; omit them to remove all rules
        #[arg(value_name = "FIELDS=RULE", value_parser = parse_rule)]
        rules: Vec<FieldRule>,
        /// Accept custom rules in Rust that fail the rule check, and skip the warnings for rules in Lua
        #[arg(long)]
        accept_unlawful: bool,
        /// Print one JSON object
        #[arg(long)]
        json: bool,
    },
    /// Show the assignments of a keyspace and whether all members apply them, or the stored rules
    #[command(after_help = "\
With --json: {\"rules\": [{\"fields\", \"rule\", \"unlawful\"}], \"version\", \"hash\", \
\"not_applied\": [{\"rule\", \"members\"}], \"known\", \"merged\", \"required\"}

Without a keyspace, each line has a stored rule, the write that defined it, and the keyspaces that use it. With --json: \
{\"name\", \"version\", \"source\", \"samples\", \"keyspaces\"}

Example:
  polyarch merge list profiles")]
    List {
        /// Keyspace name or id
        keyspace: Option<String>,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
}

#[derive(Serialize)]
struct AssignmentsObject<'a> {
    #[serde(flatten)]
    rules: FieldRulesObject,
    required: &'a [String],
}

fn parse_rule(text: &str) -> Result<FieldRule, String> {
    let (pattern, rule) = text.rsplit_once('=').ok_or("expected FIELDS=RULE, as in /tags=union")?;
    let _: polyarch_crdt::merge::PathPattern =
        pattern.parse().map_err(|error: polyarch_crdt::merge::PatternError| error.to_string())?;
    if Form::is_named_by(rule) && FieldRule::new(pattern, rule).value_type().is_none() {
        rule.parse::<Form>().map_err(|error| error.to_string())?;
    }
    Ok(FieldRule::new(pattern, rule))
}

impl Merge {
    pub(crate) fn run(self, connection: ConnectionArguments) -> Result<(), Failure> {
        match self {
            Self::Define(define) => define.run(connection),
            Self::Try(trial) => trial.run(connection),
            Self::Check(check) => check.run(connection),
            Self::Show(show) => show.run(connection),
            Self::Undefine(undefine) => undefine.run(connection),
            Self::Add { keyspace, rule, accept_unlawful, json } => connection.run(async |connection| {
                let rule = FieldRule { is_unlawful: accept_unlawful, ..rule };
                let add = async |client: &Client| {
                    let written = client.add_field_rule(&keyspace, rule.clone()).await?;
                    print_warnings(client, &keyspace, &[rule]).await;
                    Ok(written)
                };
                let (written, removed) = removed_by(&connection.client, &keyspace, add).await?;
                if let Some(removed) = removed {
                    note(&format!("the assignment replaces {removed}"));
                }
                print_written(&written, json)
            }),
            Self::Convert(convert) => connection.run(async |connection| convert.run(&connection.bulk_client()).await),
            Self::Remove { keyspace, fields, json } => connection.run(async |connection| {
                print_written(&connection.client.remove_field_rule(&keyspace, &fields).await?, json)
            }),
            Self::Set { keyspace, mut rules, accept_unlawful, json } => connection.run(async |connection| {
                // The node clears the flag of rules that pass the check.
                rules.iter_mut().for_each(|rule| rule.is_unlawful = accept_unlawful);
                let set = async |client: &Client| {
                    let held = client.field_rules(&keyspace).await?.rules.rules;
                    let is_type = |rule: &FieldRule| rule.value_type().is_some() || rule.removes_type();
                    let is_named = |old: &FieldRule| rules.iter().any(|new| is_type(new) && new.pattern == old.pattern);
                    let kept = held.into_iter().filter(|old| is_type(old) && !is_named(old));
                    let all = FieldRules { rules: rules.iter().cloned().chain(kept).collect() };
                    let written = client.set_field_rules(&keyspace, all).await?;
                    print_warnings(client, &keyspace, &rules).await;
                    Ok(written)
                };
                let (written, removed) = removed_by(&connection.client, &keyspace, set).await?;
                if let Some(removed) = removed {
                    note(&format!(
                        "removed {removed}; `merge set` replaces all rules and forms, and `merge add` only one"
                    ));
                }
                print_written(&written, json)
            }),
            Self::List { keyspace, json } => connection.run(async |connection| match keyspace {
                Some(keyspace) => list(&connection.client, &keyspace, json).await,
                None => lua_rules::list_stored(&connection.client, json).await,
            }),
        }
    }
}

/// Checks newly assigned rules with the values of their fields.
async fn print_warnings(client: &Client, keyspace: &str, assignments: &[FieldRule]) {
    let checked = assignments.iter().filter(|one| !one.is_unlawful && !one.is_declaration() && !is_built_in(&one.rule));
    for rule in checked.map(|one| &one.rule).collect::<BTreeSet<_>>() {
        // The assignment has succeeded, so another error does not fail the command.
        if let Err(Error::Refused(Refusal::Unlawful(finding))) = client.check_merge_rule(rule, Some(keyspace)).await {
            warn(&finding);
        }
    }
}

/// Changes the assignments of a keyspace, and also returns those that are gone, as `FIELDS=RULE`. After a change of a
/// declaration, it notes how many documents need converting.
async fn removed_by(
    client: &Client,
    keyspace: &str,
    change: impl AsyncFnOnce(&Client) -> Result<Written, Error>,
) -> Result<(Written, Option<String>), Failure> {
    let session = client.session();
    let before = session.field_rules(keyspace).await?.rules;
    let written = change(&session).await?;
    let after =
        session.field_rules(keyspace).await.map_err(|error| Failure::from(error).after("the write succeeded"))?;
    let is_form = |rule: &FieldRule| rule.is_declaration() && rule.value_type().is_none();
    for new in after.rules.missing_from(&before).filter(|new| new.value_type().is_some()) {
        super::types::note_misfits(keyspace, &new.pattern, &session.misfits(keyspace, &new.pattern).await?);
    }
    if after.rules.missing_from(&before).chain(before.missing_from(&after.rules)).any(is_form) {
        note_unconverted(&session, keyspace).await;
    }
    let text = |rule: &FieldRule| format!("`{}={}`", escaped(rule.pattern.as_bytes()), rule.rule);
    let removed: Vec<String> = before.missing_from(&after.rules).map(text).collect();
    Ok((written, (!removed.is_empty()).then(|| removed.join(", "))))
}

async fn list(client: &Client, keyspace: &str, json: bool) -> Result<(), Failure> {
    let view = client.field_rules(keyspace).await?;
    let required = if_available(client.required(keyspace).await)?;
    let mut output = Output::stdout();
    if json {
        output.json(&AssignmentsObject { rules: FieldRulesObject::from(&view), required: &required })?;
        return output.flush();
    }
    for rule in &view.rules.rules {
        let mark = if rule.is_unlawful { "\t(accepted although it fails the rule check)" } else { "" };
        let (pattern, name) = (output.cell(&rule.pattern), output.cell(&rule.rule));
        output.line(format_args!("{pattern}\t{name}{mark}"))?;
    }
    if !required.is_empty() {
        output.line(format_args!("required fields: {}", super::required::listed(&required)))?;
    }
    for (rule, members) in &view.disagreements {
        let members: Vec<String> = members.iter().map(u32::to_string).collect();
        output.line(format_args!(
            "`{rule}` is disabled: it is missing or has a different version on members {}",
            members.join(", ")
        ))?;
    }
    output.line(format_args!("rules available on this node: {}", view.known.join(", ")))?;
    output.line(format_args!("fields merged by a rule since the node started: {}", view.merged))?;
    output.flush()
}
