//! Standard output, lines of input, colours.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, IsTerminal, Read, StdoutLock, Write};
use std::num::NonZero;
use std::path::{Path, PathBuf};

use clap::builder::styling::{AnsiColor, Style};
use serde::Serialize;
use time::OffsetDateTime;
use time::format_description::well_known::Iso8601;
use time::format_description::well_known::iso8601::{Config, EncodedConfig, TimePrecision};
use tokio::sync::oneshot;

use crate::failure::Failure;

/// Standard output, buffered: the one way in which commands print. A reader that has gone ends the command quietly, any
/// other failure with words.
#[derive(Debug)]
pub(crate) struct Output {
    stdout: BufWriter<StdoutLock<'static>>,
}

impl Output {
    pub(crate) fn stdout() -> Self {
        Self { stdout: BufWriter::new(io::stdout().lock()) }
    }

    pub(crate) fn bytes(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        self.stdout.write_all(bytes).map_err(|error| broken(&error))
    }

    pub(crate) fn line(&mut self, line: impl std::fmt::Display) -> Result<(), Failure> {
        writeln!(self.stdout, "{line}").map_err(|error| broken(&error))
    }

    /// One object on one line.
    pub(crate) fn json(&mut self, object: &impl Serialize) -> Result<(), Failure> {
        write_json(&mut self.stdout, object).map_err(|error| broken(&error))
    }

    /// Passes everything on. What is not flushed when a command ends is lost with its errors.
    pub(crate) fn flush(&mut self) -> Result<(), Failure> {
        self.stdout.flush().map_err(|error| broken(&error))
    }
}

/// Writes one object and a line's end.
pub(crate) fn write_json(out: &mut impl Write, object: &impl Serialize) -> io::Result<()> {
    serde_json::to_writer(&mut *out, object).map_err(io::Error::from)?;
    out.write_all(b"\n")
}

/// What a failed write to standard output is to the command.
pub(crate) fn broken(error: &io::Error) -> Failure {
    match error.kind() {
        io::ErrorKind::BrokenPipe => Failure::BrokenPipe,
        _ => Failure::usage(format_args!("cannot write to standard output: {error}")),
    }
}

/// `-` for standard input or output, or a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Place {
    Standard,
    File(PathBuf),
}

impl From<&OsStr> for Place {
    fn from(text: &OsStr) -> Self {
        match text == "-" {
            true => Self::Standard,
            false => Self::File(text.into()),
        }
    }
}

impl Place {
    /// Opens it to be read, with its size where it has one.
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

    /// What to call it in a message.
    pub(crate) fn name(&self) -> String {
        match self {
            Self::Standard => "standard input".to_owned(),
            Self::File(path) => path.display().to_string(),
        }
    }
}

/// All of standard input, of at most `bytes_max`.
pub(crate) fn read_stdin(bytes_max: u64) -> Result<Vec<u8>, Failure> {
    let mut bytes = Vec::new();
    io::stdin().lock().take(bytes_max + 1).read_to_end(&mut bytes).map_err(|error| unreadable(&error))?;
    match bytes.len() as u64 > bytes_max {
        true => Err(Failure::usage(format_args!("standard input has more than {bytes_max} bytes"))),
        false => Ok(bytes),
    }
}

/// Waits until somebody presses Enter, or standard input ends.
pub(crate) async fn enter() -> Result<(), Failure> {
    answer().await.map(|_| ())
}

/// The next line that somebody types; `None` when standard input has ended. It is read on a thread of its own, which a
/// signal need not wait for.
pub(crate) async fn answer() -> Result<Option<String>, Failure> {
    let (sender, read) = oneshot::channel();
    std::thread::spawn(move || {
        let mut line = String::new();
        let read = io::stdin().read_line(&mut line);
        // An error says that the command has ended meanwhile.
        let _ = sender.send(read.map(|bytes| (bytes > 0).then_some(line)));
    });
    match read.await {
        Ok(answer) => answer.map_err(|error| unreadable(&error)),
        Err(_) => Ok(None),
    }
}

fn unreadable(error: &io::Error) -> Failure {
    Failure::usage(format_args!("standard input: {error}"))
}

/// Bytes for people: text as it is, without anything that would move the cursor or pass for something else.
/// [`unescaped`] reads it back.
pub(crate) fn escaped(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            match character {
                '\\' => text.push_str("\\\\"),
                character if character.is_control() || is_format(character) => text.extend(character.escape_default()),
                character => text.push(character),
            }
        }
        chunk.invalid().iter().for_each(|byte| text.push_str(&format!("\\x{byte:02x}")));
    }
    text
}

/// Whether a character shows nothing by itself, or changes the order in which those behind it are shown.
fn is_format(character: char) -> bool {
    matches!(
        character,
        '\u{ad}'
            | '\u{61c}'
            | '\u{180e}'
            | '\u{200b}'..='\u{200f}'
            | '\u{2028}'..='\u{202e}'
            | '\u{2060}'..='\u{206f}'
            | '\u{feff}'
            | '\u{fff9}'..='\u{fffb}'
            | '\u{e0001}'..='\u{e007f}'
    )
}

