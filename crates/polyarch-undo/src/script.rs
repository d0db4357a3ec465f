//! The conditional writes that revert a Redis key. Each is a script, which compares values and then runs commands.

use bytes::Bytes;
use polyarch_crdt::expiry::NEVER;
use polyarch_redis::{HASH, Invocation, Part, Place, SET, parse_integer};

use crate::cell::{Cell, Form, first};
use crate::key::KeyHistory;
use crate::mark;
use crate::plan::{Deadlines, Difference};

/// A script is full at this many commands or bytes.
const COMMANDS_MAX: usize = 1_000;
const BYTES_MAX: usize = 512 << 10;

/// Each command in `ARGV` follows its role, its expected reply and its number of words. It returns 0 at the first read
/// with another reply.
const SOURCE: &str = "\
local at = 1
while at <= #ARGV do
    local role, expected, last = ARGV[at], ARGV[at + 1], at + 2 + ARGV[at + 2]
    local reply = redis.pcall(unpack(ARGV, at + 3, last))
    if role == 'write' then
        if type(reply) == 'table' and reply.err then return reply end
    elseif role == 'absent' then
        if type(reply) == 'string' or type(reply) == 'number' and reply > 0 then return 0 end
    elseif reply ~= expected and (tonumber(reply) == nil or tonumber(reply) ~= tonumber(expected)) then
        return 0
    end
    at = last + 1
end
return 1";

/// Arguments of [`SOURCE`].
#[derive(Default)]
pub(crate) struct Script {
    reads: Vec<Bytes>,
    writes: Vec<Bytes>,
    commands: usize,
    bytes: usize,
}

/// The commands for the string of a key, or for one element.
struct Commands {
    read: &'static str,
    put: &'static str,
    remove: &'static str,
    /// The key, and the name of the element.
    place: Vec<Bytes>,
}

