//! The rows of the script commands. A [`ScriptRunner`](crate::ScriptRunner) runs them, because they need an interpreter.

use crate::Flag::{Conditional, Random, Read, ReturnsOne, Script, Unbatched, Write};
use crate::database::{Database, Outcome};
use crate::scripts::NO_INTERPRETER;
use crate::spec::{counted, spec};
use crate::{Arguments, Flag, KeySpec, Spec, Value};

const WRITING: &[Flag] = &[Write, Script, Conditional, Unbatched, ReturnsOne, Random];
const READING: &[Flag] = &[Read, Script, Unbatched, ReturnsOne, Random];

pub(super) static COMMANDS: &[Spec] = &[
    spec("eval", -3, WRITING, counted(2), without_interpreter),
    spec("eval_ro", -3, READING, counted(2), without_interpreter),
    spec("evalsha", -3, WRITING, counted(2), without_interpreter),
    spec("evalsha_ro", -3, READING, counted(2), without_interpreter),
    spec("script", -2, READING, KeySpec::Readable, without_interpreter),
];

fn without_interpreter(_: &mut Database<'_>, _: Arguments<'_>) -> Outcome<Value> {
    Err(NO_INTERPRETER.into())
}
