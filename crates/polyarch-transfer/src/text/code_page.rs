//! The names of encodings, and the test for whether text that is not Unicode can be read as Windows-1252.

use encoding_rs::{Encoding, WINDOWS_1252};

use crate::text::quoted;

/// The bytes to which Windows-1252 assigns no character.
const UNASSIGNED: [u8; 5] = [0x81, 0x8d, 0x8f, 0x90, 0x9d];
/// The most consecutive bytes outside ASCII in Western European text, as in "ação". Other scripts have longer runs.
const RUN_BYTES_MAX: usize = 2;
/// The most bytes of text that a note shows after the first guessed character.
const EXAMPLE_BYTES: usize = 20;

/// Parses the value of `--encoding`: a label of the WHATWG Encoding Standard, or the number of a Windows code page.
pub fn parse_encoding(name: &str) -> Result<&'static Encoding, &'static str> {
    let plain = name.to_lowercase().replace(['-', '_', ' '], "");
    let code_page = match plain.trim_start_matches("windows").trim_start_matches("cp") {
        "932" => "shift_jis".to_owned(),
        "936" => "gbk".to_owned(),
        "950" => "big5".to_owned(),
        "65001" | "utf8sig" => "utf-8".to_owned(),
        "1200" | "utf16" | "utf16le" => "utf-16le".to_owned(),
        "1201" | "utf16be" => "utf-16be".to_owned(),
        "10000" | "macroman" => "macintosh".to_owned(),
        number => format!("windows-{number}"),
    };
    [name, &plain, &code_page].iter().find_map(|label| Encoding::for_label_no_replacement(label.as_bytes())).ok_or(
        "expected a name such as utf-8, utf-16le, windows-1251, iso-8859-15, macintosh, shift_jis or gbk; \
         convert other encodings with iconv",
    )
}

/// Checks a stream for signs of an encoding other than Windows-1252, in which every sequence of bytes is valid.
#[derive(Default)]
pub(super) struct WesternCheck {
    /// The bytes after the last ASCII character.
    run: Vec<u8>,
}

impl WesternCheck {
    /// The length of the longest plausible prefix of the next bytes.
    pub(super) fn plausible_bytes(&mut self, bytes: &[u8]) -> usize {
        bytes.iter().position(|byte| !self.accepts(*byte)).unwrap_or(bytes.len())
    }

    fn accepts(&mut self, byte: u8) -> bool {
        if byte.is_ascii() {
            self.run.clear();
            return byte != 0;
        }
        self.run.push(byte);
        let is_utf8 = str::from_utf8(&self.run).is_ok();
        !is_utf8 && self.run.len() <= RUN_BYTES_MAX && !UNASSIGNED.contains(&byte)
    }
}

/// The note about a guess. It shows the start of `bytes`, so that the user can check the result.
pub(super) fn guess_note(bytes: &[u8]) -> String {
    let line = bytes.split(|byte| b"\r\n".contains(byte)).next().unwrap_or_default();
    let (example, _) = WINDOWS_1252.decode_without_bom_handling(&line[..line.len().min(EXAMPLE_BYTES)]);
    let example = quoted(example.as_bytes());
    format!("the file is not UTF-8 and is read as windows-1252, as in {example}; --encoding selects another encoding")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn common_spellings_name_an_encoding() {
        for (name, expected) in [
            ("1252", "windows-1252"),
            ("Latin-1", "windows-1252"),
            ("CP1250", "windows-1250"),
            ("cp932", "Shift_JIS"),
            ("cp866", "IBM866"),
            ("utf-16-be", "UTF-16BE"),
            ("mac_roman", "macintosh"),
        ] {
            assert_eq!(parse_encoding(name).map(Encoding::name), Ok(expected));
        }
        assert!(parse_encoding("cp850").is_err() && parse_encoding("iso-2022-kr").is_err());
    }
}
