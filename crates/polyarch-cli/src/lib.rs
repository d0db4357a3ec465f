//! The commands of the `polyarch` binary, as a library: a program that ships a node of its own can offer all of them.
//!
//! ```no_run
//! fn main() -> std::process::ExitCode {
//!     polyarch_cli::main()
//! }
//! ```
//!
//! - `arguments`: the command line and the dispatch to commands.
//! - `help`: the groups of commands in `--help`, and the summaries of `-h`.
//! - `usage_tips`: tips in usage errors, such as `delete` for `rm`.
//! - `bench`: benchmarks of a cluster.
//! - `commands`: the commands, in one folder per subject.
//! - `demo`: a scripted tour of replication and conflicts.
//! - `local_cluster`: files, ports and node processes of a cluster on this machine, for `dev`, `demo` and `bench`.
//! - `connection`: creation of a client from the profile and the flags.
//! - `coverage`: the placements that a command about a whole node or cluster covers or leaves out.
//! - `node_config`: a node's settings, from a file and the environment.
//! - `systemd`: notifications of the service manager.
//! - `journal`: priorities of lines in systemd's journal.
//! - `permission`: reports that need a role.
//! - `fan_out`: a status request to every member of the cluster.
//! - `summary`: reports about a large cluster, with problems first and similar members on one line.
//! - `waiting`: polling until nodes reach a state.
//! - `signals`: signals that stop a command gracefully.
//! - `json`: every object that `--json` prints.
//! - `advice`: advice for operators that appears in both the text and the JSON output.
//! - `diagnosis`: the likely cause of a keyspace's conflicts, and its remedies.
//! - `alarm_guide`: the meaning of each alarm and the action to take.
//! - `failure`: conversion of errors into an exit status and a message.
//! - `terminal`: standard output, escaping, line input and colours.
//! - `version`: the version, and the warning of an unoptimized build.
//! - `logging`: log format and level.
//! - `log_queue`: a node's non-blocking access to standard error.
//!
//! # Exit status
//!
//! `polyarch --help` lists the exit statuses.

mod advice;
mod alarm_guide;
mod arguments;
mod bench;
mod commands;
mod connection;
mod coverage;
mod demo;
mod diagnosis;
mod failure;
mod fan_out;
mod help;
mod journal;
mod json;
mod local_cluster;
mod log_queue;
mod logging;
mod node_config;
mod permission;
mod placements;
mod signals;
mod summary;
mod systemd;
mod terminal;
mod times;
mod usage_tips;
mod version;
mod waiting;

use std::ffi::OsString;
use std::io::{self, IsTerminal, Write};
use std::os::unix::ffi::OsStrExt;
use std::process::ExitCode;

use clap::{CommandFactory, Parser};
use polyarch_node::{Node, NodeBuilder};
#[doc(inline)]
pub use polyarch_transfer::json::{BatchChange, ImportRecord, ImportValue};

#[doc(hidden)]
pub use crate::alarm_guide::GUIDES as ALARM_GUIDES;
use crate::arguments::Arguments;
pub use crate::local_cluster::ports::ReservedPorts;

/// Runs the command that this process was given.
pub fn main() -> ExitCode {
    main_with(Node::builder())
}

/// Like [`main`], for an application that adds its own merge rules. `start` runs the given node.
///
/// ```no_run
/// use polyarch_node::{Candidate, Node};
///
/// fn main() -> std::process::ExitCode {
///     // Of two concurrent stock counts, the smaller is the safe one.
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

/// The definition of all commands, for the generator of `docs/reference/commands.md`. It is not stable.
#[doc(hidden)]
pub fn command_definition() -> clap::Command {
    Arguments::command()
}

fn run_with(args: impl IntoIterator<Item = OsString>, node: NodeBuilder) -> ExitCode {
    let args: Vec<OsString> = args.into_iter().collect();
    let program = args.first().map_or("polyarch".into(), |name| name.to_string_lossy().into_owned());
    let arguments = match Arguments::try_parse_from(&args) {
        Ok(arguments) => arguments,
        Err(error) => {
            // Parsing twice spares a valid command the layout of the help.
            let definition = help::laid_out(Arguments::command(), &args, error.kind());
            let error = definition.try_get_matches_from(&args).err().unwrap_or(error);
            return explain(&usage_tips::with_tip(error, Arguments::command(), &args), &args);
        }
    };
    let result = arguments.run(&program, &args, node);
    log_queue::flush();
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            if let Some(object) = failure.object().filter(|_| arguments::wants_json(&args)) {
                // The message and the exit status report the failure even if this output is lost.
                let mut output = terminal::Output::stdout();
                let _ = output.json(object).and_then(|()| output.flush());
            }
            failure.report()
        }
    }
}

/// Prints help or a usage error.
fn explain(error: &clap::Error, args: &[OsString]) -> ExitCode {
    let status = ExitCode::from(u8::try_from(error.exit_code()).unwrap_or(2));
    let is_printable = |arg: &OsString| terminal::printable(arg.as_bytes()).as_bytes() == arg.as_bytes();
    let printed = match error.use_stderr() && io::stderr().is_terminal() && !args.iter().all(is_printable) {
        // A usage error quotes the arguments, and its colours cannot be distinguished from their escape sequences.
        true => io::stderr().write_all(terminal::printable(error.render().to_string().as_bytes()).as_bytes()),
        false => error.print().and_then(|()| io::stdout().flush()),
    };
    match printed {
        // A failure to write to standard error cannot be reported anywhere.
        Err(_) if error.use_stderr() => status,
        Err(unprinted) => terminal::broken(&unprinted).report(),
        Ok(()) => status,
    }
}
