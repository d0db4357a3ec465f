//! Standard output, standard error, line input and colours.
//!
//! **Architecture Invariant:** commands print through [`Output`], [`note`] and [`complain`]. On a terminal these escape
//! control and format characters, so that stored data cannot send commands to the terminal or reorder its text. A pipe
//! or a file receives the exact bytes.

use std::borrow::Cow;
use std::ffi::OsStr;
use std::fmt::Display;
use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, IsTerminal, Read, StdoutLock, Write};
use std::path::{Path, PathBuf};

use clap::builder::styling::{AnsiColor, Style};
use jiff::SignedDuration;
use jiff::civil::DateTime;
use polyarch_transfer::text::is_unprintable;
pub(crate) use polyarch_transfer::text::{escaped, printable, printable_line, quoted, shortened, unescaped};
use serde::Serialize;
use tokio::sync::oneshot;
use tracing::Level;

use crate::failure::Failure;
use crate::journal;

/// Longest response to a prompt.
const ANSWER_BYTES_MAX: u64 = 4 << 10;

/// The escape sequences that [`Output::styled_line`] passes on, without their ESC: reset, bold, red and yellow.
const STYLES: [&str; 4] = ["[0m", "[1m", "[31m", "[33m"];

/// Buffered standard output. A closed pipe ends the command silently; any other write error is reported.
#[derive(Debug)]
pub(crate) struct Output {
    stdout: BufWriter<StdoutLock<'static>>,
    is_terminal: bool,
}

impl Output {
    pub(crate) fn stdout() -> Self {
        let stdout = io::stdout().lock();
        Self { is_terminal: stdout.is_terminal(), stdout: BufWriter::new(stdout) }
    }

    pub(crate) fn is_terminal(&self) -> bool {
        self.is_terminal
    }

    pub(crate) fn bytes(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        match self.is_terminal {
            true => self.unfiltered(printable(bytes).as_bytes()),
            false => self.unfiltered(bytes),
        }
    }

    pub(crate) fn line(&mut self, line: impl Display) -> Result<(), Failure> {
        match self.is_terminal {
            true => self.bytes(format!("{line}\n").as_bytes()),
            false => writeln!(self.stdout, "{line}").map_err(|error| broken(&error)),
        }
    }

    /// Prints a line of CSV. A terminal would show the header's byte order mark as an escape.
    pub(crate) fn csv_line(&mut self, line: &str) -> Result<(), Failure> {
        let shown = if self.is_terminal { line.trim_start_matches('\u{feff}') } else { line };
        self.line(shown)
    }

    /// Prints a line with bold, red or yellow text. All other escape sequences are escaped on a terminal.
    pub(crate) fn styled_line(&mut self, line: impl Display) -> Result<(), Failure> {
        match self.is_terminal {
            true => self.unfiltered(printable_with_styles(&format!("{line}\n")).as_bytes()),
            false => self.line(line),
        }
    }

    /// Prepares a user's text for a table column. On a terminal, its tabs and newlines are escaped too.
    pub(crate) fn cell<'a>(&self, text: &'a str) -> Cow<'a, str> {
        match self.is_terminal {
            true => escaped(text.as_bytes()).into(),
            false => text.into(),
        }
    }

    /// Prints one JSON object on one line.
    pub(crate) fn json(&mut self, object: &impl Serialize) -> Result<(), Failure> {
        if !self.is_terminal {
            return write_json(&mut self.stdout, object).map_err(|error| broken(&error));
        }
        let json = serde_json::to_string(object).map_err(|error| broken(&error.into()))?;
        self.line(printable_json(&json))
    }

    /// Writes the buffer. A command must call this before it ends, or write errors go unnoticed.
    pub(crate) fn flush(&mut self) -> Result<(), Failure> {
        self.stdout.flush().map_err(|error| broken(&error))
    }

    fn unfiltered(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        self.stdout.write_all(bytes).map_err(|error| broken(&error))
    }
}

/// Writes one JSON object and a newline.
pub(crate) fn write_json(out: &mut impl Write, object: &impl Serialize) -> io::Result<()> {
    serde_json::to_writer(&mut *out, object).map_err(io::Error::from)?;
    out.write_all(b"\n")
}

