//! The request parser. A request is a flat array of strings or an inline line, in RESP2 and RESP3 alike.
//!
//! (Rejected: the crate `redis-protocol`. It has no inline commands and no limits, and parses an incomplete frame again
//! from its start.)

use bytes::{Buf, Bytes, BytesMut};
use polyarch_redis::parse_integer;

/// The longest inline request.
const LINE_BYTES_MAX: usize = 64 << 10;
/// The longest `*COUNT` or `$LENGTH` line.
const HEADER_BYTES_MAX: usize = 32;
/// The longest argument. The connection's input buffer must hold all of it.
const BULK_BYTES_MAX: usize = 48 << 20;
/// The memory of an argument in addition to its length.
const ARGUMENT_BYTES: usize = 64;
/// The most arguments for which a request allocates memory before they arrive.
const RESERVED_ARGUMENTS_MAX: usize = 32;

/// The largest request that a [`Parser`] accepts.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct RequestLimits {
    /// Arguments, including the command's name.
    pub arguments_max: usize,
    /// The total length of the arguments.
    pub bytes_max: usize,
}

impl RequestLimits {
    /// Before authentication.
    pub const UNAUTHENTICATED: Self = Self { arguments_max: 10, bytes_max: 16 << 10 };
    /// After authentication.
    pub const AUTHENTICATED: Self = Self { arguments_max: 1 << 22, bytes_max: 320 << 20 };
}

/// Why input is not a request. The connection cannot continue.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ProtocolError {
    /// The number of arguments is malformed or over this limit.
    #[error("invalid multibulk length (a command can have {0} arguments)")]
    Count(usize),
    /// A length is malformed, or the lengths total more than this limit.
    #[error("invalid bulk length (a command can have {0} bytes, and one argument {max})", max = .0.min(&BULK_BYTES_MAX))]
    Length(usize),
    /// An argument starts with this byte.
    #[error("expected '$', got '{}'", .0.escape_ascii())]
    NotBulk(u8),
    /// An argument is longer than announced.
    #[error("an argument does not end with CRLF")]
    Unterminated,
    /// An inline request is over the limit.
    #[error("too big inline request")]
    LineTooLong,
    /// A quote of an inline request is not closed, or is not followed by a space.
    #[error("unbalanced quotes in request")]
    Quotes,
}

/// An incremental parser. Beyond a kilobyte, it allocates only for bytes that have arrived.
#[derive(Debug, Default)]
pub struct Parser {
    arguments: Vec<Bytes>,
    /// Arguments of the current request that are still to come.
    missing: usize,
    bytes: usize,
    /// Bytes of an incomplete inline request that have no line end.
    searched: usize,
}

impl Parser {
    /// Consumes input up to the end of the next request, and returns its arguments, of which there is at least one.
    /// Returns `None` if more input is needed.
    ///
    /// # Errors
    /// If the input is malformed or over the limits.
    pub fn parse(&mut self, input: &mut BytesMut, limits: RequestLimits) -> Result<Option<Vec<Bytes>>, ProtocolError> {
        loop {
            let has_advanced = match input.first() {
                None => false,
                Some(b'$') if self.missing > 0 => self.bulk(input, limits)?,
                Some(other) if self.missing > 0 => return Err(ProtocolError::NotBulk(*other)),
                Some(b'*') => self.array(input, limits)?,
                Some(_) => self.inline(input, limits)?,
            };
            if !has_advanced {
                return Ok(None);
            }
            if self.missing == 0 && !self.arguments.is_empty() {
                return Ok(Some(std::mem::take(self).arguments));
            }
        }
    }

    /// The arguments of the incomplete request.
    pub(crate) fn arguments(&self) -> &[Bytes] {
        &self.arguments
    }

    /// The memory of the incomplete request, or 0 between requests.
    pub fn memory_bytes(&self) -> usize {
        self.bytes + (self.arguments.len() + self.missing.min(1)) * ARGUMENT_BYTES
    }

    fn array(&mut self, input: &mut BytesMut, limits: RequestLimits) -> Result<bool, ProtocolError> {
        let invalid = || ProtocolError::Count(limits.arguments_max);
        let Some((count, end)) = header(input).map_err(|()| invalid())? else { return Ok(false) };
        self.missing =
            usize::try_from(count.max(0)).ok().filter(|count| *count <= limits.arguments_max).ok_or_else(invalid)?;
        self.arguments = Vec::with_capacity(self.missing.min(RESERVED_ARGUMENTS_MAX));
        input.advance(end);
        Ok(true)
    }

