//! The events of the commands in a transaction, as Redis names them.

use bytes::Bytes;

use super::EventClass::{self, Generic, Hash, List, Set, SortedSet, Stream};
use super::{EventKind, KeyEvent};
use crate::{Arguments, Transaction};

/// Beyond this size, a transaction has only the events that follow from its changes.
const BYTES_MAX: usize = 16 << 20;

#[derive(Debug)]
pub(crate) struct Recorder {
    database: u8,
    /// The keys that the running command has modified, in order, each with whether it was deleted.
    modified: Vec<(Bytes, bool)>,
    events: Vec<KeyEvent>,
    bytes: usize,
}

impl Transaction {
    /// Records the events of the commands, which run in the database with this number.
    pub fn record_events(&mut self, database: u8) {
        self.recorder = Some(Box::new(Recorder { database, modified: Vec::new(), events: Vec::new(), bytes: 0 }));
    }

    /// The recorded events. `None` if they were not recorded, or are too many.
    pub fn take_events(&mut self) -> Option<Vec<KeyEvent>> {
        self.recorder.take().map(|recorder| recorder.events)
    }

    pub(crate) fn record_modified(&mut self, key: &Bytes) {
        if let Some(recorder) = &mut self.recorder {
            recorder.modified.push((key.clone(), false));
        }
    }

    /// Records that the key that was modified last no longer exists.
    pub(crate) fn record_deleted(&mut self) {
        if let Some((_, is_deleted)) = self.recorder.as_mut().and_then(|recorder| recorder.modified.last_mut()) {
            *is_deleted = true;
        }
    }

    pub(crate) fn record_command(&mut self, args: Arguments<'_>) {
        if let Some(recorder) = &mut self.recorder {
            recorder.finish_command(args);
        }
        self.recorder.take_if(|recorder| recorder.bytes > BYTES_MAX);
    }
}

impl Recorder {
    fn finish_command(&mut self, args: Arguments<'_>) {
        let modified = std::mem::take(&mut self.modified);
        match args.name {
            "flushdb" => {}
            "mset" | "msetnx" => modified.iter().for_each(|(key, _)| self.push(KeyEvent::SET, key)),
            "del" | "unlink" => modified.iter().for_each(|(key, _)| self.push(KeyEvent::DEL, key)),
            _ if modified.is_empty() => {}
            "rename" | "renamenx" => {
                self.push((Generic, "rename_from"), &args.all[1]);
                self.push((Generic, "rename_to"), &args.all[2]);
            }
            "smove" | "lmove" | "blmove" | "rpoplpush" | "brpoplpush" => self.finish_move(args, &modified),
            _ => {
                // Any other command modifies one key.
                let (key, is_deleted) = &modified[modified.len() - 1];
                if let Some(kind) = removal(args) {
                    self.push_removal(kind, key, *is_deleted);
                } else if *is_deleted {
                    self.push(KeyEvent::DEL, key);
                } else {
                    write(args).into_iter().chain(lifetime(args)).for_each(|kind| self.push(kind, key));
                }
            }
        }
    }

    /// A move modifies its source last.
    fn finish_move(&mut self, args: Arguments<'_>, modified: &[(Bytes, bool)]) {
        let source = &args.all[1];
        let target = &args.all[2];
        let is_deleted = modified.last().is_some_and(|(_, is_deleted)| *is_deleted);
        if args.name == "smove" {
            self.push_removal((Set, "srem"), source, is_deleted);
            if modified.iter().any(|(key, _)| key == target) {
                self.push((Set, "sadd"), target);
            }
            return;
        }
        let push = if args.keyword(4) == "right" { "rpush" } else { "lpush" };
        let pop = if args.keyword(3) == "left" { "lpop" } else { "rpop" };
        self.push((List, push), target);
        self.push_removal((List, pop), source, is_deleted);
    }

