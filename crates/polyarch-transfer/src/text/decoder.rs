//! A reader that converts text to UTF-8.

use std::io::{self, BufRead, ErrorKind, Read};

use encoding_rs::{DecoderResult, Encoding, UTF_8, UTF_16BE, UTF_16LE, WINDOWS_1252};

use super::code_page::{WesternCheck, guess_note};

/// Enough bytes to recognize every signature below.
pub(super) const SIGNATURE_BYTES: u64 = 6;
const CHUNK_BYTES: usize = 64 << 10;
const UTF8_CHARACTER_BYTES_MAX: usize = 4;

/// Signatures of files that are commonly mistaken for importable text, with the error message for each.
const UNSUPPORTED: &[(&[u8], &str)] = &[
    (b"\xff\xfe\0\0", "the file is not UTF-8 but UTF-32; save it as UTF-8"),
    (b"\0\0\xfe\xff", "the file is not UTF-8 but UTF-32; save it as UTF-8"),
    (b"PK\x03\x04", "the file is a ZIP archive or a workbook; unpack it, or save the sheet as CSV"),
    (b"\xd0\xcf\x11\xe0", "the file is a binary workbook; save the sheet as CSV"),
    (b"\x28\xb5\x2f\xfd", "the file is compressed with zstd; decompress it first"),
    (b"7z\xbc\xaf\x27\x1c", "the file is a 7z archive; unpack it first"),
    (b"\x04\x22\x4d\x18", "the file is compressed with lz4; decompress it first"),
    (b"\xfd7zXZ\0", "the file is compressed with xz; decompress it first"),
];

/// The encodings that a text can have. A byte order mark (BOM) takes precedence.
pub(crate) enum Charset {
    /// UTF-8 or UTF-16.
    Unicode,
    /// Also Windows-1252, which is a guess. The function receives a note about it.
    UnicodeOrWestern(Box<dyn Fn(String)>),
    /// The user's choice.
    Named(&'static Encoding),
}

/// A reader that produces valid UTF-8. It returns all text before an invalid byte first, so its caller knows the line.
pub(super) struct Decoder<R> {
    input: R,
    decoder: encoding_rs::Decoder,
    guess: Guess,
    /// What the user can do about invalid text.
    remedy: &'static str,
    /// Input that is not converted yet.
    raw: Vec<u8>,
    text: String,
    consumed: usize,
    state: State,
}

enum Guess {
    /// The encoding is known.
    None,
    /// All text so far is ASCII.
    Pending(Box<dyn Fn(String)>),
    Western(WesternCheck),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Reading,
    /// The input has ended, and `raw` has the rest.
    Draining,
    Finished,
    Invalid,
}

impl<R: Read> Decoder<R> {
    pub(super) fn new(mut input: R, charset: Charset) -> io::Result<Self> {
        let mut raw = Vec::new();
        input.by_ref().take(SIGNATURE_BYTES).read_to_end(&mut raw)?;
        check_signature(&raw)?;
        let remedy = match charset {
            Charset::Unicode => "save it as UTF-8",
            _ => "name its encoding with --encoding, or save it as UTF-8",
        };
        let (encoding, guess) = match (charset, marked_encoding(&raw)) {
            (Charset::Named(encoding), _) | (_, Some(encoding)) => (encoding, Guess::None),
            (Charset::Unicode, None) => (UTF_8, Guess::None),
            (Charset::UnicodeOrWestern(report), None) => (UTF_8, Guess::Pending(report)),
        };
        let decoder = encoding.new_decoder();
        Ok(Self { input, decoder, guess, remedy, raw, text: String::new(), consumed: 0, state: State::Reading })
    }

    fn read_more(&mut self) -> io::Result<()> {
        let mut chunk = vec![0; CHUNK_BYTES];
        let read = loop {
            match self.input.read(&mut chunk) {
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                read => break read?,
            }
        };
        self.raw.extend_from_slice(&chunk[..read]);
        if read == 0 {
            self.state = State::Draining;
        }
        Ok(())
    }

