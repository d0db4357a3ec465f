//! `polyarch merge`: list and set the merge rules of document fields.

use clap::Subcommand;
use polyarch_client::{FieldRule, FieldRules};

use crate::commands::print_written;
use crate::connection::ConnectionArguments;
use crate::failure::Failure;
use crate::json::FieldRulesObject;
use crate::terminal::Output;

/// List, set and check the merge rules of document fields
#[derive(Debug, Subcommand)]
pub(crate) enum Merge {
    /// Replace the merge rules of a document keyspace
    #[command(after_help = "\
Each rule has the form FIELDS=RULE. FIELDS is a JSON Pointer in which `*` matches any name and a final `**` matches all \
nested fields. The first matching rule applies. A field without a rule keeps all concurrent values, and reads return the \
latest. `polyarch merge list` shows the available rules.

Each rule must pass a convergence check. A rule that could leave nodes with different documents is rejected with a \
counterexample.

With --json: {\"gtid\", \"hlc\", \"token\"}

Example:
  polyarch merge set profiles '/tags=union' '/visits=max' '/address/**=lww'")]
    Set {
        /// Keyspace name or id
        keyspace: String,
        /// The rules in order of precedence; omit them to remove all rules
        #[arg(value_name = "FIELDS=RULE", value_parser = parse_rule)]
        rules: Vec<FieldRule>,
        /// Accept rules that fail the convergence check; nodes may then return different documents permanently
        #[arg(long)]
        accept_unlawful: bool,
        /// Print one JSON object
        #[arg(long)]
        json: bool,
    },
    /// Show the rules of a keyspace, and whether all members apply them
    #[command(after_help = "With --json: {\"rules\": [{\"fields\", \"rule\", \"unlawful\"}], \"version\", \"hash\", \
        \"not_applied\": [{\"rule\", \"members\"}], \"known\", \"merged\"}\n\n\
        Example:\n  polyarch merge list profiles")]
    List {
        /// Keyspace name or id
        keyspace: String,
        /// Print one JSON object
        #[arg(long)]
        json: bool,
    },
    /// Run the convergence check on a rule; the exit status is 3 if it finds a counterexample
    #[command(after_help = "Example:\n  polyarch merge check stock --keyspace products")]
    Check {
        /// The rule's name
        rule: String,
        /// Also test with values from this keyspace
        #[arg(long)]
        keyspace: Option<String>,
    },
}

fn parse_rule(text: &str) -> Result<FieldRule, String> {
    let (pattern, rule) = text.rsplit_once('=').ok_or("expected FIELDS=RULE, as in /tags=union")?;
    let _: polyarch_crdt::merge::PathPattern =
        pattern.parse().map_err(|error: polyarch_crdt::merge::PatternError| error.to_string())?;
    Ok(FieldRule { pattern: pattern.to_owned(), rule: rule.to_owned(), is_unlawful: false })
}

impl Merge {
    pub(crate) fn run(self, connection: ConnectionArguments) -> Result<(), Failure> {
        match self {
            Self::Set { keyspace, mut rules, accept_unlawful, json } => connection.run(async |connection| {
                // The node clears the flag of rules that pass the check.
                rules.iter_mut().for_each(|rule| rule.is_unlawful = accept_unlawful);
                let written = connection.client.set_field_rules(&keyspace, FieldRules { rules }).await?;
                print_written(&written, json)
            }),
            Self::List { keyspace, json } => connection.run(async |connection| {
                let view = connection.client.field_rules(&keyspace).await?;
                let mut output = Output::stdout();
                if json {
                    output.json(&FieldRulesObject::from(&view))?;
                    return output.flush();
                }
                for rule in &view.rules.rules {
                    let mark =
                        if rule.is_unlawful { "\t(accepted although it fails the convergence check)" } else { "" };
                    let (pattern, name) = (output.cell(&rule.pattern), output.cell(&rule.rule));
                    output.line(format_args!("{pattern}\t{name}{mark}"))?;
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
            }),
            Self::Check { rule, keyspace } => connection.run(async |connection| {
                connection.client.check_merge_rule(&rule, keyspace.as_deref()).await?;
                let mut output = Output::stdout();
                output.line(format_args!("`{rule}` passed the convergence check: no counterexample was found"))?;
                output.flush()
            }),
        }
    }
}
