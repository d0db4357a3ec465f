//! A command as it travels: its argument list.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::scripts::Prepared;
use crate::spec::TWO;
use crate::typed::from_typed::filtered_listing;
use crate::{Arguments, ErrorReply, Flag, KeySpec, Spec, command_named, echoed};

/// A Redis command on one database, with its arguments.
///
/// It is encoded as its argument list, which begins with the name, and its `Context`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "(Vec<Bytes>, Context)")]
#[non_exhaustive]
pub struct Invocation {
    #[serde(skip_serializing)]
    spec: &'static Spec,
    #[serde(skip_serializing)]
    flags: &'static [Flag],
    arguments: Vec<Bytes>,
    pub(crate) context: Context,
}

/// What a command needs in addition to its arguments.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Context {
    /// The key prefixes that a listing covers. `None` is all keys.
    pub(crate) prefixes: Option<Vec<Bytes>>,
    /// The last key or element that the previous page examined, or that the previous batch deleted. A script has its
    /// connection's id (8 bytes) and its user's name here.
    pub(crate) position: Option<Bytes>,
    /// What determines the choices of a [`Flag::Random`] command.
    pub(crate) seed: u64,
    /// Whether the caller handles [`Value::Blocked`](crate::Value::Blocked).
    pub(crate) can_block: bool,
    /// The text and the grants of a script. A node replaces what a client sends here.
    pub(crate) script: Option<Box<Prepared>>,
}

impl Context {
    pub(crate) const NONE: Self = Self { prefixes: None, position: None, seed: 0, can_block: false, script: None };
}

impl Invocation {
    /// A command from its name and its arguments, such as `["SET", "k", "v"]`.
    ///
    /// # Errors
    /// If no data command has the name, or if it takes another number of arguments.
    pub fn new(arguments: impl IntoIterator<Item = impl Into<Bytes>>) -> Result<Self, ErrorReply> {
        let arguments: Vec<Bytes> = arguments.into_iter().map(Into::into).collect();
        let name = arguments.first().map_or(&[][..], |name| name);
        let spec =
            command_named(name).ok_or_else(|| ErrorReply::new(format_args!("unknown command '{}'", echoed(name))))?;
        spec.invoke(arguments)
    }

    pub(crate) fn unchecked(spec: &'static Spec, arguments: Vec<Bytes>) -> Self {
        let flags = spec.flags_of.map_or(spec.flags, |flags_of| flags_of(Arguments::new(spec.name, &arguments)));
        Self { spec, flags, arguments, context: Context::NONE }
    }