/// Converts a write error on standard output into a failure.
pub(crate) fn broken(error: &io::Error) -> Failure {
    match error.kind() {
        io::ErrorKind::BrokenPipe => Failure::BrokenPipe,
        _ => Failure::usage(format_args!("cannot write to standard output: {error}")),
    }
}

/// `-` for standard input or output, or a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum PathOrStdio {
    Standard,
    File(PathBuf),
}

impl From<&OsStr> for PathOrStdio {
    fn from(text: &OsStr) -> Self {
        match text == "-" {
            true => Self::Standard,
            false => Self::File(text.into()),
        }
    }
}

impl PathOrStdio {
    /// Opens it for reading, and returns its size if it has one.
    pub(crate) fn open(&self) -> Result<(Box<dyn BufRead + Send>, Option<u64>), Failure> {
        match self {
            Self::Standard => Ok((Box::new(BufReader::new(io::stdin())), None)),
            Self::File(path) => {
                let failed = |error: io::Error| Failure::file(path, &error);
                let file = File::open(path).map_err(failed)?;
                let metadata = file.metadata().map_err(failed)?;
                Ok((Box::new(BufReader::new(file)), metadata.is_file().then_some(metadata.len())))
            }
        }
    }

    /// Its name in messages.
    pub(crate) fn name(&self) -> String {
        match self {
            Self::Standard => "standard input".to_owned(),
            Self::File(path) => path.display().to_string(),
        }
    }
}

/// Reads all of `input`. Returns `None`, without reading further, if it is longer than `bytes_max`.
pub(crate) fn read_bounded(input: impl Read, bytes_max: usize) -> io::Result<Option<Vec<u8>>> {
    let mut bytes = Vec::new();
    input.take(bytes_max as u64 + 1).read_to_end(&mut bytes)?;
    Ok((bytes.len() <= bytes_max).then_some(bytes))
}

/// Waits for Enter or for the end of standard input.
pub(crate) async fn enter() -> Result<(), Failure> {
    answer().await.map(|_| ())
}

/// Reads one line from standard input; `None` at its end. A separate thread reads, so that a signal need not wait.
pub(crate) async fn answer() -> Result<Option<String>, Failure> {
    let (sender, read) = oneshot::channel();
    std::thread::spawn(move || {
        let mut line = String::new();
        let read = match io::stdin().lock().take(ANSWER_BYTES_MAX + 1).read_line(&mut line) {
            Ok(bytes) if bytes as u64 > ANSWER_BYTES_MAX => {
                Err(io::Error::other(format!("the line is longer than the limit of {ANSWER_BYTES_MAX} bytes")))
            }
            read => read.map(|bytes| (bytes > 0).then_some(line)),
        };
        // Sending fails if the command has already ended.
        let _ = sender.send(read);
    });
    match read.await {
        Ok(answer) => answer.map_err(|error| unreadable(&error)),
        Err(_) => Ok(None),
    }
}

pub(crate) fn unreadable(error: &io::Error) -> Failure {
    Failure::usage(format_args!("cannot read standard input: {error}"))
}

fn printable_with_styles(text: &str) -> String {
    let mut parts = text.split('\x1b');
    let mut result = printable(parts.next().unwrap_or_default().as_bytes());
    for part in parts {
        let is_style = STYLES.iter().any(|style| part.starts_with(style));
        result.push_str(if is_style { "\x1b" } else { "\\u{1b}" });
        result.push_str(&printable(part.as_bytes()));
    }
    result
}

/// Replaces unprintable characters with JSON escapes, so that the text still parses to the same value.
fn printable_json(json: &str) -> String {
    let mut result = String::with_capacity(json.len());
    for character in json.chars() {
        match is_unprintable(character) {
            true => result.extend(character.encode_utf16(&mut [0; 2]).iter().map(|unit| format!("\\u{unit:04x}"))),
            false => result.push(character),
        }
    }
    result
}

