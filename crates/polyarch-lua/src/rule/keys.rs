//! Keeps addresses out of a rule's tables.
//!
//! Lua hashes a table or a function by its address, which differs between nodes. With such a key, the layout of a table
//! would differ too, and with it the table's memory and the length `#t` if it has gaps. Lua has no hook for the use of a
//! key, so each `[key]` in the source becomes a call of a function that replaces such keys.

/// The global function of `sandbox.lua` that every key passes through.
pub(super) const FUNCTION: &str = "__key";

/// The source with `[__key(key)]` for each `[key]`. Its lines keep their numbers.
pub(super) fn guarded(source: &str) -> Vec<u8> {
    let mut guarded = Vec::with_capacity(source.len());
    let mut rest = source.as_bytes();
    while !rest.is_empty() {
        let (token, after) = rest.split_at(token_len(rest).min(rest.len()));
        match token {
            b"[" => guarded.extend([b"[", FUNCTION.as_bytes(), b"("].concat()),
            b"]" => guarded.extend(b")]"),
            _ => guarded.extend(token),
        }
        rest = after;
    }
    guarded
}

/// The length of the comment or string at the start of `text`; 1 for anything else.
fn token_len(text: &[u8]) -> usize {
    match text {
        [b'-', b'-', comment @ ..] => {
            let line_len = || comment.iter().take_while(|byte| !b"\r\n".contains(byte)).count();
            2 + long_string_len(comment).unwrap_or_else(line_len)
        }
        [quote @ (b'"' | b'\''), ..] => {
            let mut end = 1;
            while end < text.len() && text[end] != *quote {
                end += if text[end] == b'\\' { 2 } else { 1 };
            }
            end + 1
        }
        _ => long_string_len(text).unwrap_or(1),
    }
}

/// The length of the string `[[text]]` or `[==[text]==]` at the start of `text`.
fn long_string_len(text: &[u8]) -> Option<usize> {
    let level = text.strip_prefix(b"[")?.iter().take_while(|byte| **byte == b'=').count();
    let content = text[1 + level..].strip_prefix(b"[")?;
    let closing = [b"]", &text[1..=level], b"]"].concat();
    let content_len = content.windows(closing.len()).position(|window| window == closing).unwrap_or(content.len());
    Some(content_len + 2 * closing.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_brackets_outside_strings_and_comments_change() {
        let guarded = |source: &str| String::from_utf8(guarded(source)).unwrap();
        assert_eq!(guarded("a[b[1]] = {[2] = 3}"), "a[__key(b[__key(1)])] = {[__key(2)] = 3}");
        assert_eq!(guarded("a[ [[x]] ] -- it's [\nb[1]"), "a[__key( [[x]] )] -- it's [\nb[__key(1)]");
        for text in [r#"'[' .. "\"]" .. '\\'"#, "[==[ ]] [1] ]==]", "--[[ a[1]\n]]", "--[ é]", "'[", "[[", "'\\"] {
            assert_eq!(guarded(text), text);
        }
    }
}
