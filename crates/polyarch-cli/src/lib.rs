//! The commands of the `polyarch` binary, as a library: a program that ships a node of its own can offer all of them.
//!
//! ```no_run
//! fn main() -> std::process::ExitCode {
//!     polyarch_cli::main()
//! }
//! ```
//!
//! - `arguments`: the whole command line, and which command each part of it goes to.
//! - `bench`: measuring a cluster.
//! - `commands`: the commands, in one folder per subject.
//! - `demo`: the play for first-time visitors.
//! - `local_cluster`: real node processes on this machine, and their ports, for the demo and the benchmark.
//! - `connection`: from profile and flags to a client.
//! - `fan_out`: a status request to every member of the cluster.
//! - `waiting`: for what nodes are about to come to.
//! - `signals`: those that end a command in order.
//! - `json`: every object that `--json` prints, and the lines that `batch` and `import` read.
//! - `advice`: advice for operators that appears in both the text and the JSON output.
//! - `failure`: the one place where an error becomes an exit status and a line on stderr.
//! - `terminal`: standard output, lines of input, colours.
//! - `logging`: what a node logs, and how.
//!
//! # Exit status
//!
//! | status | meaning |
//! |---|---|
//! | 0 | done; also when whoever read the output has seen enough and closed it, as `head` does |
//! | 1 | not found: `get` or `delete` of a key that is not there, `conflicts` of one that is in none; different: `diff` of nodes that are not equal; wrong: `alarms` while one holds |
//! | 2 | usage: arguments, input, configuration, profile or certificates are of no use, or this machine does not take part: a full disk, a port that is taken |
//! | 3 | refused: by the node that was asked, by a node that cannot run, or `verify` found something wrong |
//! | 4 | not reachable, timed out, or not known whether a write was done |
//! | 129, 130, 143 | ended by SIGHUP, SIGINT (Ctrl-C), SIGTERM before it was done |

mod advice;
mod arguments;
mod bench;
mod commands;
mod connection;
mod demo;
mod failure;
mod fan_out;
mod json;
mod local_cluster;
mod logging;
mod signals;
mod terminal;
mod waiting;

use std::ffi::OsString;
use std::io::{self, Write};
use std::process::ExitCode;

use clap::Parser;
use polyarch_node::{Node, NodeBuilder};

use crate::arguments::Arguments;
pub use crate::json::{BatchChange, ImportRecord, ImportValue};
pub use crate::local_cluster::ports::ReservedPorts;

/// Runs the command that this process was given.
pub fn main() -> ExitCode {
    main_with(Node::builder())
}

/// The same of a program that ships a node with merge rules of its own: `serve` starts this one.
///
/// ```no_run
/// use polyarch_node::{Candidate, Node};
///
/// fn main() -> std::process::ExitCode {
///     // Of two counts of one shelf the smaller is safe to sell by.
///     let least = |_path: &str, counts: &[Candidate]| {
///         counts.iter().map(|count| count.value.as_i64()).min().flatten().map(Into::into)
///     };
///     match Node::builder().merge_rule("stock", least) {
///         Ok(node) => polyarch_cli::main_with(node),
///         Err(refused) => {
///             eprintln!("{refused}");
///             std::process::ExitCode::from(2)
///         }
///     }
/// }
/// ```
pub fn main_with(node: NodeBuilder) -> ExitCode {
    run_with(std::env::args_os(), node)
}

/// Runs the command in `args`, the first of which is the program's name.
pub fn run(args: impl IntoIterator<Item = OsString>) -> ExitCode {
    run_with(args, Node::builder())
}

fn run_with(args: impl IntoIterator<Item = OsString>, node: NodeBuilder) -> ExitCode {
    let args: Vec<OsString> = args.into_iter().collect();
    let program = args.first().map_or("polyarch".into(), |name| name.to_string_lossy().into_owned());
    let arguments = match Arguments::try_parse_from(args) {
        Ok(arguments) => arguments,
        Err(error) => return explain(&error),
    };
    match arguments.run(&program, node) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => failure.report(),
    }
}

/// Prints help, or what is wrong with the arguments.
fn explain(error: &clap::Error) -> ExitCode {
    let status = ExitCode::from(u8::try_from(error.exit_code()).unwrap_or(2));
    match error.print().and_then(|()| io::stdout().flush()) {
        // Nobody left to be told that nobody can be told.
        Err(_) if error.use_stderr() => status,
        Err(unprinted) => terminal::broken(&unprinted).report(),
        Ok(()) => status,
    }
}