/// The bytes of which [`escaped`] made this; `None` of what it never makes.
pub(crate) fn unescaped(text: &[u8]) -> Option<Vec<u8>> {
    let (mut bytes, mut rest) = (Vec::with_capacity(text.len()), text);
    while let Some(at) = rest.iter().position(|byte| *byte == b'\\') {
        bytes.extend_from_slice(&rest[..at]);
        let (escape, behind) = rest[at + 1..].split_first()?;
        rest = behind;
        match escape {
            b'\\' => bytes.push(b'\\'),
            b't' => bytes.push(b'\t'),
            b'r' => bytes.push(b'\r'),
            b'n' => bytes.push(b'\n'),
            b'x' => {
                let (digits, behind) = rest.split_at_checked(2)?;
                bytes.push(hex(digits)? as u8);
                rest = behind;
            }
            b'u' => {
                let end = rest.iter().position(|byte| *byte == b'}')?;
                let character = char::from_u32(hex(rest[..end].strip_prefix(b"{")?)?)?;
                bytes.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
                rest = &rest[end + 1..];
            }
            _ => return None,
        }
    }
    bytes.extend_from_slice(rest);
    Some(bytes)
}

fn hex(digits: &[u8]) -> Option<u32> {
    u32::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok()
}

/// The beginning of a text that has more characters than this.
pub(crate) fn shortened(text: String, chars_max: usize) -> String {
    match text.char_indices().nth(chars_max) {
        Some(_) => text.chars().take(chars_max - 1).chain(['…']).collect(),
        None => text,
    }
}

/// How many characters a line has room for; `None` where standard output is no terminal.
pub(crate) fn columns() -> Option<usize> {
    terminal_size::terminal_size_of(io::stdout()).map(|(width, _)| usize::from(width.0))
}

/// As in RFC 3339, with all three digits of the milliseconds: one column.
const TIME: &Iso8601<MILLISECONDS> = &Iso8601;
const MILLISECONDS: EncodedConfig =
    Config::DEFAULT.set_time_precision(TimePrecision::Second { decimal_digits: NonZero::new(3) }).encode();

/// A moment in Unix milliseconds, for people.
pub(crate) fn moment(unix_ms: u64) -> String {
    let time = OffsetDateTime::from_unix_timestamp_nanos(i128::from(unix_ms) * 1_000_000).ok();
    time.and_then(|time| time.format(TIME).ok()).unwrap_or_else(|| unix_ms.to_string())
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

/// Whether what goes to `stream` may have colours.
pub(crate) fn has_colours(stream: &impl IsTerminal) -> bool {
    stream.is_terminal() && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty())
}

/// Prints why a command failed, and what to do about it, on stderr.
pub(crate) fn complain(message: &str, hint: Option<&str>) {
    labelled("error", AnsiColor::Red, message);
    if let Some(hint) = hint {
        labelled("hint", AnsiColor::Cyan, hint);
    }
}

/// Prints something on stderr that the output itself does not say.
pub(crate) fn note(message: &str) {
    labelled("note", AnsiColor::Cyan, message);
}

fn labelled(label: &str, colour: AnsiColor, message: &str) {
    let stderr = io::stderr();
    let style = match has_colours(&stderr) {
        true => Style::new().bold().fg_color(Some(colour.into())),
        false => Style::new(),
    };
    // Nobody left to be told that nobody can be told.
    let _ = writeln!(stderr.lock(), "{style}{label}:{style:#} {message}");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_escaped_can_be_told_from_what_is_not() {
        assert_eq!(escaped("grün\t\\n\n".as_bytes()), "grün\\t\\\\n\\n");
        assert_eq!(escaped(b"a\xffb\x1b[31m"), "a\\xffb\\u{1b}[31m");
        assert_eq!(escaped("a\u{202e}b".as_bytes()), "a\\u{202e}b", "the b would stand before the a");
    }

    #[test]
    fn what_was_escaped_is_read_back() {
        for bytes in ["gr\u{fc}n\t\\n\r\n\0\u{202e}\u{e007f}\\".as_bytes(), b"a\xffb\x1b[31m\xe2\x82", b""] {
            assert_eq!(unescaped(escaped(bytes).as_bytes()).as_deref(), Some(bytes));
        }
        for text in ["\\", "a\\b", "\\x4", "\\xgg", "\\u41", "\\u{41", "\\u{}", "\\u{110000}"] {
            assert_eq!(unescaped(text.as_bytes()), None, "{text}");
        }
    }

    #[test]
    fn what_is_shortened_says_so_and_is_never_longer() {
        assert_eq!(shortened("größer".to_owned(), 6), "größer");
        assert_eq!(shortened("größer".to_owned(), 5), "größ…");
    }

    #[test]
    fn a_shell_reads_back_a_quoted_word() {
        assert_eq!(shell_word(Path::new("certs/node-1.toml")), "certs/node-1.toml");
        assert_eq!(shell_word(Path::new("it's here")), r"'it'\''s here'");
    }
}
