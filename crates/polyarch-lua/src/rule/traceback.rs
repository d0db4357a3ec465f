//! Attributes an error inside a library function to the rule's call of that function.
//!
//! The library could raise better errors itself, but that would change the steps that rules count.

use mlua::Error;

/// The message with the rule's line and the name of the function. `None` if the rule itself raised the error.
pub(super) fn at_call(message: &str, error: &Error, source: &str) -> Option<String> {
    let (Error::RuntimeError(text) | Error::CallbackError { traceback: text, .. }) = error else { return None };
    let (_, frames) = text.rsplit_once("stack traceback:")?;
    let (inner, outer) = frames.split_once("\tuser_script:").unwrap_or((frames, ""));
    let is_in_library = inner.contains("\tlibrary:") || matches!(error, Error::CallbackError { .. });
    if !is_in_library || message.starts_with("user_script:") {
        return None;
    }
    // Lua knows this function by its older name too.
    let inner = inner.replace("string.gfind", "string.gmatch");
    // The other frames have the names of the library's local variables.
    let is_public = |frame: &&str| !frame.contains(" in upvalue ") && !frame.contains(" in local ");
    let name = inner.lines().rev().filter(is_public).find_map(|frame| frame.split('\'').nth(1));
    let line = outer.split(':').next().and_then(|line| line.parse().ok());
    let line = line.or_else(|| line_of_tail_call(source, name?));
    let place = line.map(|line| format!("line {line}: ")).unwrap_or_default();
    let cause = message.strip_prefix("library:").and_then(|rest| rest.split_once(": "));
    let cause = cause.map_or(message, |(_, cause)| cause);
    Some(match (name, cause.splitn(3, '\'').collect::<Vec<_>>().as_slice()) {
        (Some(name), [start, _, end]) if start.starts_with("bad argument") => format!("{place}{start}'{name}'{end}"),
        (Some(name), _) => format!("{place}in '{name}': {cause}"),
        (None, _) => format!("{place}{cause}"),
    })
}

/// `return f(x)` removes the rule's frame. The line is still known if the source has only one such call.
fn line_of_tail_call(source: &str, name: &str) -> Option<usize> {
    let call = format!("{}(", name.rsplit('.').next()?);
    let mut lines = source.lines().zip(1..).filter(|(line, _)| line.contains("return") && line.contains(&call));
    let (_, number) = lines.next()?;
    lines.next().is_none().then_some(number)
}