    /// Moves a part of `raw` to `text`.
    fn convert(&mut self) -> io::Result<()> {
        if self.raw.is_empty() && self.state == State::Reading {
            self.read_more()?;
        }
        if matches!(self.guess, Guess::Pending(_)) && self.raw.first().is_some_and(|byte| !byte.is_ascii()) {
            self.make_guess()?;
        }
        let length = match &mut self.guess {
            Guess::None => self.raw.len(),
            Guess::Pending(_) => Encoding::ascii_valid_up_to(&self.raw),
            Guess::Western(check) => check.plausible_bytes(&self.raw),
        };
        let is_implausible = matches!(self.guess, Guess::Western(_)) && length < self.raw.len();
        let is_last = self.state == State::Draining && length == self.raw.len();
        let capacity = self.decoder.max_utf8_buffer_length_without_replacement(length);
        self.text.reserve(capacity.expect("a chunk is small"));
        let (result, _) =
            self.decoder.decode_to_string_without_replacement(&self.raw[..length], &mut self.text, is_last);
        self.raw.drain(..length);
        if result != DecoderResult::InputEmpty || is_implausible {
            self.state = State::Invalid;
        } else if is_last {
            self.state = State::Finished;
        }
        Ok(())
    }

    /// Selects the encoding at the first byte outside ASCII, with which `raw` starts.
    fn make_guess(&mut self) -> io::Result<()> {
        while self.raw.len() < UTF8_CHARACTER_BYTES_MAX && self.state == State::Reading {
            self.read_more()?;
        }
        let is_utf8 = !str::from_utf8(&self.raw).is_err_and(|error| error.valid_up_to() == 0);
        let is_western = !is_utf8 && WesternCheck::default().plausible_bytes(&self.raw) == self.raw.len();
        if let Guess::Pending(report) = std::mem::replace(&mut self.guess, Guess::None)
            && is_western
        {
            report(guess_note(&self.raw));
            self.decoder = WINDOWS_1252.new_decoder_without_bom_handling();
            self.guess = Guess::Western(WesternCheck::default());
        }
        Ok(())
    }

    fn invalid(&self) -> io::Error {
        let encoding = self.decoder.encoding();
        let problem = match self.guess {
            Guess::Western(_) => "not UTF-8, and does not look like windows-1252 either".to_owned(),
            _ if encoding == UTF_16LE || encoding == UTF_16BE => "not UTF-8, and not valid UTF-16 either".to_owned(),
            _ => format!("not {}", encoding.name()),
        };
        io::Error::new(ErrorKind::InvalidData, format!("the file is {problem}; {}", self.remedy))
    }
}

impl<R: Read> BufRead for Decoder<R> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        while self.consumed == self.text.len() && self.state != State::Finished {
            if self.state == State::Invalid {
                return Err(self.invalid());
            }
            self.text.clear();
            self.consumed = 0;
            self.convert()?;
        }
        Ok(&self.text.as_bytes()[self.consumed..])
    }

    fn consume(&mut self, bytes: usize) {
        self.consumed += bytes;
    }
}

impl<R: Read> Read for Decoder<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.fill_buf()?.read(buffer)?;
        self.consume(read);
        Ok(read)
    }
}

/// The encoding that the start of a text shows, by a BOM or by the zero bytes of UTF-16.
pub fn marked_encoding(start: &[u8]) -> Option<&'static Encoding> {
    match start {
        [1..=0x7f, 0, 1..=0xff, ..] => Some(UTF_16LE),
        [0, 1..=0x7f, _, 1..=0xff, ..] => Some(UTF_16BE),
        _ => Encoding::for_bom(start).map(|(encoding, _)| encoding),
    }
}

fn check_signature(start: &[u8]) -> io::Result<()> {
    if let Some((_, message)) = UNSUPPORTED.iter().find(|(signature, _)| start.starts_with(signature)) {
        return Err(io::Error::new(ErrorKind::InvalidData, *message));
    }
    if matches!(start, [b'B', b'Z', b'h', b'1'..=b'9', b'1', b'A']) {
        return Err(io::Error::new(ErrorKind::InvalidData, "the file is compressed with bzip2; decompress it first"));
    }
    Ok(())
}