    fn push_removal(&mut self, kind: EventKind, key: &Bytes, is_deleted: bool) {
        self.push(kind, key);
        if is_deleted {
            self.push(KeyEvent::DEL, key);
        }
    }

    fn push(&mut self, kind: EventKind, key: &Bytes) {
        let event = KeyEvent::new(self.database, kind, key.clone());
        self.bytes += event.bytes();
        self.events.push(event);
    }
}

/// The event of a command that removes elements.
fn removal(args: Arguments<'_>) -> Option<EventKind> {
    let name = args.name;
    // It follows the number of keys, and the keys.
    let end = |count: usize| args.keyword(count + 1 + args.count(count).unwrap_or(0));
    let count = if name.starts_with('b') { 2 } else { 1 };
    Some(match name {
        "hdel" => (Hash, name),
        "srem" | "spop" => (Set, name),
        "lpop" | "rpop" | "lrem" | "ltrim" => (List, name),
        "blpop" | "brpop" => (List, &name[1..]),
        "lmpop" | "blmpop" => (List, if end(count) == "left" { "lpop" } else { "rpop" }),
        "zrem" | "zpopmin" | "zpopmax" | "zremrangebylex" | "zremrangebyrank" | "zremrangebyscore" => (SortedSet, name),
        "bzpopmin" | "bzpopmax" => (SortedSet, &name[1..]),
        "zmpop" | "bzmpop" => (SortedSet, if end(count) == "min" { "zpopmin" } else { "zpopmax" }),
        _ => return None,
    })
}

/// The event of a command that writes a value.
fn write(args: Arguments<'_>) -> Option<EventKind> {
    let name = args.name;
    Some(match name {
        "set" | "setnx" | "setex" | "psetex" | "getset" | "bitop" => KeyEvent::SET,
        "append" | "setrange" | "incrbyfloat" => (EventClass::String, name),
        "incr" | "incrby" | "decr" | "decrby" => (EventClass::String, "incrby"),
        "setbit" | "bitfield" => (EventClass::String, "setbit"),
        "pfadd" | "pfmerge" => (EventClass::String, "pfadd"),
        "copy" => (Generic, "copy_to"),
        "hset" | "hmset" | "hsetnx" => (Hash, "hset"),
        "hincrby" | "hincrbyfloat" => (Hash, name),
        "sadd" | "sdiffstore" | "sinterstore" | "sunionstore" => (Set, name),
        "lpush" | "lpushx" => (List, "lpush"),
        "rpush" | "rpushx" => (List, "rpush"),
        "linsert" | "lset" => (List, name),
        "zadd" if !has_increment(args) => (SortedSet, name),
        "zadd" | "zincrby" => (SortedSet, "zincr"),
        "zdiffstore" | "zinterstore" | "zunionstore" | "zrangestore" => (SortedSet, name),
        "xadd" | "xdel" | "xtrim" => (Stream, name),
        // It modifies a key only by creating the stream.
        "xgroup" => (Stream, "xgroup-create"),
        _ => return None,
    })
}

/// The event of a command that changes a deadline.
fn lifetime(args: Arguments<'_>) -> Option<EventKind> {
    match args.name {
        "set" => ["ex", "px", "exat", "pxat"].iter().any(|time| args.has_option(3, time)).then_some(KeyEvent::EXPIRE),
        "getex" if args.has_option(2, "persist") => Some(KeyEvent::PERSIST),
        "setex" | "psetex" | "getex" | "expire" | "pexpire" | "expireat" | "pexpireat" => Some(KeyEvent::EXPIRE),
        "persist" => Some(KeyEvent::PERSIST),
        _ => None,
    }
}

/// Whether `INCR` is among the options of a `ZADD`, which precede its only score and member.
fn has_increment(args: Arguments<'_>) -> bool {
    let mut options = (2..args.all.len()).take_while(|index| args.float(*index).is_err());
    options.any(|index| args.keyword(index) == "incr")
}
