//! The glob patterns of `KEYS` and `SCAN`. They match bytes, and no pattern is invalid.

/// Whether `text` matches a pattern with `*`, `?`, `[a-c]`, `[^a]` and `\` escapes. The time is at most proportional to the
/// product of the lengths.
pub fn matches(mut pattern: &[u8], mut text: &[u8]) -> bool {
    // The pattern after the last `*`, and the text that this `*` has not consumed.
    let mut star: Option<(&[u8], &[u8])> = None;
    loop {
        if let [b'*', rest @ ..] = pattern {
            (pattern, star) = (rest, Some((rest, text)));
            continue;
        }
        let [byte, tail @ ..] = text else { return pattern.is_empty() };
        match (match_byte(pattern, *byte), star) {
            (Some(rest), _) => (pattern, text) = (rest, tail),
            (None, Some((rest, [_, tail @ ..]))) => (pattern, text, star) = (rest, tail, Some((rest, tail))),
            (None, _) => return false,
        }
    }
}

/// The bytes that every match starts with.
pub(crate) fn literal_prefix(pattern: &[u8]) -> &[u8] {
    pattern.split(|byte| b"*?[\\".contains(byte)).next().unwrap_or_default()
}

/// The rest of the pattern, if its first item matches `byte`.
fn match_byte(pattern: &[u8], byte: u8) -> Option<&[u8]> {
    match pattern {
        [] => None,
        [b'?', rest @ ..] => Some(rest),
        [b'[', b'^', class @ ..] => match_class(class, byte, false),
        [b'[', class @ ..] => match_class(class, byte, true),
        [b'\\', literal, rest @ ..] | [literal, rest @ ..] => (*literal == byte).then_some(rest),
    }
}

fn match_class(mut class: &[u8], byte: u8, must_contain: bool) -> Option<&[u8]> {
    let mut contains = false;
    loop {
        let (first, last, rest) = match class {
            rest @ [] | [b']', rest @ ..] => return (contains == must_contain).then_some(rest),
            [b'\\', literal, rest @ ..] => (literal, literal, rest),
            [first, b'-', last, rest @ ..] => (first.min(last), first.max(last), rest),
            [literal, rest @ ..] => (literal, literal, rest),
        };
        contains |= (*first..=*last).contains(&byte);
        class = rest;
    }
}
