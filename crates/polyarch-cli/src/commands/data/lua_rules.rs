//! The subcommands of `polyarch merge` that concern one rule: define, show, try, check and undefine.

use std::ffi::OsStr;

use clap::Args;
use polyarch_client::{Client, Error, Refusal, RuleCheck, RuleDefinition, RuleRef, RuleTrial};
use polyarch_crdt::merge::PREFER_PREFIX;
use polyarch_http::json::{RuleCheckObject, RuleTrialObject, StoredRuleObject};
use serde::Serialize;
use serde_json::Value;

use crate::commands::print_written;
use crate::connection::ConnectionArguments;
use crate::failure::Failure;
use crate::json::WrittenObject;
use crate::terminal::{Output, PathOrStdio, read_bounded, warn};

#[derive(Debug, Args)]
#[command(after_help = "\
The source is a chunk of Lua 5.1. It runs when a read finds a field with different concurrent values. A new \
definition applies to all keyspaces that use the name. The global `candidates` lists the values in the order of \
their GTIDs:
  value      a string, number, boolean, null, array, empty object, or object with the form whole
  server_id  the server that accepted the write
  gtid       the GTID of the write
  hlc        its HLC timestamp, as a string; a later one is greater

If the rule returns a candidate, a read returns exactly the value that was written. The rule can also return a new \
value, but not an object that no candidate has. If the rule returns nothing, the conflict stays open, and a read \
returns the latest value.

JSON's null is the global `null`, which counts as true in a condition. `is_array(value)` distinguishes a candidate's \
`[]` from `{}`. An empty table that the rule creates is `[]`.

Integers above 2^53 compare exactly with each other, and keep their value if the rule returns them. Arithmetic uses \
doubles, and has the same results on x86-64 and arm64. The operator `^` is correctly rounded.

A rule has no clock, no randomness and no `pcall`, and its global variables last for one call. `pairs` and `next` \
return keys in sorted order. A rule can use these functions:
  assert, error, ipairs, next, pairs, select, tonumber, tostring, type, unpack
  string  the whole library
  table   concat, insert, remove, sort
  math    abs, ceil, floor, fmod, max, min, modf, sqrt

A call is limited by its steps instead of its time, so the load of a node changes no result. A slow call delays only \
the later requests of its connection, and other slow calls of its rule.

Any valid source is stored. The command also runs `merge check`, and prints its finding as a warning. The check generates \
only a few simple values, so give the values that the rule is for as samples. Without --sample, a replacement keeps the earlier samples.

