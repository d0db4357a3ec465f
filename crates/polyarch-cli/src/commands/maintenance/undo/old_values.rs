//! The values that keys had before their first reverted write, in the format of an export.

use std::collections::BTreeMap;
use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use polyarch_transfer::export;
use polyarch_transfer::json::RedisLine;
use polyarch_undo::{KeyName, Replay};

use crate::commands::data::transfer::destination::Destination;
use crate::failure::Failure;
use crate::json::RecordObject;
use crate::terminal::PathOrStdio;

/// Writes the file `KEYSPACE.jsonl` for each keyspace of the keys. The file of an earlier run stays.
pub(super) async fn write(directory: &Path, replay: &Replay, names: &[&KeyName]) -> Result<(), Failure> {
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(directory)
        .map_err(|error| Failure::file(directory, &error))?;
    let mut keyspaces = BTreeMap::<usize, Vec<&KeyName>>::new();
    for name in names {
        keyspaces.entry(name.0).or_default().push(name);
    }
    for (index, keys) in keyspaces {
        let keyspace = &replay.keyspaces[index];
        let name = &keyspace.name;
        let mut path = directory.join(format!("{name}.jsonl"));
        let mut number = 1;
        while path.exists() {
            number += 1;
            path = directory.join(format!("{name}.{number}.jsonl"));
        }
        let mut file = Destination::open(PathOrStdio::File(path))?;
        for name in keys {
            let key = &replay.keys[name];
            if keyspace.is_redis() {
                let source = |commands| Ok(key.read_old(commands));
                export::local_database(&source, &mut |page| Ok(file.write(&RedisLine::of(page))?)).await?;
            } else {
                for (view, deadline_ms) in key.old_values(&keyspace.declarations.required) {
                    let line = RecordObject::exported_view(&name.1, &view);
                    file.write(&line.with_deadlines(std::iter::repeat(deadline_ms)))?;
                }
            }
        }
        file.finish()?;
    }
    Ok(())
}