    fn bulk(&mut self, input: &mut BytesMut, limits: RequestLimits) -> Result<bool, ProtocolError> {
        let invalid = || ProtocolError::Length(limits.bytes_max);
        let Some((len, start)) = header(input).map_err(|()| invalid())? else { return Ok(false) };
        let len = usize::try_from(len)
            .ok()
            .filter(|len| *len <= limits.bytes_max.saturating_sub(self.bytes).min(BULK_BYTES_MAX))
            .ok_or_else(invalid)?;
        let Some(argument) = input.get(start..start + len + 2) else { return Ok(false) };
        // A copy, because a stored value must not keep the whole input buffer alive.
        self.arguments.push(Bytes::copy_from_slice(argument.strip_suffix(b"\r\n").ok_or(ProtocolError::Unterminated)?));
        (self.missing, self.bytes) = (self.missing - 1, self.bytes + len);
        input.advance(start + len + 2);
        Ok(true)
    }

    fn inline(&mut self, input: &mut BytesMut, limits: RequestLimits) -> Result<bool, ProtocolError> {
        self.searched += input[self.searched..].iter().take_while(|byte| **byte != b'\n').count();
        if self.searched > LINE_BYTES_MAX.min(limits.bytes_max) {
            return Err(ProtocolError::LineTooLong);
        }
        if self.searched == input.len() {
            return Ok(false);
        }
        let line = input.split_to(std::mem::take(&mut self.searched) + 1);
        let mut rest = line.trim_ascii();
        while !rest.is_empty() {
            if self.arguments.len() == limits.arguments_max {
                return Err(ProtocolError::Count(limits.arguments_max));
            }
            self.arguments.push(word(&mut rest).ok_or(ProtocolError::Quotes)?);
            rest = rest.trim_ascii_start();
        }
        Ok(true)
    }
}

/// The memory of a parsed request.
pub(crate) fn memory_bytes(arguments: &[Bytes]) -> usize {
    arguments.iter().map(|argument| ARGUMENT_BYTES + argument.len()).sum()
}

/// The number after the type byte, and the length of the line. `None` if the line is incomplete.
fn header(input: &[u8]) -> Result<Option<(i64, usize)>, ()> {
    let digit = |byte: u8| i64::from(byte - b'0');
    // Nearly all numbers are this short.
    match *input {
        [_, ones @ b'0'..=b'9', b'\r', b'\n', ..] => Ok(Some((digit(ones), 4))),
        [_, tens @ b'1'..=b'9', ones @ b'0'..=b'9', b'\r', b'\n', ..] => Ok(Some((10 * digit(tens) + digit(ones), 5))),
        [_, hundreds @ b'1'..=b'9', tens @ b'0'..=b'9', ones @ b'0'..=b'9', b'\r', b'\n', ..] => {
            Ok(Some((100 * digit(hundreds) + 10 * digit(tens) + digit(ones), 6)))
        }
        _ => any_header(input),
    }
}

fn any_header(input: &[u8]) -> Result<Option<(i64, usize)>, ()> {
    match input.iter().take(HEADER_BYTES_MAX).position(|byte| *byte == b'\n') {
        Some(end) => Ok(Some((input[1..end].strip_suffix(b"\r").and_then(parse_integer).ok_or(())?, end + 1))),
        None if input.len() < HEADER_BYTES_MAX => Ok(None),
        None => Err(()),
    }
}

/// Takes one word of an inline request, with the quotes and escapes of `redis-cli`.
fn word(rest: &mut &[u8]) -> Option<Bytes> {
    let (mut word, mut quote) = (Vec::new(), None);
    let ends = |rest: &[u8]| rest.first().is_none_or(u8::is_ascii_whitespace);
    while quote.is_some() || !ends(rest) {
        match (quote, *rest.split_off_first()?) {
            (None, byte @ (b'"' | b'\'')) => quote = Some(byte),
            (Some(open), byte) if byte == open => return ends(rest).then(|| word.into()),
            (Some(b'"'), b'\\') => word.push(escape(rest)?),
            (Some(_), b'\\') if rest.starts_with(b"'") => word.push(*rest.split_off_first()?),
            (_, byte) => word.push(byte),
        }
    }
    Some(word.into())
}

/// Takes what follows a backslash.
fn escape(rest: &mut &[u8]) -> Option<u8> {
    Some(match *rest.split_off_first()? {
        b'x' if rest.get(..2).is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit)) => {
            u8::from_str_radix(str::from_utf8(rest.split_off(..2)?).ok()?, 16).ok()?
        }
        b'n' => b'\n',
        b'r' => b'\r',
        b't' => b'\t',
        b'b' => 8,
        b'a' => 7,
        other => other,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_headers_follow_the_rules_of_all_others() {
        let alphabet = b"019-/:\r\n";
        for number in 0..alphabet.len().pow(5) {
            let letters = (0..5).map(|place| alphabet[number / alphabet.len().pow(place) % alphabet.len()]);
            let input: Vec<u8> = std::iter::once(b'$').chain(letters).collect();
            assert_eq!(header(&input), any_header(&input), "{}", input.escape_ascii());
        }
    }
}
