//! What the declarations of a keyspace mean for a rename.

use polyarch_crdt::document::{Declarations, Form};

use super::places::overlap;
use crate::text::quoted;

/// The part of a pattern below `path`, if the pattern can match that path or a value inside it.
fn inside(pattern: &str, path: &str) -> Option<String> {
    if !overlap(pattern, path) {
        return None;
    }
    let names: Vec<&str> = pattern.split('/').collect();
    match names.get(path.split('/').count()..) {
        None | Some([]) if pattern.ends_with("/**") => Some("/**".to_owned()),
        rest => Some(rest?.iter().flat_map(|name| ["/", name]).collect()),
    }
}

/// The forms that are declared at a path or inside it, each with the rest of its pattern.
pub(super) fn within<'a>(declarations: &'a Declarations, path: &'a str) -> impl Iterator<Item = (String, &'a Form)> {
    declarations.forms.iter().filter_map(move |(pattern, form)| Some((inside(pattern.as_str(), path)?, form)))
}

/// The declarations that `to` needs to merge as `from` does.
pub(super) fn missing(declarations: &Declarations, from: &str, to: &str) -> Result<Vec<(String, Form)>, String> {
    // Late edits of the old path would be remnants, which no query returns.
    if let Some(pattern) = declarations.required.patterns().iter().find(|pattern| inside(pattern, from).is_some()) {
        let pattern = quoted(pattern);
        return Err(format!("{pattern} is required; first remove that with `polyarch keyspace require`"));
    }
    let mut missing = Vec::new();
    for (rest, _) in within(declarations, from) {
        let old = [from, &rest].concat();
        let new = [to, &rest].concat();
        let Some(form) = declarations.form(&old) else {
            return Err(format!("only some values at {} have a declared form; rename each path alone", quoted(old)));
        };
        let mut outer = to.match_indices('/').map(|(end, _)| &to[..end]);
        if let Some(whole) = outer.find(|outer| declarations.is_whole(outer)) {
            return Err(format!("{} cannot stay `{form}` inside the whole object {}", quoted(old), quoted(whole)));
        }
        match declarations.form(&new) {
            None => missing.push((new, form.clone())),
            Some(other) if other == form => {}
            Some(other) => return Err(format!("{} is declared `{form}`, and {} `{other}`", quoted(old), quoted(new))),
        }
    }
    Ok(missing)
}
