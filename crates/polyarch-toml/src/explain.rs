//! Explanations of the mistakes that editors, word processors and other operating systems introduce.

use std::path::Path;

const TYPOGRAPHIC_QUOTES: [char; 8] = ['“', '”', '„', '‘', '’', '‚', '«', '»'];

/// The location and the cause of a TOML error.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Explanation {
    /// The line number, starting at 1.
    pub line: usize,
    /// The cause and, if one is known, the fix. It contains no control characters.
    pub message: String,
}

/// Explains an error from parsing or deserializing `text`.
pub fn explain(text: &str, error: &toml::de::Error) -> Explanation {
    let at = text.floor_char_boundary(error.span().map_or(0, |span| span.start));
    let (before, after) = text.split_at(at);
    // The line of the error, without a trailing comment.
    let start = before.rfind('\n').map_or(0, |newline| newline + 1);
    let line = &text[start..at + after.find(['\n', '#']).unwrap_or(after.len())];
    let hint = match text.parse::<toml::Table>() {
        Ok(_) => type_hint(error.message(), after),
        Err(_) => syntax_hint(line.trim_end_matches('\r')),
    };
    let message = match hint {
        Some(hint) => format!("{}; {hint}", error.message()),
        None => error.message().to_owned(),
    };
    Explanation { line: 1 + before.matches('\n').count(), message: escape_invisible(&message) }
}

/// Explains a path that was written for Windows or for a shell. Returns the problem as a predicate of the path.
///
/// Such names are legal on Unix, so only the part of the path that does not exist is checked.
pub fn path_problem(path: &Path) -> Option<&'static str> {
    let existing = path.ancestors().find(|ancestor| ancestor.exists());
    let missing = existing.and_then(|existing| path.strip_prefix(existing).ok()).unwrap_or(path).to_string_lossy();
    if missing.contains(char::is_control) {
        Some(
            "contains a control character, because a backslash in double quotes starts an escape; separate directories with `/`",
        )
    } else if matches!(missing.as_bytes(), [b'A'..=b'Z' | b'a'..=b'z', b':', b'/' | b'\\', ..]) {
        Some("begins with a Windows drive letter; use a path on this machine")
    } else if missing.contains('\\') {
        Some("contains a backslash; separate directories with `/`")
    } else if missing == "~" || missing.starts_with("~/") {
        Some("begins with `~`, which only a shell expands; write the full path")
    } else if missing.split('/').any(is_variable) {
        Some("contains a `$` variable, which only a shell expands; write the full path")
    } else if missing.starts_with(TYPOGRAPHIC_QUOTES) {
        Some("begins with a typographic quote; remove the extra quotes")
    } else {
        None
    }
}

/// Whether a name in a path begins as `$HOME`, `${HOME}` or `$(pwd)` do.
fn is_variable(name: &str) -> bool {
    matches!(name.as_bytes(), [b'$', b'A'..=b'Z' | b'a'..=b'z' | b'_' | b'{' | b'(', ..])
}

fn syntax_hint(line: &str) -> Option<String> {
    if let Some(quote) = line.chars().find(|character| TYPOGRAPHIC_QUOTES.contains(character)) {
        Some(format!("the line contains the typographic quote {quote}, use straight quotes (\") instead"))
    } else if let Some(invisible) = line.chars().find(|character| *character != '\t' && is_invisible(*character)) {
        Some(format!("the line contains the invisible character U+{:04X}, delete it", u32::from(invisible)))
    } else if line.contains('\\') {
        Some("a backslash in double quotes starts an escape, so separate directories with `/`".to_owned())
    } else if line.trim_start().starts_with(';') || line.trim_start().starts_with("//") {
        Some("a comment begins with `#`".to_owned())
    } else if line.starts_with("```") {
        Some("the line is a Markdown code fence, delete it".to_owned())
    } else {
        None
    }
}

/// `value` is the text from the start of the rejected value.
fn type_hint(message: &str, value: &str) -> Option<String> {
    let quoted = value.strip_prefix(['"', '\''])?.split(['"', '\'']).next()?;
    if !message.starts_with("invalid type: string") {
        None
    } else if message.ends_with("expected a sequence") {
        Some("write a list in brackets, with each element in quotes: [\"...\", \"...\"]".to_owned())
    } else if quoted.parse::<f64>().is_ok() || quoted.parse::<bool>().is_ok() {
        Some("remove the quotes".to_owned())
    } else {
        None
    }
}

/// Control characters, spaces other than U+0020, zero-width characters and direction overrides.
fn is_invisible(character: char) -> bool {
    character.is_control()
        || (character.is_whitespace() && character != ' ')
        || matches!(character, '\u{AD}' | '\u{200B}'..='\u{200F}' | '\u{202A}'..='\u{202E}' | '\u{2060}'..='\u{2069}' | '\u{FEFF}')
}

/// A parser's message can quote text from the file.
fn escape_invisible(message: &str) -> String {
    let mut escaped = String::new();
    for character in message.chars() {
        match is_invisible(character) {
            true => escaped.extend(character.escape_default()),
            false => escaped.push(character),
        }
    }
    escaped
}
