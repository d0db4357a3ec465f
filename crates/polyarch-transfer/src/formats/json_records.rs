//! Readers for the JSON formats of `import`.

use std::io::BufRead;

use polyarch_model::text::plural;
use serde::Deserialize;
use serde_json::value::RawValue;

use super::consul::ConsulReader;
use super::mongodb::unwrapped_key;
use super::source::{Selection, Sink};
use crate::error::InputError;
use crate::json::input::{Content, Entry, ImportLine, checked_key, from_base64};
use crate::json::redis::RedisLine;
use crate::json::scanner::{Piece, Scanner};
use crate::text::quoted;

/// Common names of the field that identifies a document.
pub(super) const ID_FIELDS: [&str; 4] = ["_id", "id", "Id", "ID"];

const CONSUL_AS_OBJECTS: &str = "the file looks like a Consul export, but its values are not decoded from Base64; \
    omit --key-field and --value-field to decode them";

/// Reads JSON Lines or an array. The first object shows whether the file is a Consul export.
pub(super) fn objects(
    mut scanner: Scanner<impl BufRead>,
    selection: &Selection,
    sink: &mut impl Sink,
) -> Result<(), InputError> {
    let mut number = 0;
    let mut consul = None;
    scanner.items(|piece| {
        if !piece.bytes.starts_with(b"{") {
            let found = quoted(&piece.bytes);
            return Err(
                piece.error(format_args!("expected an object such as {{\"key\": .., \"value\": ..}}, found {found}"))
            );
        }
        number += 1;
        if number == 1 && ConsulReader::recognizes(&piece) {
            if selection.is_default() {
                consul = Some(ConsulReader::new(sink));
            } else {
                sink.note(CONSUL_AS_OBJECTS.to_owned());
            }
        }
        match &mut consul {
            Some(consul) => consul.read(&piece, sink),
            None if selection.is_default() => sink.record(piece.line, record(&piece)?),
            None => sink.record(piece.line, selected(&piece, selection, number)?),
        }
    })?;
    if let Some(consul) = consul {
        consul.finish(sink);
    }
    Ok(())
}

/// Reads the output of `consul kv export`.
pub(super) fn consul(mut scanner: Scanner<impl BufRead>, sink: &mut impl Sink) -> Result<(), InputError> {
    let mut reader = ConsulReader::new(sink);
    scanner.items(|piece| reader.read(&piece, sink))?;
    reader.finish(sink);
    Ok(())
}

fn record(piece: &Piece) -> Result<Entry, InputError> {
    match piece.parse::<ImportLine<'_>>() {
        Ok(line) => line.into_entry().map_err(|cause| piece.error(cause)),
        Err(_) if member(piece, RedisLine::TYPE_FIELD).is_ok_and(|found| found.is_some()) => {
            piece.parse::<RedisLine>()?.into_page().map(Entry::Redis).map_err(|cause| piece.error(cause))
        }
        Err(mut error) if error.cause.starts_with("unknown field") => {
            // A later syntax error can be why the line was not recognized as a Redis key.
            piece.parse::<&RawValue>()?;
            error.cause.truncate(error.cause.rfind(", expected one of").unwrap_or(error.cause.len()));
            let is_there = |name: &&str| member(piece, name).is_ok_and(|found| found.is_some());
            let field = ID_FIELDS.into_iter().chain(["key"]).find(is_there).unwrap_or("NAME");
            Err(error.hint(format_args!(
                "a record is {{\"key\": .., \"value\": ..}}. Use --key-field {field} to import each object as a document, \
                 and add --value-field NAME to import only one of its fields"
            )))
        }
        Err(error) => Err(error),
    }
}

/// Reads a plain object, of which the user selected the key.
fn selected(piece: &Piece, selection: &Selection, number: u64) -> Result<Entry, InputError> {
    let object: &RawValue = piece.parse()?;
    let field = |name: &str| match member(piece, name)? {
        Some(value) => {
            content(&value).map_err(|error| piece.error(format_args!("field {}: {}", quoted(name), error.cause)))
        }
        None => Err(piece.error(format_args!("the object has no field {}", quoted(name)))),
    };
    let part = |name| checked_key(unwrapped_key(field(name)?)).map_err(|cause| piece.error(cause));
    let key = selection.key(&selection.key_names().map(part).collect::<Result<Vec<_>, _>>()?, number);
    let value = match selection.value_name() {
        Some(name) => literal(field(name)?),
        None => Content::of(object).map_err(|cause| piece.error(cause))?,
    };
    Ok(Entry::new(key, value))
}

/// Keeps a string from being parsed as a document, which would turn `"12345"` into a number.
fn literal(content: Content) -> Content {
    match content {
        Content::Text(text) => Content::String(text),
        other => other,
    }
}

/// The value of an object's member. Fails if several have the name.
fn member(object: &Piece, wanted: &str) -> Result<Option<Piece>, InputError> {
    let mut found = None;
    let scanned = Scanner::new(&object.bytes[..]).object(|scanner, name| {
        let value = scanner.value()?;
        if name == wanted && found.replace(value).is_some() {
            return Err(object.error(format_args!("the object has several fields named {}", quoted(wanted))));
        }
        Ok(())
    });
    scanned.map(|()| found).map_err(|error: InputError| object.error(error.cause))
}

fn content(piece: &Piece) -> Result<Content, InputError> {
    Content::of(piece.parse()?).map_err(|cause| piece.error(cause))
}

