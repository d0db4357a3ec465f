//! The values that keys had before their first reverted write, in the format of an export.

use std::collections::BTreeMap;
use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use polyarch_client::SiblingView;
use polyarch_crdt::document::{Required, sums};
use polyarch_crdt::expiry::{self, NEVER};
use polyarch_crdt::{FieldPath, Record, Sibling, counter, document, lww};
use polyarch_protocol::client::RecordView;
use polyarch_protocol::split_element;
use polyarch_redis::{Invocation, Transaction};

use super::cell::Form;
use super::key::{KeyHistory, Records};
use super::replay::{KeyName, Replay};
use crate::commands::data::transfer::database::export::export;
use crate::commands::data::transfer::destination::Destination;
use crate::failure::Failure;
use crate::json::RecordObject;
use crate::json::redis::{RedisLine, RedisPage};
use crate::terminal::PathOrStdio;

/// Writes the file `KEYSPACE.jsonl` for each keyspace of the keys. The file of an earlier run stays.
pub(super) async fn write(directory: &Path, replay: &Replay, names: &[&KeyName]) -> Result<(), Failure> {
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(directory)
        .map_err(|error| Failure::file(directory, &error))?;
    let mut keyspaces = BTreeMap::<usize, Vec<&KeyHistory>>::new();
    for name in names {
        keyspaces.entry(name.0).or_default().push(&replay.keys[*name]);
    }
    for (index, keys) in keyspaces {
        let name = &replay.keyspaces[index].name;
        let mut path = directory.join(format!("{name}.jsonl"));
        let mut number = 1;
        while path.exists() {
            number += 1;
            path = directory.join(format!("{name}.{number}.jsonl"));
        }
        let mut file = Destination::open(PathOrStdio::File(path))?;
        for key in keys {
            if key.form == Form::Redis {
                read_redis(key, |page| file.write(&RedisLine::of(page))).await?;
            } else {
                lines(key, &replay.keyspaces[index].declarations.required).try_for_each(|line| file.write(&line))?;
            }
        }
        file.finish()?;
    }
    Ok(())
}

/// Passes the old value of a Redis key to `visit`, a page at a time.
pub(super) async fn read_redis(
    key: &KeyHistory,
    visit: impl FnMut(&RedisPage) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let run = async |commands: Vec<Invocation>| {
        let mut transaction = Transaction::read_only(key.mistake_ms.unwrap_or(0));
        let run_one = |mut command| {
            let Ok(reply) = transaction.run(Records { history: key, version: |cell| &cell.old }, &mut command);
            reply
        };
        Ok(commands.into_iter().map(run_one).collect())
    };
    export(run, visit).await
}

/// A set has a line for each element.
fn lines(key: &KeyHistory, required: &Required) -> impl Iterator<Item = RecordObject> {
    let at_ms = key.mistake_ms.unwrap_or(0);
    key.cells.iter().filter_map(move |(record_key, cell)| {
        let siblings = shown(key.form, record_key, &cell.old.visible(at_ms), required)?;
        let siblings =
            siblings.into_iter().map(|Sibling { dot, hlc, value }| SiblingView { dot, hlc, value }).collect();
        let deadline_ms = expiry::deadline(&cell.old, at_ms).filter(|deadline_ms| *deadline_ms != NEVER);
        let line = RecordObject::exported_view(&key.key, &RecordView { siblings, context: None });
        Some(line.with_deadlines(std::iter::repeat(deadline_ms)))
    })
}

fn shown(form: Form, record_key: &[u8], record: &Record, required: &Required) -> Option<Vec<Sibling>> {
    let siblings = record.siblings(&FieldPath::opaque());
    let sibling = match form {
        Form::Mv => return (!siblings.is_empty()).then(|| siblings.to_vec()),
        Form::Counter => counter::shown(record)?,
        Form::Set => Sibling { value: split_element(record_key)?.1.to_vec().into(), ..lww(siblings)?.clone() },
        Form::Doc => {
            let show = |record: &Record| document::show(record, |_, siblings| document::latest(siblings));
            // A document that was only a remnant has no other old value.
            let shown = show(&required.split(record).kept).or_else(|| show(&sums::folded(record).0))?;
            Sibling { hlc: shown.last.0, dot: shown.last.1, value: document::text(&shown.value) }
        }
        Form::Lww | Form::Redis => lww(siblings)?.clone(),
    };
    Some(vec![sibling])
}
