//! Scripts, apart from their language.
//!
//! The client's node [prepares](Invocation::prepare_script) a command: it adds the script's text and the user's grants.
//! The node that runs the command therefore needs neither the cache nor the user.

mod caller;
mod calls;
mod cursors;
mod hashed;
mod prepare;

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::time::Duration;

use bytes::Bytes;

use crate::{Aborted, Database, ErrorReply, Invocation, Value};
pub use caller::Caller;
use calls::Calls;
use cursors::Cursors;
pub(crate) use prepare::Prepared;
pub use prepare::{ScriptGrants, ScriptTexts};

/// The limit of a script's heap, including its garbage.
pub const SCRIPT_MEMORY_BYTES_MAX: usize = 512 << 20;

pub(crate) const NO_INTERPRETER: ErrorReply = ErrorReply::fixed("ERR scripts cannot run here");

/// An interpreter. It has the clock that pure code lacks.
pub trait Scripts: Debug + Send {
    /// Starts the time limit that the scripts of one request share.
    fn start_request(&mut self);

    /// The time since the start of the request.
    fn elapsed(&self) -> Duration;

    /// Compiles a script, and returns its SHA-1 or the compiler's error.
    ///
    /// # Errors
    /// If the compiler reaches a limit.
    fn load(&mut self, source: &Bytes) -> Result<Value, Stop>;

    /// Runs a script, and returns its result or its error.
    ///
    /// # Errors
    /// If the script reaches a limit, or if the host stops it.
    fn run(&mut self, script: &Script<'_>, host: &mut dyn Host) -> Result<Value, Stop>;
}

/// One run of a script.
#[derive(Debug)]
#[non_exhaustive]
pub struct Script<'a> {
    /// The text.
    pub source: &'a Bytes,
    /// `KEYS`.
    pub keys: &'a [Bytes],
    /// `ARGV`.
    pub arguments: &'a [Bytes],
    /// The seed of its random numbers.
    pub seed: u64,
    /// Who has sent it, if the client's node has reported that.
    pub caller: Option<Caller>,
}

impl<'a> Script<'a> {
    /// A run with the seed 0.
    pub fn new(source: &'a Bytes, keys: &'a [Bytes], arguments: &'a [Bytes]) -> Self {
        Self { source, keys, arguments, seed: 0, caller: None }
    }
}

/// The database as a script reaches it.
pub trait Host {
    /// Runs a command.
    ///
    /// # Errors
    /// If the script must end at once.
    fn call(&mut self, command: Vec<Bytes>) -> Result<Value, Stop>;

    /// Whether the user's grants cover a command.
    ///
    /// # Errors
    /// If the command is invalid.
    fn allows(&self, command: Vec<Bytes>) -> Result<bool, ErrorReply>;
}

/// Why a script was stopped. The script cannot catch it, and its transaction must be discarded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Stop {
    /// It reached this time limit.
    #[error("it ran for more than {} ms (`redis.script_ms_max`)", .0.as_millis())]
    Time(Duration),
    /// It reached [`SCRIPT_MEMORY_BYTES_MAX`].
    #[error("it used more than {} MiB of memory", SCRIPT_MEMORY_BYTES_MAX >> 20)]
    Memory,
    /// One of its values is too long.
    #[error("it built a string of more than 32 MiB, or a command or a reply of more than 256 MiB")]
    Length,
    /// Its stack overflowed.
    #[error("its recursion is too deep")]
    Depth,
    /// Its transaction is [incomplete](crate::Transaction::is_incomplete).
    #[error("its deletes do not fit in one atomic write")]
    Deletes,
    /// The [`Source`](crate::Source) failed.
    #[error("a command could not run")]
    Host,
    /// A client has ended it.
    #[error("a client ended it with SCRIPT KILL")]
    Killed,
    /// It has not started.
    #[error("its client has left, and another script of its user was stopped")]
    Discarded,
}

/// Checks that this node may run a command of a script that can write.
pub type CheckOwner<'a> = &'a dyn Fn(&Invocation) -> Result<(), ErrorReply>;

/// Runs the commands that have [`Flag::Script`](crate::Flag::Script).
#[derive(Debug)]
#[non_exhaustive]
pub struct ScriptRunner {
    interpreter: Box<dyn Scripts>,
    cursors: Cursors,
    /// The texts that the request has brought, by their names.
    texts: BTreeMap<Bytes, Bytes>,
}

impl ScriptRunner {
    /// A runner on this interpreter.
    pub fn new(interpreter: Box<dyn Scripts>) -> Self {
        Self { interpreter, cursors: Cursors::default(), texts: BTreeMap::new() }
    }

    /// Starts the limits that the scripts of one request share.
    pub fn start_request(&mut self) {
        self.texts.clear();
        self.interpreter.start_request();
    }

    /// The time since the start of the request.
    pub fn elapsed(&self) -> Duration {
        self.interpreter.elapsed()
    }

    /// Runs a [prepared](Invocation::prepare_script) command.
    ///
    /// # Errors
    /// If the source fails. After that or a [`Stop`], the transaction must be discarded.
    pub fn run(
        &mut self,
        database: &mut Database<'_>,
        invocation: &Invocation,
        check_owner: CheckOwner<'_>,
    ) -> Result<Result<Value, Stop>, Aborted> {
        let arguments = invocation.arguments();
        let result = match invocation.context.script.as_deref() {
            None | Some(Prepared::Hashed { .. }) => Ok(Value::Error(NO_INTERPRETER)),
            Some(Prepared::Reply(encoded)) => Ok(Value::decode(encoded).unwrap_or(Value::Error(NO_INTERPRETER))),
            Some(Prepared::Load(source)) => self.interpreter.load(source),
            Some(Prepared::Run { cached, is_read_only, grants }) => {
                let first = &arguments.all[1];
                if let Some(text) = cached {
                    self.texts.insert(first.clone(), text.clone());
                }
                let named = self.texts.get(first).filter(|_| arguments.name.starts_with("evalsha"));
                let (keys, rest) = match prepare::keys_and_arguments(arguments) {
                    Ok(split) => split,
                    Err(error) => return Ok(Ok(Value::Error(error))),
                };
                let seed = invocation.context.seed;
                let script =
                    Script { seed, caller: invocation.caller(), ..Script::new(named.unwrap_or(first), keys, rest) };
                let mut calls = Calls {
                    database,
                    grants,
                    can_write: invocation.writes() && !is_read_only,
                    check_owner,
                    cursors: &mut self.cursors,
                    seed,
                    aborted: None,
                };
                let result = self.interpreter.run(&script, &mut calls);
                // An aborted request may run again, which a killed one must not.
                calls.aborted.filter(|_| !matches!(result, Err(Stop::Killed))).map_or(Ok(result), Err)?
            }
        };
        result.iter().try_for_each(|value| reserve_reply(database, value))?;
        Ok(result)
    }
}

/// The replies of a request have a limit together.
fn reserve_reply(database: &mut Database<'_>, value: &Value) -> Result<(), Aborted> {
    if let Value::Array(items) | Value::Set(items) | Value::Map(items) = value {
        database.reserve(0)?;
        return items.iter().try_for_each(|item| reserve_reply(database, item));
    }
    database.reserve(postcard::serialized_size(value).unwrap_or(0))
}
