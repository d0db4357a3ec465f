//! The output of `polyarch watch --state`.

use polyarch_client::{StateEvent, StateUpdate};
use polyarch_http::json::{KeyText, state_cursor_text};
use serde::Serialize;

use super::record::different_values;
use crate::failure::Failure;
use crate::json::RecordObject;
use crate::terminal::{Output, escaped, note};

/// A line of `--json`.
#[derive(Serialize)]
#[serde(tag = "event", rename_all = "lowercase")]
enum EventObject {
    Reset,
    Keys {
        items: Vec<RecordObject>,
        gone: Vec<KeyText>,
        #[serde(skip_serializing_if = "Option::is_none")]
        order: Option<Vec<KeyText>>,
        cursor: Option<String>,
    },
    Synced {
        cursor: String,
    },
}

pub(super) fn print_json(event: &StateEvent, output: &mut Output) -> Result<(), Failure> {
    match event {
        StateEvent::Reset => output.json(&EventObject::Reset),
        StateEvent::Keys(update) => output.json(&keys_object(update)),
        StateEvent::Synced(cursor) => output.json(&EventObject::Synced { cursor: state_cursor_text(cursor) }),
        _ => Ok(()),
    }
}

pub(super) fn print_text(event: &StateEvent, output: &mut Output) -> Result<(), Failure> {
    match event {
        StateEvent::Reset => output.line("reset"),
        StateEvent::Keys(update) => print_keys(update, output),
        StateEvent::Synced(_) => output.line("synced"),
        _ => Ok(()),
    }
}

fn keys_object(update: &StateUpdate) -> EventObject {
    let mut items = Vec::new();
    let mut gone = Vec::new();
    for (key, record) in &update.keys {
        match record {
            Some(record) => items.push(RecordObject::read(key, record, &update.token)),
            None => gone.push(KeyText::of(key)),
        }
    }
    let order = update.order.as_ref().map(|keys| keys.iter().map(|key| KeyText::of(key)).collect());
    EventObject::Keys { items, gone, order, cursor: update.cursor.as_ref().map(state_cursor_text) }
}

fn print_keys(update: &StateUpdate, output: &mut Output) -> Result<(), Failure> {
    for (key, record) in &update.keys {
        let key = escaped(key);
        let Some(record) = record else {
            output.line(format_args!("gone\t{key}"))?;
            continue;
        };
        let values: Vec<String> = different_values(record).map(escaped).collect();
        output.line(format_args!("key\t{key}\t{}", values.join("\t")))?;
        if !record.conflicts().is_empty() {
            output.flush()?;
            note(&format!("`{key}` has concurrent values; the latest are printed, and --json shows all of them"));
        }
    }
    if let Some(order) = &update.order {
        let keys: Vec<String> = order.iter().map(|key| escaped(key)).collect();
        output.line(format_args!("order\t{}", keys.join("\t")))?;
    }
    Ok(())
}
