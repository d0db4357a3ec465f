//! The part of the script commands that runs at the client's node.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{Arguments, ErrorReply, Invocation, Value, echoed};

const SOURCE_BYTES_MAX: usize = 1 << 20;
const NO_SCRIPT: ErrorReply = ErrorReply::fixed("NOSCRIPT No matching script. Please use EVAL.");

/// The cached scripts of one user.
pub trait ScriptTexts {
    /// The script with this SHA-1, in hexadecimal.
    fn get(&mut self, name: &[u8]) -> Option<Bytes>;

    /// Adds a script.
    fn insert(&mut self, source: &[u8]);

    /// Removes all scripts.
    fn clear(&mut self);
}

/// The prefixes that a script's user may access. The empty prefix covers everything.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ScriptGrants {
    pub(super) readable: Vec<Bytes>,
    pub(super) writable: Vec<Bytes>,
    pub(super) channels: Vec<Bytes>,
}

impl ScriptGrants {
    /// The prefixes of the keys that the user may read and write, and of the channels on which the user may publish.
    pub fn new(readable: Vec<Bytes>, writable: Vec<Bytes>, channels: Vec<Bytes>) -> Self {
        Self { readable, writable, channels }
    }
}

/// What remains to do for a script command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Prepared {
    /// Returning this encoded [`Value`].
    Reply(Bytes),
    Load(Bytes),
    Run {
        /// The text, unless it is an argument or an earlier command of the request has it.
        cached: Option<Bytes>,
        is_read_only: bool,
        grants: ScriptGrants,
    },
    /// A run on its way to a member that has got its text before. It has the BLAKE3 hash of the text that an earlier
    /// `Run` has brought, and the first argument of `EVAL` is empty. Members send it from upgrade level 5 on.
    Hashed {
        hash: [u8; 32],
        is_read_only: bool,
        grants: ScriptGrants,
    },
}

impl Invocation {
    /// Applies a command with [`Flag::Script`](crate::Flag::Script) to the user's cache, and adds what it needs to run.
    /// A node does so for every such command that it receives from a client, so a client cannot choose its grants.
    /// `included` has the names of the scripts whose texts are already in the request.
    pub fn prepare_script(
        &mut self,
        texts: &mut dyn ScriptTexts,
        grants: ScriptGrants,
        included: &mut BTreeSet<Bytes>,
    ) {
        let args = self.arguments();
        let mut prepared = if args.name == "script" { manage(args, texts) } else { evaluate(args, texts, grants) };
        if let Ok(Prepared::Run { cached, .. }) = &mut prepared {
            cached.take_if(|_| !included.insert(args.at(1)));
        }
        self.context.script = Some(Box::new(prepared.unwrap_or_else(|error| reply(&Value::Error(error)))));
    }
}

fn evaluate(args: Arguments<'_>, texts: &mut dyn ScriptTexts, grants: ScriptGrants) -> Result<Prepared, ErrorReply> {
    let first = &args.all[1];
    if args.name.starts_with("evalsha") {
        let source = texts.get(first).ok_or(NO_SCRIPT)?;
        return Ok(Prepared::Run { is_read_only: check_source(&source)?, cached: Some(source), grants });
    }
    let is_read_only = check_source(first)?;
    texts.insert(first);
    Ok(Prepared::Run { cached: None, is_read_only, grants })
}

fn manage(args: Arguments<'_>, texts: &mut dyn ScriptTexts) -> Result<Prepared, ErrorReply> {
    match (args.keyword(1).as_str(), args.rest(2)) {
        ("load", [source]) => {
            check_source(source)?;
            texts.insert(source);
            Ok(Prepared::Load(source.clone()))
        }
        ("exists", names @ [_, ..]) => {
            Ok(reply(&Value::Array(names.iter().map(|name| Value::count(texts.get(name).is_some())).collect())))
        }
        ("flush", [_]) if !matches!(args.keyword(2).as_str(), "sync" | "async") => Err(ErrorReply::SYNTAX),
        ("flush", [] | [_]) => {
            texts.clear();
            Ok(reply(&Value::OK))
        }
        // Only a transaction gets here, and no script runs at the same time as that.
        ("kill", []) => Err(ErrorReply::fixed("NOTBUSY No scripts in execution right now.")),
        (name @ ("load" | "exists" | "flush" | "kill"), _) => Err(ErrorReply::arity(&format!("script|{name}"))),
        _ => Err(ErrorReply::new(format_args!(
            "unknown subcommand '{}'. SCRIPT has LOAD, EXISTS, FLUSH and KILL",
            echoed(&args.all[1])
        ))),
    }
}

fn reply(value: &Value) -> Prepared {
    let mut encoded = Vec::new();
    polyarch_crdt::append_encoded(value, &mut encoded);
    Prepared::Reply(encoded.into())
}

/// Checks the length and a first line such as `#!lua flags=no-writes`. Returns whether that line forbids writes.
fn check_source(source: &[u8]) -> Result<bool, ErrorReply> {
    const LINE_BYTES_MAX: usize = 1_024;
    let len = source.len();
    if len > SOURCE_BYTES_MAX {
        return Err(ErrorReply::new(format_args!("the script is {len} bytes, the limit is {SOURCE_BYTES_MAX}")));
    }
    if !source.starts_with(b"#!") {
        return Ok(false);
    }
    let invalid = |problem: &str, word: &[u8]| ErrorReply::new(format_args!("{problem}: {}", echoed(word)));
    let end = source.iter().take(LINE_BYTES_MAX).position(|byte| *byte == b'\n');
    let line = &source[..end.ok_or(ErrorReply::fixed("ERR Invalid script shebang"))?];
    let mut words = line.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
    if let Some(engine) = words.next().filter(|engine| *engine != b"#!lua") {
        return Err(invalid("Unexpected engine in script shebang", engine));
    }
    let mut is_read_only = false;
    for word in words {
        let flags = word.strip_prefix(b"flags=").ok_or_else(|| invalid("Unknown lua shebang option", word))?;
        for flag in flags.split(|byte| *byte == b',') {
            match flag {
                b"no-writes" => is_read_only = true,
                b"" | b"allow-oom" | b"allow-stale" | b"no-cluster" | b"allow-cross-slot-keys" => {}
                _ => return Err(invalid("Unexpected flag in script shebang", flag)),
            }
        }
    }
    Ok(is_read_only)
}

pub(super) fn keys_and_arguments(args: Arguments<'_>) -> Result<(&[Bytes], &[Bytes]), ErrorReply> {
    let rest = args.all.get(3..).ok_or(ErrorReply::SYNTAX)?;
    let count = usize::try_from(args.integer(2)?).or(Err(ErrorReply::fixed("ERR Number of keys can't be negative")))?;
    rest.split_at_checked(count).ok_or(ErrorReply::fixed("ERR Number of keys can't be greater than number of args"))
}
