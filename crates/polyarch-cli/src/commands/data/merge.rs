//! `polyarch merge`: list and set the merge rules of document fields.

use clap::Subcommand;
use polyarch_client::{FieldRule, FieldRules};

use crate::commands::print_written;
use crate::connection::ConnectionArguments;
use crate::failure::Failure;
use crate::json::FieldRulesObject;
use crate::terminal::Output;

/// Show, choose and check the rules by which documents' fields are merged
#[derive(Debug, Subcommand)]
pub(crate) enum Merge {
    /// Give a keyspace of documents its rules, in place of those that it has
    #[command(after_help = "\
A rule is FIELDS=RULE. FIELDS is a JSON Pointer in which `*` is any name, and `**` at the end whatever lies below;
of the rules that match a field the first is for it. Fields without one keep all values, and show the latest.
`polyarch merge list` names the rules that the node knows. Each is checked first: one that would leave nodes with
different documents is refused, with a case that shows it.
With --json: {\"gtid\", \"hlc\", \"token\"}

Example:
  polyarch merge set profiles '/tags=union' '/visits=max' '/address/**=lww'")]
    Set {
        /// The keyspace: its name or id
        keyspace: String,
        /// The rules, in order; none takes all away
        #[arg(value_name = "FIELDS=RULE", value_parser = parse_rule)]
        rules: Vec<FieldRule>,
        /// Take rules that break the law: nodes may show different documents for ever, and `merge list` says so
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
        /// The keyspace: its name or id
        keyspace: String,
        /// Print one JSON object
        #[arg(long)]
        json: bool,
    },
    /// Look for a case in which a rule breaks the law; exit status 3 when there is one
    #[command(after_help = "Example:\n  polyarch merge check stock --keyspace products")]
    Check {
        /// The rule's name
        rule: String,
        /// Also with values of this keyspace
        #[arg(long)]
        keyspace: Option<String>,
    },
}

fn parse_rule(text: &str) -> Result<FieldRule, String> {
    let (pattern, rule) = text.rsplit_once('=').ok_or("write FIELDS=RULE, as in /tags=union")?;
    let _: polyarch_crdt::merge::PathPattern =
        pattern.parse().map_err(|error: polyarch_crdt::merge::PatternError| error.to_string())?;
    Ok(FieldRule { pattern: pattern.to_owned(), rule: rule.to_owned(), is_unlawful: false })
}

impl Merge {
    pub(crate) fn run(self, connection: ConnectionArguments) -> Result<(), Failure> {
        match self {
            Self::Set { keyspace, mut rules, accept_unlawful, json } => connection.run(async |connection| {
                // The node takes the mark from those that do not need it.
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
                    let mark = if rule.is_unlawful { "\t(breaks the law; taken all the same)" } else { "" };
                    output.line(format_args!("{}\t{}{mark}", rule.pattern, rule.rule))?;
                }
                for (rule, members) in &view.disagreements {
                    let members: Vec<String> = members.iter().map(u32::to_string).collect();
                    output.line(format_args!(
                        "`{rule}` is not applied: members {} have it not, or in another version",
                        members.join(", ")
                    ))?;
                }
                output.line(format_args!("rules that this node knows: {}", view.known.join(", ")))?;
                output.line(format_args!("fields shown as a rule made them, since it started: {}", view.merged))?;
                output.flush()
            }),
            Self::Check { rule, keyspace } => connection.run(async |connection| {
                connection.client.check_merge_rule(&rule, keyspace.as_deref()).await?;
                let mut output = Output::stdout();
                output.line(format_args!("no case was found in which `{rule}` breaks the law"))?;
                output.flush()
            }),
        }
    }
}
