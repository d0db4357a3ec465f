//! Logging to standard error, as text or as JSON.

use std::fmt;

use clap::ValueEnum;
use tracing::field::Field;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::field::MakeExt;
use tracing_subscriber::fmt::format::{Writer, debug_fn};

use crate::failure::Failure;
use crate::terminal::{has_colours, printable_line};

/// The format of log lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum LogFormat {
    /// Human-readable text
    Text,
    /// One JSON object per line
    Json,
}

/// Logs to stderr from now on. `level` overrides `RUST_LOG`; the default is `info`.
pub(crate) fn start(format: LogFormat, level: Option<&str>) -> Result<(), Failure> {
    let asked = std::env::var(EnvFilter::DEFAULT_ENV).ok().filter(|filter| !filter.is_empty());
    let (name, filter) = match (level, &asked) {
        (Some(level), _) => ("--log-level", level),
        (None, Some(asked)) => (EnvFilter::DEFAULT_ENV, asked.as_str()),
        (None, None) => ("--log-level", "info"),
    };
    // The Raft library logs every heartbeat that a stopped voter misses. Events and alarms report what matters of that.
    let filter = if filter.contains("openraft") { filter.to_owned() } else { format!("{filter},openraft=off") };
    let filter = EnvFilter::try_new(filter).map_err(|error| Failure::usage(format_args!("{name}: {error}")))?;
    let stderr = std::io::stderr;
    // Internal errors are printed with a macro that panics if stderr fails, so a full disk would end the node.
    let subscriber = tracing_subscriber::fmt().log_internal_errors(false).with_env_filter(filter).with_writer(stderr);
    // An application that has a subscriber of its own keeps it.
    let _ = match format {
        LogFormat::Text => {
            subscriber.with_ansi(has_colours(&stderr())).fmt_fields(debug_fn(write_field).delimited(" ")).try_init()
        }
        LogFormat::Json => subscriber.json().try_init(),
    };
    Ok(())
}

/// Escapes each field, also in a file: names and keys come from users, and logs are read on terminals.
fn write_field(writer: &mut Writer<'_>, field: &Field, value: &dyn fmt::Debug) -> fmt::Result {
    let value = printable_line(&format!("{value:?}"));
    match field.name() {
        "message" => writer.write_str(&value),
        name => write!(writer, "{name}={value}"),
    }
}

/// Starts logging only if `RUST_LOG` is set.
pub(crate) fn start_if_asked() -> Result<(), Failure> {
    match std::env::var_os(EnvFilter::DEFAULT_ENV) {
        Some(_) => start(LogFormat::Text, None),
        None => Ok(()),
    }
}
