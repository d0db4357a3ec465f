//! `polyarch schema`: the settings of an application's keyspaces as one file.

mod apply;
mod file;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use clap::{Subcommand, ValueEnum as _};
use polyarch_client::{Client, Error, FieldRule, FieldRules, KeyspaceView, Refusal, RuleDefinition, Sequence};
use polyarch_crdt::merge::PathPattern;

pub(crate) use self::apply::ApplyOptions;
use super::keyspace::Kind;
use crate::connection::ConnectionArguments;
use crate::failure::Failure;
use crate::terminal::Output;

#[derive(Debug, Subcommand)]
pub(crate) enum SchemaCommand {
    /// Print the keyspaces, types, declarations, indexes and merge rules as TOML
    #[command(after_help = "\
The file has no data, users or secrets, and no ranges or pins, which name the members of one cluster.

Example:
  polyarch schema export > schema.toml")]
    Export {
        /// Only these keyspaces, and the rules that they use
        #[arg(value_name = "KEYSPACE")]
        keyspaces: Vec<String>,
    },
    /// Create and change keyspaces so that they have the settings of a file
    #[command(after_help = "\
Prints each difference, and converts the documents that need it. It never removes a keyspace, a stored rule or data, and \
can be interrupted and repeated. If stored documents or an unreachable member prevent a step, the others are made, and \
the exit status is 6. A dry run has the same status, except that it tries no conversion.

With --json, one line per difference: {\"change\": \"add\"|\"remove\"|\"convert\", \"keyspace\", \"setting\"}

Examples:
  polyarch schema apply schema.toml --dry-run
  polyarch schema apply schema.toml --prune")]
    Apply {
        /// The schema file, or `-` for standard input
        file: PathBuf,
        #[command(flatten)]
        options: ApplyOptions,
    },
}

/// The settings of a file, or those of a cluster.
#[derive(Default)]
pub(crate) struct Schema {
    keyspaces: BTreeMap<String, KeyspaceSchema>,
    rules: BTreeMap<String, RuleDefinition>,
}

struct KeyspaceSchema {
    kind: Kind,
    is_certified: bool,
    sequence: Sequence,
    max_bytes: Option<u64>,
    required: BTreeSet<String>,
    indexes: BTreeSet<Vec<String>>,
    rules: FieldRules,
}

impl SchemaCommand {
    pub(crate) fn run(self, connection: ConnectionArguments) -> Result<(), Failure> {
        match self {
            Self::Export { keyspaces } => {
                connection.run(async |connection| export(&connection.client, &keyspaces).await)
            }
            Self::Apply { file, options } => {
                let schema = Schema::read(&file)?;
                connection.run(async |connection| schema.apply(&connection.bulk_client(), options).await)
            }
        }
    }
}

async fn export(client: &Client, only: &[String]) -> Result<(), Failure> {
    let mut schema = Schema::of_cluster(client, |name| only.is_empty() || only.contains(name)).await?;
    if let Some(unknown) = only.iter().find(|name| !schema.keyspaces.contains_key(*name)) {
        return Err(Error::Refused(Refusal::UnknownKeyspace(unknown.clone())).into());
    }
    let assigned = schema.keyspaces.values().flat_map(|keyspace| &keyspace.rules.rules);
    schema.rules.retain(|name, _| only.is_empty() || assigned.clone().any(|assignment| assignment.rule == *name));
    let mut output = Output::stdout();
    output.bytes(schema.to_toml().as_bytes())?;
    output.flush()
}

impl Schema {
    async fn of_cluster(client: &Client, is_wanted: impl Fn(&String) -> bool) -> Result<Self, Error> {
        let certified = client.certification().await?.keyspaces;
        let mut schema = Self::default();
        for view in client.keyspaces().await?.into_iter().filter(|view| view.by_name && is_wanted(&view.name)) {
            let keyspace = KeyspaceSchema::of_cluster(client, &view).await?;
            schema
                .keyspaces
                .insert(view.name, KeyspaceSchema { is_certified: certified.contains(&view.id), ..keyspace });
        }
        schema.rules =
            client.stored_merge_rules().await?.into_iter().map(|rule| (rule.name, rule.definition)).collect();
        Ok(schema)
    }
}

impl KeyspaceSchema {
    fn new(kind: Kind) -> Self {
        Self {
            kind,
            is_certified: false,
            sequence: Sequence::default(),
            max_bytes: None,
            required: BTreeSet::new(),
            indexes: BTreeSet::new(),
            rules: FieldRules::default(),
        }
    }

    async fn of_cluster(client: &Client, view: &KeyspaceView) -> Result<Self, Error> {
        let name = &view.name;
        let mut keyspace = Self::new(Kind::from_str(view.kind_name(), false).expect("the kinds are frozen"));
        if keyspace.kind == Kind::Redis {
            keyspace.max_bytes = client.size_limit(name).await?;
        } else {
            keyspace.sequence = client.sequence(name).await?;
        }
        if keyspace.kind == Kind::Doc {
            keyspace.required = client.required(name).await?.into_iter().collect();
            keyspace.indexes = client.indexes(name).await?.into_iter().map(|index| index.paths).collect();
            keyspace.rules = client.field_rules(name).await?.rules;
        }
        Ok(keyspace)
    }

    fn kind_name(&self) -> String {
        format!("{:?}", self.kind).to_lowercase()
    }

    /// The assignments that no earlier one hides. In a file, the more specific pattern always applies.
    fn effective_rules(&self) -> impl Iterator<Item = &FieldRule> {
        let hides = |earlier: &FieldRule, later: &FieldRule| {
            let patterns = earlier.pattern.parse::<PathPattern>().ok().zip(later.pattern.parse().ok());
            earlier.is_alike(later) && patterns.is_some_and(|(outer, inner)| outer.covers(&inner))
        };
        let all = &self.rules.rules;
        all.iter()
            .enumerate()
            .filter(move |(at, rule)| !all[..*at].iter().any(|earlier| hides(earlier, rule)))
            .map(|(_, rule)| rule)
    }
}
