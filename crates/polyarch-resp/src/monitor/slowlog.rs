//! The latest slow commands, for `SLOWLOG` and `LATENCY LATEST`. An entry has a key at most, and never a value.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use polyarch_model::api::redis::DatabaseId;
use polyarch_node::PlacementName;
use polyarch_redis::{Arguments, ErrorReply, Value};

use super::Call;
use crate::session::server::{Client, unknown_subcommand};

/// Above the default of Redis, because a duration here includes the sync of the log and calls to other members.
pub(crate) const THRESHOLD: Duration = Duration::from_millis(100);
pub(crate) const ENTRIES_MAX: usize = 128;
const KEY_BYTES_MAX: usize = 128;

#[derive(Default)]
pub(crate) struct SlowLog {
    /// With their ids, newest first.
    entries: VecDeque<(i64, Entry)>,
    next_id: i64,
}

pub(super) struct Entry {
    unix_seconds: i64,
    duration: Duration,
    command: &'static str,
    database: DatabaseId,
    key: Option<Bytes>,
    arguments: usize,
    peer: SocketAddr,
    client_name: String,
    user: String,
    generation: u32,
    placement: Option<PlacementName>,
}

impl SlowLog {
    pub(super) fn push(&mut self, entry: Entry) {
        self.entries.truncate(ENTRIES_MAX - 1);
        self.entries.push_front((self.next_id, entry));
        self.next_id += 1;
    }

    fn visible_to<'a>(&'a self, client: &'a Client) -> impl Iterator<Item = &'a (i64, Entry)> {
        let is_operator = client.is_operator();
        self.entries.iter().filter(move |(_, entry)| entry.is_visible_to(client, is_operator))
    }
}

impl Entry {
    pub(super) fn new(call: &Call, duration: Duration, client: &Client) -> Self {
        let (user, generation) = client.identity();
        Self {
            unix_seconds: SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs() as i64,
            duration,
            command: call.spec.name,
            database: call.database,
            key: call.key.as_ref().map(|key| Bytes::copy_from_slice(&key[..key.len().min(KEY_BYTES_MAX)])),
            arguments: call.arguments,
            peer: client.peer,
            client_name: client.name.clone(),
            user: user.to_owned(),
            generation,
            placement: client.placement().cloned(),
        }
    }

    fn is_visible_to(&self, client: &Client, is_operator: bool) -> bool {
        self.placement.as_ref() == client.placement()
            && (is_operator || (self.user.as_str(), self.generation) == client.identity())
    }

    fn reply(&self, id: i64, client: &Client) -> Value {
        let key = self.key.clone().filter(|key| client.may_read(self.database, key));
        let omitted = self.arguments - usize::from(key.is_some());
        let mut words = vec![Value::bulk(self.command)];
        words.extend(key.map(Value::Bulk));
        if omitted > 0 {
            words.push(Value::bulk(format_args!("... ({omitted} more arguments)")));
        }
        Value::Array(vec![
            Value::Integer(id),
            Value::Integer(self.unix_seconds),
            Value::Integer(self.duration.as_micros() as i64),
            Value::Array(words),
            Value::bulk(self.peer),
            Value::bulk(&self.client_name),
        ])
    }
}

pub(crate) fn slowlog(client: &mut Client, arguments: Arguments<'_>) -> Result<Value, ErrorReply> {
    let mut log = client.gateway.monitoring.slowlog.lock();
    let count = match (arguments.keyword(1).as_str(), &arguments.all[2..]) {
        ("len", []) => return Ok(Value::Integer(log.visible_to(client).count() as i64)),
        ("reset", []) => {
            let is_operator = client.is_operator();
            log.entries.retain(|(_, entry)| !entry.is_visible_to(client, is_operator));
            return Ok(Value::OK);
        }
        ("get", []) => 10,
        ("get", [_]) => match arguments.integer(2) {
            Ok(count @ -1..) => usize::try_from(count).unwrap_or(ENTRIES_MAX),
            _ => return Err(ErrorReply::new("count should be greater than or equal to -1")),
        },
        (known @ ("get" | "len" | "reset"), _) => return Err(ErrorReply::arity(&format!("slowlog|{known}"))),
        _ => return Err(unknown_subcommand(arguments, "GET, LEN and RESET")),
    };
    Ok(Value::Array(log.visible_to(client).take(count).map(|(id, entry)| entry.reply(*id, client)).collect()))
}

/// The only event is `command`, with the latest and the longest duration in the slow log.
pub(crate) fn latency(client: &mut Client, arguments: Arguments<'_>) -> Result<Value, ErrorReply> {
    match (arguments.keyword(1).as_str(), &arguments.all[2..]) {
        ("latest", []) => {}
        ("latest", _) => return Err(ErrorReply::arity("latency|latest")),
        _ => return Err(unknown_subcommand(arguments, "LATEST")),
    }
    let log = client.gateway.monitoring.slowlog.lock();
    let longest = log.visible_to(client).map(|(_, entry)| entry.duration).max().unwrap_or_default();
    let ms = |duration: Duration| Value::Integer(duration.as_millis() as i64);
    let events = log.visible_to(client).take(1).map(|(_, latest)| {
        Value::Array(vec![
            Value::bulk("command"),
            Value::Integer(latest.unix_seconds),
            ms(latest.duration),
            ms(longest),
        ])
    });
    Ok(Value::Array(events.collect()))
}
