//! Bounded reading and decoding of a text file.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

/// Reads a text file of at most `bytes_max` bytes in UTF-8 or UTF-16, with or without a byte order mark.
///
/// # Errors
/// The error of the file system, or [`io::ErrorKind::InvalidData`] if the file is too large or has another encoding.
pub fn read(path: &Path, bytes_max: u64) -> io::Result<String> {
    read_from(&mut File::open(path)?, bytes_max)
}

/// Like [`read`], for any input.
///
/// # Errors
/// As [`read`].
pub fn read_from(input: &mut dyn Read, bytes_max: u64) -> io::Result<String> {
    let mut bytes = Vec::new();
    input.take(bytes_max + 1).read_to_end(&mut bytes)?;
    let text = match bytes.len() as u64 > bytes_max {
        true => Err(format!("the file is larger than the limit of {} KiB; check the path", bytes_max >> 10)),
        false => decode(&bytes),
    };
    text.map(|text| normalize(&text)).map_err(|problem| io::Error::new(io::ErrorKind::InvalidData, problem))
}

/// Without a byte order mark, the NUL bytes identify the encoding, because a TOML file begins with an ASCII character.
fn decode(bytes: &[u8]) -> Result<String, String> {
    match bytes {
        [0xFF, 0xFE, 0, 0, ..] | [0, 0, 0xFE, 0xFF, ..] | [1..=0x7F, 0, 0, 0, ..] | [0, 0, 0, 1..=0x7F, ..] => {
            Err("the file is UTF-32; save it as UTF-8".to_owned())
        }
        [0xFF, 0xFE, ..] | [1..=0x7F, 0, ..] => utf16(bytes, u16::from_le_bytes),
        [0xFE, 0xFF, ..] | [0, 1..=0x7F, ..] => utf16(bytes, u16::from_be_bytes),
        [b'{', b'\\', b'r', b't', b'f', ..] => Err("the file is rich text (RTF); save it as plain text".to_owned()),
        _ => str::from_utf8(bytes).map(str::to_owned).map_err(|error| {
            let line = 1 + bytes[..error.valid_up_to()].iter().filter(|byte| **byte == b'\n').count();
            format!("line {line} is not UTF-8; save the file as UTF-8")
        }),
    }
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, String> {
    let (pairs, rest) = bytes.as_chunks();
    let text = char::decode_utf16(pairs.iter().copied().map(unit)).collect::<Result<String, _>>();
    text.ok().filter(|_| rest.is_empty()).ok_or_else(|| "the file is not valid UTF-16; save it as UTF-8".to_owned())
}

/// Removes byte order marks and the DOS end-of-file marker, and converts CR, CRLF and CRCRLF line endings to LF.
fn normalize(text: &str) -> String {
    let text = text.trim_start_matches('\u{FEFF}').trim_end_matches('\u{1A}');
    text.replace("\r\r\n", "\n").replace("\r\n", "\n").replace('\r', "\n")
}