/// A number with its noun, as in `1 key` or `2 keys`.
pub(crate) fn counted(count: u64, noun: &str) -> String {
    polyarch_model::text::plural(count, noun)
}

/// The width of the terminal; `None` if standard output is not a terminal.
pub(crate) fn columns() -> Option<usize> {
    terminal_size::terminal_size_of(io::stdout()).map(|(width, _)| usize::from(width.0))
}

/// Formats Unix milliseconds as in RFC 3339. All three decimal places are printed, so the width is fixed.
pub(crate) fn moment(unix_ms: u64) -> String {
    // A `Timestamp` ends before 9999-12-31, the date of a certificate that never expires.
    let elapsed = SignedDuration::from_millis(i64::try_from(unix_ms).unwrap_or(i64::MAX));
    let time = DateTime::constant(1970, 1, 1, 0, 0, 0, 0).checked_add(elapsed);
    time.map_or_else(|_| unix_ms.to_string(), |time| format!("{time:.3}Z"))
}

/// A word for a POSIX shell, quoted if it has to be.
pub(crate) fn shell_word(path: &Path) -> String {
    let text = path.to_string_lossy();
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "/._-+=:,@%".contains(c);
    match !text.is_empty() && text.chars().all(is_plain) {
        true => text.into_owned(),
        false => format!("'{}'", text.replace('\'', r"'\''")),
    }
}

/// Whether output to `stream` may have colours.
pub(crate) fn has_colours(stream: &impl IsTerminal) -> bool {
    stream.is_terminal() && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty())
}

/// Prints an error and its hint on standard error.
pub(crate) fn complain(message: &str, hint: Option<&str>) {
    labelled("error", Level::ERROR, AnsiColor::Red, message);
    if let Some(hint) = hint {
        labelled("hint", Level::ERROR, AnsiColor::Cyan, hint);
    }
}

/// Prints a remark on standard error.
pub(crate) fn note(message: &str) {
    labelled("note", Level::INFO, AnsiColor::Cyan, message);
}

/// Prints a problem that does not fail the command on standard error.
pub(crate) fn warn(message: &str) {
    labelled("warning", Level::WARN, AnsiColor::Yellow, message);
}

fn labelled(label: &str, level: Level, colour: AnsiColor, message: &str) {
    let stderr = io::stderr();
    let style = match has_colours(&stderr) {
        true => Style::new().bold().fg_color(Some(colour.into())),
        false => Style::new(),
    };
    let message = if stderr.is_terminal() { printable(message.as_bytes()) } else { message.to_owned() };
    let text = format!("{style}{label}:{style:#} {message}\n");
    let text = if journal::is_stderr() { journal::prefixed(level, &text) } else { text };
    // A failure to write to standard error cannot be reported anywhere.
    let _ = stderr.lock().write_all(text.as_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_styled_line_keeps_only_the_known_styles() {
        let style = Style::new().bold().fg_color(Some(AnsiColor::Red.into()));
        let styled = format!("{style}open{style:#}");
        assert_eq!(printable_with_styles(&format!("{styled}\x1b[8m\x1b")), format!("{styled}\\u{{1b}}[8m\\u{{1b}}"));
    }

    #[test]
    fn printable_json_is_ascii_for_unprintable_characters_and_parses_to_the_same_value() {
        let text = "\x1b\x7f\u{9b}\u{202e}\u{e007f}\\";
        let json = printable_json(&serde_json::to_string(text).unwrap());
        assert!(json.bytes().all(|byte| byte.is_ascii_graphic()), "{json}");
        assert_eq!(serde_json::from_str::<String>(&json).unwrap(), text);
    }

    #[test]
    fn a_shell_reads_back_a_quoted_word() {
        assert_eq!(shell_word(Path::new("certs/node-1.toml")), "certs/node-1.toml");
        assert_eq!(shell_word(Path::new("it's here")), r"'it'\''s here'");
    }

    #[test]
    fn the_date_of_a_certificate_that_never_expires_is_printed() {
        assert_eq!(moment(253_402_300_799_000), "9999-12-31T23:59:59.000Z");
    }
}
