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

The command checks the file and the limits before its first change. The file is TOML, with a table [keyspaces.NAME] \
for each keyspace:
  kind, certified        as in `keyspace create`; an existing keyspace must have the same values
  id_increment, id_span  likewise, but the increment is 16 by default, also with a span
  strict                 true makes the keyspace strict
  require                the required fields, as in [\"/customer\", \"/items/*/id\"]
  indexes                the paths of each index, as in [[\"/customer\", \"/created\"]]
  max_bytes              the size limit of a Redis database
  history                as in { into = \"order-history\", keep = \"400d\" }
  guards.NAME            a table with the lists when, protect, becomes and except

The table [keyspaces.NAME.fields] has a line for each pattern, as in `\"/items/*/qty\" = { type = \"integer\", merge \
= \"sum\" }`. A specific pattern takes precedence over a general one.
  type             number, integer, time, text, string or boolean
  merge            a form: sum, set, list:ID or whole
  rule             a merge rule
  accept_unlawful  true accepts a custom rule in Rust that fails the rule check

A table [rules.NAME] defines a merge rule in Lua. In [rules], `NAME = \"FILE\"` is short for a table with only \
`file`.
  file     a file with the source, relative to the schema file
  source   the source itself
  samples  JSON texts for the rule check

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

To get the JSON Schema of a model, save the result of one of these calls:
  Rust        schemars::schema_for!(Product)
  Python      polyarch.json_schema(Product)
  JavaScript  z.toJSONSchema(Product, { io: 'input' })

An enum with fields, any other union with an object, and Rust's `Duration` get the form whole, so that variants \
never mix. A set without bounds on its size gets the form set. A recursive type is declared for three levels, and is \
whole below them.

In an object that merges by fields, a field without a default is required. After `ensure`, a removal also wins over a \
concurrent edit that sets all required fields.

A field with a name such as `updated_at`, `updatedBy` or `last_modified` gets the rule lww in a new keyspace, because \
every edit sets it. `x-rule: keep` keeps its conflicts.

Outside unions, these values get their type: integers, floats, decimals, booleans, and strings with the `format` \
date-time, date or decimal. A time then needs an offset. In Python, a time gets no type if it is a `NaiveDatetime`, or if \
its default has no offset, as with `datetime.now`.

Annotations in the model declare the rest:
  x-merge  a form: sum, set, list:ID or whole; nothing is declared inside whole
  x-rule   a merge rule
  x-type   another type, such as text, or no type with any
  x-index  an index: true on a field, or [[\"/a\", \"/b\"]] on its object

A sum must be signed and unbounded, because two sites can both sell the last item. A sum cannot be inside a union or \
a plain array.

Polyarch does not see a validator that compares two fields, so give their object `x-merge: whole`. For a type that \
schemars does not know, write `#[schemars(with = \"String\", extend(\"format\" = \"date-time\"))]`.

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
    if !polyarch_model::cluster::catalog::is_keyspace_name(&keyspace) {
        return Err(Failure::usage(Refusal::KeyspaceName(keyspace)).hint("name the keyspace with --keyspace"));
    }
    let schema = Schema::from_json_schema(&keyspace, &model).map_err(|error| invalid(path, &error))?;
    schema.ignored_annotations().iter().for_each(|warning| crate::terminal::warn(warning));
    print(&schema)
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
