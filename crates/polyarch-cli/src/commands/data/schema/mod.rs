//! `polyarch schema`: the settings of an application's keyspaces as one file.

mod apply;

use std::path::{Path, PathBuf};

use clap::Subcommand;
use polyarch_client::{Client, Error, KeyspaceKind, KeyspaceView, Refusal};
use polyarch_schema::{FILE_BYTES_MAX, KeyspaceSchema, Schema, SchemaError};

pub(crate) use self::apply::{ApplyOptions, apply};
use super::lua_rules::read_source;
use crate::connection::ConnectionArguments;
use crate::failure::Failure;
use crate::terminal::{Output, PathOrStdio, printable_line};

#[derive(Debug, Subcommand)]
pub(crate) enum SchemaCommand {
    /// Print the keyspaces, types, declarations, indexes, guards, histories and merge rules as TOML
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
    /// Print the schema file for the JSON Schema of a program's model
    #[command(after_help = "\
These are the declarations that `ensure` adds in the clients. The command needs no cluster.

Examples:
  polyarch schema derive products.json > schema.toml
  polyarch schema derive model.json --keyspace products | polyarch schema apply -")]
    Derive {
        /// The JSON Schema, or `-` for standard input
        file: PathBuf,
        /// The keyspace [default: the file's name, up to its first dot]
        #[arg(long, value_name = "NAME", required_if_eq("file", "-"))]
        keyspace: Option<String>,
    },
}

impl SchemaCommand {
    pub(crate) fn run(self, connection: ConnectionArguments) -> Result<(), Failure> {
        match self {
            Self::Export { keyspaces } => {
                connection.run(async |connection| export(&connection.client, &keyspaces).await)
            }
            Self::Derive { file, keyspace } => derive(&file, keyspace),
            Self::Apply { file, options } => {
                let schema = read(&file)?;
                connection.run(async |connection| apply(&schema, &connection.bulk_client(), options).await)
            }
        }
    }
}

async fn export(client: &Client, only: &[String]) -> Result<(), Failure> {
    let mut schema = of_cluster(client, |name| only.is_empty() || only.contains(name)).await?;
    if let Some(unknown) = only.iter().find(|name| !schema.keyspaces.contains_key(*name)) {
        return Err(Error::Refused(Refusal::UnknownKeyspace(unknown.clone())).into());
    }
    let assigned = schema.keyspaces.values().flat_map(|keyspace| keyspace.fields.all());
    schema
        .rules
        .retain(|name, _| only.is_empty() || assigned.clone().any(|assignment| assignment.rule() == Some(name)));
    print(&schema)
}

fn print(schema: &Schema) -> Result<(), Failure> {
    let mut output = Output::stdout();
    output.bytes(schema.to_toml().as_bytes())?;
    output.flush()
}

/// Reads and checks a schema file, and the rules that it names.
pub(crate) fn read(path: &Path) -> Result<Schema, Failure> {
    let read_rule =
        |file: &str| read_source(&PathOrStdio::File(path.with_file_name(file))).map_err(Failure::into_message);
    Schema::parse(&read_text(path)?, &read_rule).map_err(|error| match error {
        SchemaError::Source(cause) => Failure::usage(cause),
        error => invalid(path, &error),
    })
}

fn derive(path: &Path, keyspace: Option<String>) -> Result<(), Failure> {
    let model = serde_json::from_str(&read_text(path)?)
        .map_err(|error| invalid(path, &format_args!("invalid JSON: {error}")))?;
    let keyspace = keyspace.unwrap_or_else(|| path.file_prefix().unwrap_or_default().to_string_lossy().to_lowercase());
    if !polyarch_protocol::catalog::is_keyspace_name(&keyspace) {
        return Err(Failure::usage(Refusal::KeyspaceName(keyspace)).hint("name the keyspace with --keyspace"));
    }
    print(&Schema::from_json_schema(&keyspace, &model).map_err(|error| invalid(path, &error))?)
}

fn read_text(path: &Path) -> Result<String, Failure> {
    let (mut input, _) = PathOrStdio::from(path.as_os_str()).open()?;
    polyarch_toml::read_from(&mut input, FILE_BYTES_MAX).map_err(|error| Failure::file(path, &error))
}

fn invalid(path: &Path, cause: &dyn std::fmt::Display) -> Failure {
    Failure::usage(format_args!(
        "{}, {}",
        PathOrStdio::from(path.as_os_str()).name(),
        printable_line(&cause.to_string())
    ))
}

/// It also works with the nodes of older releases.
async fn of_cluster(client: &Client, is_wanted: impl Fn(&String) -> bool) -> Result<Schema, Error> {
    let certified = client.certification().await?.keyspaces;
    let mut schema = Schema::default();
    for view in client.keyspaces().await?.into_iter().filter(|view| view.by_name && is_wanted(&view.name)) {
        let mut keyspace = of_keyspace(client, &view).await?;
        keyspace.is_certified = certified.contains(&view.id);
        schema.keyspaces.insert(view.name, keyspace);
    }
    schema.rules = client.stored_merge_rules().await?.into_iter().map(|rule| (rule.name, rule.definition)).collect();
    Ok(schema)
}

async fn of_keyspace(client: &Client, view: &KeyspaceView) -> Result<KeyspaceSchema, Error> {
    let name = &view.name;
    let mut keyspace = KeyspaceSchema::new((!view.id.is_redis()).then_some(view.kind));
    if view.id.is_redis() {
        keyspace.max_bytes = client.size_limit(name).await?;
    } else {
        keyspace.sequence = client.sequence(name).await?;
        keyspace.is_strict = client.is_strict(name).await?;
    }
    if view.kind == KeyspaceKind::Doc {
        keyspace.controls = super::declarations::if_available(client.controls(name).await)?;
        keyspace.required = client.required(name).await?.into_iter().collect();
        keyspace.indexes = client.indexes(name).await?.into_iter().map(|index| index.paths).collect();
        keyspace.fields = client.field_rules(name).await?.rules.into();
    }
    Ok(keyspace)
}