/// Reads objects whose member names are the keys.
pub(super) fn map(mut scanner: Scanner<impl BufRead>, sink: &mut impl Sink) -> Result<(), InputError> {
    sink.note("reading a JSON object as a map of keys to values".to_owned());
    let mut has_noted = false;
    while scanner.peek()?.is_some() {
        scanner.object(|scanner, name| {
            let line = scanner.line();
            let key = checked_key(Content::Text(name.into())).map_err(|cause| InputError::new(line, cause))?;
            let in_key =
                |error: InputError| InputError { cause: format!("key {}: {}", quoted(&key), error.cause), ..error };
            let piece = scanner.value()?;
            let value = content(&piece).map_err(in_key)?;
            if !has_noted && is_collection(&piece) {
                has_noted = true;
                sink.note(format!(
                    "{} looks like a collection, as in a Firebase export, and becomes one value. To import its \
                     members, extract it first, as with `jq .NAME`",
                    quoted(&key)
                ));
            }
            sink.record(line, Entry::new(key, literal(value)))
        })?;
    }
    Ok(())
}

/// Whether all members of a value are objects, and they are several or have the ids that Firebase generates.
fn is_collection(piece: &Piece) -> bool {
    const MEMBERS_MIN: usize = 5;
    let mut members = 0;
    let mut has_ids = false;
    let scanned = Scanner::new(&piece.bytes[..]).object(|scanner, name| {
        members += 1;
        has_ids |= name.starts_with('-');
        if scanner.value()?.bytes.starts_with(b"{") { Ok(()) } else { Err(piece.error("not an object")) }
    });
    scanned.is_ok() && (has_ids || members >= MEMBERS_MIN)
}

/// Reads the output of `etcdctl get --write-out json`.
pub(super) fn etcd(mut scanner: Scanner<impl BufRead>, sink: &mut impl Sink) -> Result<(), InputError> {
    #[derive(Deserialize)]
    struct Pair {
        key: String,
        // etcd omits an empty value.
        #[serde(default)]
        value: String,
    }
    let entry = |Pair { key, value }| {
        let key = checked_key(Content::Text(from_base64("key", &key)?))?;
        Ok::<_, String>(Entry::new(key, Content::Text(from_base64("value", &value)?)))
    };
    sink.note("reading an etcd dump; revisions and leases are not imported".to_owned());
    let mut is_partial = false;
    while scanner.peek()?.is_some() {
        scanner.object(|scanner, name| match name.as_str() {
            "kvs" => scanner.array(|scanner| {
                let piece = scanner.value()?;
                sink.record(piece.line, entry(piece.parse()?).map_err(|cause| piece.error(cause))?)
            }),
            "more" => scanner.value()?.parse().map(|more| is_partial = more),
            "header" | "count" => scanner.value().map(drop),
            _ => Err(unexpected(scanner.line(), &name, "an etcd dump")),
        })?;
    }
    if is_partial && sink.needs_all_keys() {
        return Err(InputError::new(scanner.line(), "the dump has \"more\": true, and --prune needs all keys"));
    }
    if is_partial {
        sink.note("the dump has \"more\": true, so it contains only a part of the requested keys".to_owned());
    }
    Ok(())
}

/// Reads the response to CouchDB's `_all_docs?include_docs=true`.
pub(super) fn couchdb(mut scanner: Scanner<impl BufRead>, sink: &mut impl Sink) -> Result<(), InputError> {
    sink.note("reading a CouchDB dump".to_owned());
    let mut absent = 0;
    let mut designs = 0;
    let mut present = 0;
    let mut total = 0;
    while scanner.peek()?.is_some() {
        scanner.object(|scanner, name| match name.as_str() {
            "rows" => scanner.array(|scanner| {
                let piece = scanner.value()?;
                let mut entry = couchdb_row(&piece)?;
                absent += u64::from(entry.is_none());
                present += u64::from(entry.is_some());
                designs += u64::from(entry.take_if(|entry| entry.key().starts_with(b"_design/")).is_some());
                entry.map_or(Ok(()), |entry| sink.record(piece.line, entry))
            }),
            "total_rows" => scanner.value().map(|piece| total = piece.parse::<u64>().unwrap_or(0)),
            "offset" | "update_seq" => scanner.value().map(drop),
            _ => Err(unexpected(scanner.line(), &name, "a CouchDB dump")),
        })?;
    }
    if present < total && sink.needs_all_keys() {
        let cause = format!("the dump has {present} of {total} rows, and --prune needs all keys");
        return Err(InputError::new(scanner.line(), cause));
    }
    if designs > 0 {
        sink.note(format!("skipped {} under `_design/`, with views instead of data", plural(designs, "document")));
    }
    if absent > 0 {
        sink.note(format!("skipped {} of deleted or missing documents", plural(absent, "row")));
    }
    Ok(())
}

/// `None` for the row of a deleted or missing document.
fn couchdb_row(piece: &Piece) -> Result<Option<Entry>, InputError> {
    #[derive(Deserialize)]
    struct Row<'a> {
        id: Option<String>,
        #[serde(borrow)]
        doc: Option<&'a RawValue>,
        error: Option<String>,
    }
    let entry =
        |id: String, doc| Ok::<_, String>(Entry::new(checked_key(Content::Text(id.into()))?, Content::of(doc)?));
    match piece.parse()? {
        Row { id: Some(id), doc: Some(doc), .. } => entry(id, doc).map(Some).map_err(|cause| piece.error(cause)),
        Row { error: Some(_), .. } => Ok(None),
        Row { id: None, .. } => Err(piece.error("the row has no `id`")),
        // The `doc` of a deleted document is null.
        _ if member(piece, "doc")?.is_some() => Ok(None),
        _ => Err(piece.error("the row has no `doc`").hint("request the dump with `_all_docs?include_docs=true`")),
    }
}

fn unexpected(line: u64, name: &str, format: &str) -> InputError {
    InputError::new(line, format_args!("{format} has no field {}", quoted(name)))
}