    /// The command's row in the table.
    pub fn spec(&self) -> &'static Spec {
        self.spec
    }

    /// The command's name and its arguments.
    pub fn words(&self) -> &[Bytes] {
        &self.arguments
    }

    pub(crate) fn arguments(&self) -> Arguments<'_> {
        Arguments { name: self.spec.name, all: &self.arguments, context: &self.context }
    }

    /// Whether the command may store or return a value that it derives from the present time, such as a deadline.
    pub fn is_timed(&self) -> bool {
        let is_lifetime = |option: &Bytes| option.eq_ignore_ascii_case(b"ex") || option.eq_ignore_ascii_case(b"px");
        match self.spec.name {
            "set" => self.arguments.iter().skip(3).any(is_lifetime),
            "getex" => self.arguments.iter().skip(2).any(is_lifetime),
            "setex" | "psetex" | "expire" | "pexpire" | "ttl" | "pttl" => true,
            "xadd" | "xreadgroup" | "xclaim" | "xautoclaim" | "xpending" | "xinfo" | "xgroup" => true,
            _ => self.has(Flag::Script),
        }
    }

    /// Whether the command has a flag, given its options.
    pub fn has(&self, flag: Flag) -> bool {
        self.flags.contains(&flag)
    }

    /// Whether the command can change data.
    pub fn writes(&self) -> bool {
        self.has(Flag::Write)
    }

    /// Whether no stored data can change the reply, not even to an error. Such commands are listed, so that a new one
    /// counts as dependent on data.
    pub fn has_constant_reply(&self) -> bool {
        match self.spec.name {
            "set" => !self.has(Flag::Conditional) && !self.has(Flag::ReturnsOne),
            "setex" | "psetex" | "mset" | "flushdb" => true,
            _ => self.has(Flag::Publishes),
        }
    }

    /// Whether the command deletes all keys of its database.
    pub fn is_flush(&self) -> bool {
        self.spec.keys == KeySpec::Database && self.writes()
    }

    /// The keys that the command names. A listing and a flush name none.
    pub fn keys(&self) -> impl Iterator<Item = &Bytes> {
        let (first, end, step) = match self.spec.keys {
            KeySpec::Arguments { first, last: last @ 0.., step } => (first, last.unsigned_abs() + 1, step),
            KeySpec::Arguments { first, last, step } => {
                (first, self.arguments.len().saturating_add_signed(last + 1), step)
            }
            KeySpec::Counted { count, .. } => {
                (count + 1, (count + 1).saturating_add(self.arguments().count(count).unwrap_or(0)), 1)
            }
            KeySpec::Streams => {
                let first = self.arguments().first_stream();
                (first, first + (self.arguments.len() - first) / 2, 1)
            }
            KeySpec::Readable | KeySpec::Database => (0, 0, 1),
        };
        let has_target = matches!(self.spec.keys, KeySpec::Counted { has_target: true, .. });
        let target = self.arguments.get(1).filter(|_| has_target);
        target.into_iter().chain(self.arguments.iter().take(end).skip(first).step_by(step))
    }

    /// The [keys](Self::keys), each with whether the command can change it.
    pub fn key_accesses(&self) -> impl Iterator<Item = (&Bytes, bool)> {
        let target = [Flag::StoresInFirst, Flag::StoresInSecond].into_iter().position(|flag| self.has(flag));
        let writes = self.writes();
        self.keys().enumerate().map(move |(index, key)| (key, target.map_or(writes, |target| index == target)))
    }

    /// The keys for which a [blocking](Flag::Blocks) command waits. A move does not wait for its target.
    pub fn awaited_keys(&self) -> impl Iterator<Item = &Bytes> {
        self.keys().take(if self.spec.keys == TWO { 1 } else { usize::MAX })
    }

    /// The group for which an `XREADGROUP` reads.
    pub fn consumer_group(&self) -> Option<&Bytes> {
        (self.spec.name == "xreadgroup").then(|| self.arguments().stream_options().1).flatten()
    }

    /// Replaces the [awaited keys](Self::awaited_keys) with as many others.
    pub fn set_awaited_keys(&mut self, keys: Vec<Bytes>) {
        let count = self.awaited_keys().count();
        let first =
            self.awaited_keys().next().and_then(|key| self.arguments.iter().position(|at| std::ptr::eq(at, key)));
        for (argument, key) in self.arguments.iter_mut().skip(first.unwrap_or(0)).take(count).zip(keys) {
            *argument = key;
        }
    }

    /// Replaces an argument on which the flags do not depend.
    pub(crate) fn set_argument(&mut self, index: usize, value: Bytes) {
        if let Some(argument) = self.arguments.get_mut(index) {
            *argument = value;
        }
    }

    /// Lets a [blocking](Flag::Blocks) command return [`Value::Blocked`](crate::Value::Blocked) instead of nil.
    pub fn allow_blocking(&mut self) {
        self.context.can_block = true;
    }

    /// The most stored values that the reply can contain.
    pub fn returned_values_max(&self) -> usize {
        if self.has(Flag::Range) {
            usize::MAX
        } else if self.has(Flag::ReturnsEach) {
            self.arguments.len() + 1 - self.spec.arity.unsigned_abs() as usize
        } else {
            usize::from(self.has(Flag::ReturnsOne))
        }
    }

    /// The cursor argument of a scan. The command ignores it, and starts at its [position](Self::set_position).
    pub fn cursor(&self) -> Option<&Bytes> {
        self.has(Flag::Cursor).then(|| &self.arguments[1 + self.keys().count()])
    }

    /// Makes a scan continue after the page that returned this position.
    pub fn set_position(&mut self, position: Bytes) {
        self.context.position = Some(position);
    }

    /// Limits a listing to the keys with these prefixes. A node replaces them with those that the client may read.
    pub fn set_prefixes(&mut self, prefixes: Vec<Bytes>) {
        self.context.prefixes = Some(prefixes);
    }

    /// Determines the choices of a command that returns something random. A node replaces the seed.
    pub fn set_seed(&mut self, seed: u64) {
        self.context.seed = seed;
    }

    /// Bounds the work that the command does for each record.
    ///
    /// # Errors
    /// The limit that the arguments exceed.
    pub fn check_limits(&self) -> Result<(), String> {
        self.spec.check_limits.map_or(Ok(()), |check| check(self.arguments()))
    }
}

impl TryFrom<(Vec<Bytes>, Context)> for Invocation {
    type Error = ErrorReply;

    fn try_from((arguments, context): (Vec<Bytes>, Context)) -> Result<Self, ErrorReply> {
        let invocation = match arguments.first().and_then(|name| filtered_listing(name)) {
            Some(spec) => Self::unchecked(spec, arguments),
            None => Self::new(arguments)?,
        };
        Ok(Self { context, ..invocation })
    }
}
