//! Escaping of keys, values and input for messages and terminals.

/// Converts bytes to one line of unambiguous, printable text. [`unescaped`] reverses it.
pub fn escaped(bytes: &[u8]) -> String {
    escape(bytes, |character| character == '\\' || is_unprintable(character))
}

/// Makes text safe for a terminal. Newlines, tabs and backslashes stay, so text from [`escaped`] is unchanged.
pub fn printable(bytes: &[u8]) -> String {
    escape(bytes, |character| is_unprintable(character) && !matches!(character, '\n' | '\t'))
}

/// Like [`printable`], but also escapes newlines and tabs.
pub fn printable_line(text: &str) -> String {
    escape(text.as_bytes(), is_unprintable)
}

/// Formats a piece of the input for a message: escaped, shortened and in backticks.
pub fn quoted(text: impl AsRef<[u8]>) -> String {
    let text = text.as_ref();
    format!("`{}`", shortened(escaped(&text[..text.len().min(256)]), 60))
}

/// Truncates a text to `chars_max` characters, including the ellipsis.
pub fn shortened(text: String, chars_max: usize) -> String {
    match text.char_indices().nth(chars_max) {
        Some(_) => text.chars().take(chars_max - 1).chain(['…']).collect(),
        None => text,
    }
}

fn escape(bytes: &[u8], needs_escape: impl Fn(char) -> bool) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            match needs_escape(character) {
                true => text.extend(character.escape_default()),
                false => text.push(character),
            }
        }
        chunk.invalid().iter().for_each(|byte| text.push_str(&format!("\\x{byte:02x}")));
    }
    text
}

/// Whether a character is a control or format character.
pub fn is_unprintable(character: char) -> bool {
    character.is_control() || is_format(character)
}

/// Whether a character is invisible or changes the display order of the text after it.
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

/// Reverses [`escaped`]. Returns `None` for an invalid escape.
pub fn unescaped(text: &[u8]) -> Option<Vec<u8>> {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escaping_is_unambiguous() {
        assert_eq!(escaped("grün\t\\n\n".as_bytes()), "grün\\t\\\\n\\n");
        assert_eq!(escaped(b"a\xffb\x1b[31m"), "a\\xffb\\u{1b}[31m");
        assert_eq!(escaped("a\u{202e}b".as_bytes()), "a\\u{202e}b", "the b would stand before the a");
    }

    #[test]
    fn printable_text_keeps_its_layout_and_is_not_escaped_twice() {
        assert_eq!(printable(b"a\tb\n\x1b[2J\r\xff"), "a\tb\n\\u{1b}[2J\\r\\xff");
        let once = escaped("\\\u{9b}\u{202e}".as_bytes());
        assert_eq!(printable(once.as_bytes()), once);
    }

    #[test]
    fn escaped_text_is_read_back() {
        for bytes in ["gr\u{fc}n\t\\n\r\n\0\u{202e}\u{e007f}\\".as_bytes(), b"a\xffb\x1b[31m\xe2\x82", b""] {
            assert_eq!(unescaped(escaped(bytes).as_bytes()).as_deref(), Some(bytes));
        }
        for text in ["\\", "a\\b", "\\x4", "\\xgg", "\\u41", "\\u{41", "\\u{}", "\\u{110000}"] {
            assert_eq!(unescaped(text.as_bytes()), None, "{text}");
        }
    }

    #[test]
    fn shortened_text_has_an_ellipsis_and_is_never_longer() {
        assert_eq!(shortened("größer".to_owned(), 6), "größer");
        assert_eq!(shortened("größer".to_owned(), 5), "größ…");
    }
}
