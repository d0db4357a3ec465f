//! `polyarch keyspace type`.

use std::collections::BTreeMap;
use std::path::Path;

use clap::Args;
use polyarch_client::{Client, Misfits, ValueType};
use polyarch_crdt::document::UnknownType;
use serde::Serialize;

use super::filter::parse_path;
use crate::commands::spinner;
use crate::failure::Failure;
use crate::terminal::{Output, counted, escaped, note, printable_line, quoted, shell_word};

/// Declare, remove or list the types of paths in a document keyspace
#[derive(Debug, Args)]
#[command(after_help = "\
A type changes no stored value. Writes of other values are rejected, except for null, and queries compare by the type:
  number, integer  a JSON number or a decimal string, by its exact value
  time             RFC 3339 with an offset, or a date, as an instant
  text             a string, without case and accents
  string, boolean  that JSON type

Under time, a date sorts as midnight in UTC. Under text, Ærø equals aero, but letters such as й and и differ. No \
language's own order applies.

The command counts the stored documents that do not fit, and prints all types of the keyspace. You can also declare \
types in a schema file, with `set_type` in the clients, and on the page \"Structure\" of the console.

With --json: {\"types\": {PATH: TYPE}, \"misfits\": {PATH: {\"count\", \"keys\"}}}

Examples:
  polyarch keyspace type orders /total=number /created=time '/items/*/qty=integer'
  polyarch keyspace type orders --remove /total")]
pub(crate) struct TypeCommand {
    /// Keyspace name or id
    keyspace: String,
    /// A JSON Pointer, in which * is any element or field, and its type
    #[arg(value_name = "PATH=TYPE", value_parser = parse_declaration)]
    declarations: Vec<(String, ValueType)>,
    /// Remove the type of this path. Can be repeated
    #[arg(long, value_name = "PATH", value_parser = parse_path)]
    remove: Vec<String>,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

#[derive(Serialize)]
struct TypesObject<'a> {
    types: BTreeMap<&'a str, &'static str>,
    misfits: BTreeMap<&'a str, MisfitsObject>,
}

#[derive(Serialize)]
struct MisfitsObject {
    count: u64,
    keys: Vec<String>,
}

impl TypeCommand {
    pub(super) async fn run(self, client: &Client) -> Result<(), Failure> {
        let session = client.session();
        let before = session.types(&self.keyspace).await?;
        if let Some(path) = self.remove.iter().find(|path| before.iter().all(|(own, _)| own != *path)) {
            return Err(Failure::not_found(format_args!("{} has no type, so nothing was changed", quoted(path))));
        }
        for path in &self.remove {
            session.set_type(&self.keyspace, path, None).await?;
        }
        let mut misfits = BTreeMap::new();
        for (path, declared) in &self.declarations {
            let progress = spinner("types");
            progress.set_position(misfits.len() as u64);
            let found = session.set_type(&self.keyspace, path, Some(*declared)).await?;
            progress.finish_and_clear();
            note_misfits(&self.keyspace, path, &found);
            let keys = found.keys.iter().map(|key| escaped(key)).collect();
            misfits.insert(path.as_str(), MisfitsObject { count: found.count, keys });
        }
        let types = session.types(&self.keyspace).await?;
        let mut output = Output::stdout();
        if self.json {
            let types = types.iter().map(|(path, declared)| (path.as_str(), declared.as_str())).collect();
            output.json(&TypesObject { types, misfits })?;
        } else {
            for (path, declared) in &types {
                output.line(format_args!("{}\t{declared}", output.cell(path)))?;
            }
        }
        output.flush()
    }
}

pub(super) fn note_misfits(keyspace: &str, path: &str, misfits: &Misfits) {
    if misfits.count == 0 {
        return;
    }
    let keys: Vec<String> = misfits.keys.iter().map(quoted).collect();
    let mistyped = shell_word(Path::new(&format!("{path} mistyped")));
    note(&printable_line(&format!(
        "`{path}` does not fit its type in {}, such as {}; `polyarch find {keyspace} {mistyped}` lists them, and \
         `polyarch update {keyspace} {mistyped} --convert {}` repairs them",
        counted(misfits.count, "document"),
        keys.join(", "),
        shell_word(Path::new(path))
    )));
}

fn parse_declaration(text: &str) -> Result<(String, ValueType), String> {
    let (path, name) = text.rsplit_once('=').ok_or("expected PATH=TYPE, as in /total=number")?;
    Ok((parse_path(path)?, name.parse().map_err(|error: UnknownType| error.to_string())?))
}
