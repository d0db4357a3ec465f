//! A row of the command table.
//!
//! A transaction asserts that a command without the flag `Write` has written nothing. `with_flags` derives the flags
//! from the options, as for `SET NX`.
//!
//! The gateway has its own rows for connection commands, and for `FLUSHALL`, which is a `FLUSHDB` in each database.

use std::fmt;

use bytes::Bytes;

use crate::database::{Database, Outcome};
use crate::{Arguments, ErrorReply, Invocation, Value};

pub(crate) type Run = fn(&mut Database<'_>, Arguments<'_>) -> Outcome<Value>;
type FlagsOf = fn(Arguments<'_>) -> &'static [Flag];
type CheckLimits = fn(Arguments<'_>) -> Result<(), String>;

/// All that is known of a command without running it.
#[non_exhaustive]
pub struct Spec {
    /// In lower case.
    pub name: &'static str,
    /// The number of arguments including the name, or the negative minimum.
    pub arity: i64,
    /// The flags. Options can change those of one [`Invocation`].
    pub flags: &'static [Flag],
    /// The keys that the command reads or writes.
    pub keys: KeySpec,
    pub(crate) run: Run,
    pub(crate) flags_of: Option<FlagsOf>,
    pub(crate) check_limits: Option<CheckLimits>,
}

/// A property of a command. Each command has either `Read` or `Write`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Flag {
    /// It changes no data.
    Read,
    /// It can change data.
    Write,
    /// At most one of several competing clients should win, so only the owner of its keys runs it.
    Conditional,
    /// It never runs in batches, and has the limits of a transaction.
    Unbatched,
    /// Its reply has at most one stored value.
    ReturnsOne,
    /// Its reply has one stored value for each repetition of its last argument.
    ReturnsEach,
    /// Its cost and reply can grow with the size of a collection or of the database.
    Range,
    /// The argument after its keys is the cursor of a scan.
    Cursor,
    /// It chooses at random, by the [seed](Invocation::set_seed) that it is given.
    Random,
    /// Its first argument is a [channel](Invocation::channel), to which it sends a message.
    Publishes,
    /// It manages or runs scripts, and needs a [`ScriptRunner`](crate::ScriptRunner).
    Script,
    /// If it finds nothing, it can return [`Value::Blocked`].
    Blocks,
    /// One entry can serve many clients that this command has blocked: all readers, and one consumer of each group.
    WakesAll,
    /// It writes its first key, and only reads the others.
    StoresInFirst,
    /// It writes its second key, and only reads the first.
    StoresInSecond,
}

/// The keys of a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeySpec {
    /// Some of its arguments.
    Arguments {
        /// The index of the first key.
        first: usize,
        /// The index of the last key. -1 is the last argument.
        last: isize,
        /// The distance between keys.
        step: usize,
    },
    /// The arguments that follow their number.
    Counted {
        /// The index of the number.
        count: usize,
        /// Whether the first argument is a key too.
        has_target: bool,
    },
    /// The first half of the arguments after the option `STREAMS`.
    Streams,
    /// Those keys of the database that the client may read.
    Readable,
    /// All keys of the database.
    Database,
}

pub(crate) const ONE: KeySpec = KeySpec::Arguments { first: 1, last: 1, step: 1 };
pub(crate) const TWO: KeySpec = KeySpec::Arguments { first: 1, last: 2, step: 1 };
pub(crate) const ALL: KeySpec = KeySpec::Arguments { first: 1, last: -1, step: 1 };
pub(crate) const ALL_BUT_LAST: KeySpec = KeySpec::Arguments { first: 1, last: -2, step: 1 };
pub(crate) const PAIRS: KeySpec = KeySpec::Arguments { first: 1, last: -1, step: 2 };

pub(crate) const fn counted(count: usize) -> KeySpec {
    KeySpec::Counted { count, has_target: false }
}

pub(crate) const fn spec(name: &'static str, arity: i64, flags: &'static [Flag], keys: KeySpec, run: Run) -> Spec {
    Spec { name, arity, flags, keys, run, flags_of: None, check_limits: None }
}

impl Spec {
    /// For a command whose flags depend on its options.
    pub(crate) const fn with_flags(self, flags_of: FlagsOf) -> Self {
        Self { flags_of: Some(flags_of), ..self }
    }

    /// For a command whose arguments determine its work for each record. An error rejects the whole request.
    pub(crate) const fn with_limits(self, check_limits: CheckLimits) -> Self {
        Self { check_limits: Some(check_limits), ..self }
    }

    /// This command with its arguments, of which the first is its name.
    ///
    /// # Errors
    /// If their number is wrong.
    pub fn invoke(&'static self, arguments: Vec<Bytes>) -> Result<Invocation, ErrorReply> {
        check_arity(self.name, self.arity, arguments.len())?;
        Ok(Invocation::unchecked(self, arguments))
    }
}

impl PartialEq for Spec {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

impl Eq for Spec {}

impl fmt::Debug for Spec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}

/// Compares a number of arguments with an [arity](Spec::arity).
///
/// # Errors
/// If the command takes another number.
pub fn check_arity(name: &str, arity: i64, len: usize) -> Result<(), ErrorReply> {
    let len = len as i64;
    if len == arity || (arity < 0 && len >= -arity) { Ok(()) } else { Err(ErrorReply::arity(name)) }
}