With --json: {\"gtid\", \"hlc\", \"token\", \"check\": {\"cases\", \"merged\", \"failed\", \"first_failure\"}, \"warning\"}. \
With a warning, the counts are 0.

Example:
  polyarch merge define stage stage.lua --sample '\"new\"' --sample '\"repaired\"'")]
pub(crate) struct DefineRule {
    /// The rule's name
    rule: String,
    /// The file with the source, or - for standard input
    file: PathOrStdio,
    /// A JSON value that the rule merges; can be repeated
    #[arg(long = "sample", value_name = "JSON", value_parser = parse_value, allow_negative_numbers = true)]
    samples: Vec<Value>,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

#[derive(Serialize)]
struct DefinedObject {
    #[serde(flatten)]
    written: WrittenObject,
    check: RuleCheckObject,
    warning: Option<String>,
}

impl DefineRule {
    pub(super) fn run(self, connection: ConnectionArguments) -> Result<(), Failure> {
        let Self { rule, file, samples, json } = self;
        let source = read_source(&file)?;
        connection.run(async |connection| {
            let draft = RuleRef::Draft { name: &rule, source: &source };
            let (check, warning) = match connection.client.check_rule(draft, &samples, None).await {
                Err(Error::Refused(Refusal::Unlawful(finding))) => (RuleCheck::default(), Some(finding)),
                result => (result?, None),
            };
            let written = connection.client.define_merge_rule(&rule, &source, &samples).await?;
            let mut output = Output::stdout();
            let printed = if json {
                output.json(&DefinedObject { written: WrittenObject::from(&written), check: check.into(), warning })
            } else if let Some(warning) = warning {
                warn(&warning);
                output.line(format_args!("`{rule}` is defined"))
            } else {
                output.line(format_args!("`{rule}` is defined. In the rule check, {check}"))
            };
            printed.and_then(|()| output.flush()).map_err(|failure| failure.after("the write succeeded"))
        })
    }
}

#[derive(Debug, Args)]
#[command(after_help = "With --json: {\"gtid\", \"hlc\", \"token\"}\n\nExample:\n  polyarch merge undefine stage")]
pub(crate) struct UndefineRule {
    /// The rule's name
    rule: String,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

impl UndefineRule {
    pub(super) fn run(self, connection: ConnectionArguments) -> Result<(), Failure> {
        connection
            .run(async |connection| print_written(&connection.client.undefine_merge_rule(&self.rule).await?, self.json))
    }
}

#[derive(Debug, Args)]
#[command(after_help = "With --json: {\"name\", \"version\", \"source\", \"samples\", \"keyspaces\"}\n\n\
    Example:\n  polyarch merge show stage > stage.lua")]
pub(crate) struct ShowRule {
    /// The rule's name
    rule: String,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

impl ShowRule {
    pub(super) fn run(self, connection: ConnectionArguments) -> Result<(), Failure> {
        let Self { rule, json } = self;
        connection.run(async |connection| {
            let found = connection.client.stored_merge_rules().await?.into_iter().find(|view| view.name == rule);
            let view =
                found.ok_or_else(|| Failure::not_found(format_args!("there is no stored merge rule `{rule}`")))?;
            let mut output = Output::stdout();
            if json {
                output.json(&StoredRuleObject::from(view))?;
            } else {
                let source = &view.definition.source;
                output.line(source.strip_suffix('\n').unwrap_or(source))?;
            }
            output.flush()
        })
    }
}

#[derive(Debug, Args)]
#[command(after_help = "\
The values count as concurrent, and the last as the latest. Nothing is written. The exit status is 1 if the rule returns \
nothing, and 3 if it fails.

With --json, the exit status is 0 in both cases: {\"merged\", \"value\", \"failure\"}

Examples:
  polyarch merge try stage '\"new\"' '\"repaired\"'
  polyarch merge try stage.lua '\"new\"' '\"repaired\"'")]
pub(crate) struct TryRule {
    /// The rule's name, or a file whose path has a dot or a slash
    rule: String,
    /// Two or more JSON values
    #[arg(value_name = "JSON", num_args = 2.., required = true, value_parser = parse_value, allow_negative_numbers = true)]
    values: Vec<Value>,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

impl TryRule {
    pub(super) fn run(self, connection: ConnectionArguments) -> Result<(), Failure> {
        let Self { rule, values, json } = self;
        let source = source_of_file(&rule)?;
        connection.run(async |connection| {
            let mut output = Output::stdout();
            match connection.client.try_rule(rule_ref(&rule, source.as_deref()), &values).await? {
                trial if json => output.json(&RuleTrialObject::from(trial))?,
                RuleTrial::Merged(text) => output.line(String::from_utf8_lossy(&text))?,
                RuleTrial::Failed(reason) => {
                    return Err(Failure::refused(format_args!("`{rule}` fails, so the conflict stays open: {reason}")));
                }
                _ => return Err(Failure::not_found(format_args!("`{rule}` returns nothing: the conflict stays open"))),
            }
            output.flush()
        })
    }
}

#[derive(Debug, Args)]
#[command(after_help = "\
The check tries generated values and your samples, so passing it is not a proof. These are its findings:
  not commutative  the result depends on the order of the candidates' GTIDs, as in a concatenation
  not idempotent   the result depends on how often a value was written, as the mean does
  not associative  the result can depend on who wrote a merged value back, as the median does
  reached a limit  a conflict with these values stays open, as after an endless loop
  merged 0 cases   the check has tested nothing; give it samples

`merge define`, `merge add`, `merge set` and `schema apply` print a finding for a rule in Lua as a warning, and \
succeed.

With --json: {\"cases\", \"merged\", \"failed\", \"first_failure\"}

Example:
  polyarch merge check stock --keyspace products")]
pub(crate) struct CheckRule {
    /// The rule's name, or a file whose path has a dot or a slash
    rule: String,
    /// Also test with values of this keyspace's fields that have the rule, or of all if none has it
    #[arg(long)]
    keyspace: Option<String>,
    /// Also test with this JSON value; can be repeated
    #[arg(long = "sample", value_name = "JSON", value_parser = parse_value, allow_negative_numbers = true)]
    samples: Vec<Value>,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

impl CheckRule {
    pub(super) fn run(self, connection: ConnectionArguments) -> Result<(), Failure> {
        let Self { rule, keyspace, samples, json } = self;
        let source = source_of_file(&rule)?;
        connection.run(async |connection| {
            let client = &connection.client;
            let check = client.check_rule(rule_ref(&rule, source.as_deref()), &samples, keyspace.as_deref()).await?;
            let mut output = Output::stdout();
            if json {
                output.json(&RuleCheckObject::from(check))?;
            } else {
                output.line(format_args!("`{rule}` passed the rule check: no counterexample was found"))?;
                output.line(check)?;
            }
            output.flush()
        })
    }
}

/// Prints the name, the defining write and the keyspaces of each stored rule.
pub(super) async fn list_stored(client: &Client, json: bool) -> Result<(), Failure> {
    let mut output = Output::stdout();
    for view in client.stored_merge_rules().await? {
        if json {
            output.json(&StoredRuleObject::from(view))?;
        } else {
            output.line(format_args!("{}\t{}\t{}", view.name, view.version, view.keyspaces.join(",")))?;
        }
    }
    output.flush()
}

fn rule_ref<'a>(name: &'a str, source: Option<&'a str>) -> RuleRef<'a> {
    source.map_or(RuleRef::Named(name), |source| RuleRef::Draft { name, source })
}

/// The source, if the argument is a file. The name of a rule has no dot or slash.
fn source_of_file(argument: &str) -> Result<Option<String>, Failure> {
    let is_file = argument.contains(['.', '/']) && !argument.starts_with(PREFER_PREFIX);
    is_file.then(|| read_source(&OsStr::new(argument).into())).transpose()
}

pub(super) fn read_source(file: &PathOrStdio) -> Result<String, Failure> {
    let unusable = |problem: &dyn std::fmt::Display| Failure::usage(format_args!("{}: {problem}", file.name()));
    let max = RuleDefinition::SOURCE_BYTES_MAX;
    let bytes = read_bounded(file.open()?.0, max).map_err(|error| unusable(&error))?;
    let bytes = bytes.ok_or_else(|| unusable(&format_args!("the source is longer than the limit of {max} bytes")))?;
    // UTF-16 without a byte order mark can be valid UTF-8, with zeros.
    let source = String::from_utf8(bytes).ok().filter(|source| !source.contains('\0'));
    let source = source.ok_or_else(|| unusable(&"the source is not UTF-8 text"))?;
    // Some editors write a byte order mark.
    Ok(source.trim_start_matches('\u{feff}').to_owned())
}

fn parse_value(text: &str) -> Result<Value, String> {
    polyarch_crdt::document::parse(text.as_bytes())
        .map_err(|error| format!("{error}; a string needs its double quotes, as in '\"new\"'"))
}