/// Reverts a string, or elements of one hash, set or sorted set, and the deadline.
pub(crate) fn elements(key: &KeyHistory, differences: &[&Difference<'_>], deadlines: Deadlines) -> Vec<Script> {
    let mut scripts = vec![Script::default()];
    // The removals are last, or else they could delete the key and its deadline.
    let (removals, puts): (Vec<&Difference<'_>>, Vec<_>) = differences.iter().partition(|one| one.wanted.is_empty());
    for difference in puts.into_iter().chain(removals) {
        let script = with_room(&mut scripts);
        let commands = Commands::of(&key.key, difference.record_key, difference.cell);
        if let Some(amount) = difference.increment(Form::Redis) {
            script.write(commands.increment(amount, first(&difference.live)));
            continue;
        }
        let live = first(&difference.live).map(|value| if commands.put == "sadd" { "1".into() } else { value.clone() });
        script.expect(commands.with_place(commands.read), live);
        script
            .write(first(&difference.wanted).map_or(commands.with_place(commands.remove), |value| commands.put(value)));
    }
    finish(key, scripts, deadlines)
}

/// Pushes elements to a list, if it has this `length`.
pub(crate) fn pushes(
    key: &KeyHistory,
    push: &'static str,
    values: Vec<Bytes>,
    length: Option<usize>,
    deadlines: Deadlines,
) -> Vec<Script> {
    let mut scripts = vec![Script::default()];
    if let Some(length) = length {
        scripts[0].expect(vec!["llen".into(), key.key.clone()], Some(length.to_string().into()));
    }
    for value in values {
        let script = with_room(&mut scripts);
        script.write(vec![push.into(), key.key.clone(), value]);
    }
    finish(key, scripts, deadlines)
}

fn with_room(scripts: &mut Vec<Script>) -> &mut Script {
    if scripts.last().is_none_or(|last| last.commands >= COMMANDS_MAX || last.bytes >= BYTES_MAX) {
        scripts.push(Script::default());
    }
    scripts.last_mut().expect("there is one now")
}

/// Every script repeats the deadline, or else it could recreate an expired key without one.
fn finish(key: &KeyHistory, mut scripts: Vec<Script>, deadlines: Deadlines) -> Vec<Script> {
    if let Some(deadline_ms) = deadlines.changed() {
        let text = |deadline_ms: u64| (deadline_ms != NEVER).then(|| Bytes::from(deadline_ms.to_string()));
        scripts[0].expect(vec!["pexpiretime".into(), key.key.clone()], text(deadlines.live_ms));
        let command = match text(deadline_ms) {
            Some(time) => vec!["pexpireat".into(), key.key.clone(), time],
            None => vec!["persist".into(), key.key.clone()],
        };
        scripts.iter_mut().for_each(|script| script.write(command.clone()));
    }
    scripts
}

impl Script {
    /// Adds the conditions and the writes of a script for other keys or elements.
    pub(crate) fn join(&mut self, other: Self) {
        self.reads.extend(other.reads);
        self.writes.extend(other.writes);
    }

    pub(crate) fn into_invocation(self, keys: &[Bytes], tag: u32) -> Invocation {
        let mut words = vec!["eval".into(), SOURCE.into(), keys.len().to_string().into()];
        words.extend_from_slice(keys);
        words.extend(self.reads);
        // The writes before an error stand, so the mark is the first.
        append(&mut words, "write", Bytes::new(), mark::command(&keys[0], tag));
        words.extend(self.writes);
        Invocation::new(words).expect("`EVAL` has a script and a key")
    }

    fn expect(&mut self, read: Vec<Bytes>, reply: Option<Bytes>) {
        let role = if reply.is_some() { "equal" } else { "absent" };
        self.bytes += append(&mut self.reads, role, reply.unwrap_or_default(), read);
    }

    fn write(&mut self, command: Vec<Bytes>) {
        self.commands += 1;
        self.bytes += append(&mut self.writes, "write", Bytes::new(), command);
    }
}

/// Returns the size of the arguments.
fn append(words: &mut Vec<Bytes>, role: &'static str, expected: Bytes, command: Vec<Bytes>) -> usize {
    let bytes = expected.len() + command.iter().map(Bytes::len).sum::<usize>();
    words.extend([role.into(), expected, command.len().to_string().into()]);
    words.extend(command);
    bytes
}

impl Commands {
    fn of(key: &Bytes, record_key: &[u8], cell: &Cell) -> Self {
        let Some((of, stored_name)) = Place::parse(record_key).and_then(|place| place.element) else {
            return Self { read: "get", put: "set", remove: "del", place: vec![key.clone()] };
        };
        let records = [&cell.live].into_iter().chain(cell.wanted.as_ref().map(|wanted| &wanted.record));
        let long_name = records.flat_map(|record| record.siblings(&Part::Name.path().into())).next();
        let name = long_name.map_or_else(|| Bytes::copy_from_slice(stored_name), |name| name.value.clone());
        let place = vec![key.clone(), name];
        if of == HASH {
            Self { read: "hget", put: "hset", remove: "hdel", place }
        } else if of == SET {
            Self { read: "sismember", put: "sadd", remove: "srem", place }
        } else {
            Self { read: "zscore", put: "zadd", remove: "zrem", place }
        }
    }

    fn with_place(&self, name: &'static str) -> Vec<Bytes> {
        [name.into()].into_iter().chain(self.place.iter().cloned()).collect()
    }

    /// A score precedes its member.
    fn with_value(&self, name: &'static str, value: Bytes) -> Vec<Bytes> {
        let mut command = self.with_place(name);
        command.insert(if self.put == "zadd" { 2 } else { command.len() }, value);
        command
    }

    fn put(&self, value: &Bytes) -> Vec<Bytes> {
        match self.put {
            "sadd" => self.with_place(self.put),
            "set" => [self.with_value(self.put, value.clone()), vec!["keepttl".into()]].concat(),
            _ => self.with_value(self.put, value.clone()),
        }
    }

    fn increment(&self, amount: Bytes, live: Option<&Bytes>) -> Vec<Bytes> {
        let is_integer = parse_integer(&amount).is_some() && live.is_some_and(|live| parse_integer(live).is_some());
        let name = match (self.put, is_integer) {
            ("set", true) => "incrby",
            ("set", false) => "incrbyfloat",
            ("hset", true) => "hincrby",
            ("hset", false) => "hincrbyfloat",
            _ => "zincrby",
        };
        self.with_value(name, amount)
    }
}
