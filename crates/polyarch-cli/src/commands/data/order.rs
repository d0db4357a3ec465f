//! The order of documents, and lists of paths.

use clap::Args;
use polyarch_client::Find;

use super::filter::parse_path;

#[derive(Debug, Args)]
#[group(id = "order", multiple = true)]
pub(super) struct OrderArguments {
    /// Order by the values at these paths instead of the key. A - makes one descending, as in /stage,-/created
    #[arg(long, value_name = "PATH", value_parser = Paths::parse, allow_hyphen_values = true)]
    sort: Vec<Paths>,
    /// Reverse the order
    #[arg(long)]
    reverse: bool,
    /// Only this many of the first documents
    #[arg(long, value_name = "N")]
    pub(super) limit: Option<u64>,
}

impl OrderArguments {
    pub(super) fn is_given(&self) -> bool {
        !self.sort.is_empty() || self.reverse || self.limit.is_some()
    }

    pub(super) fn apply(&self, find: Find) -> Find {
        let find = Paths::all(&self.sort).into_iter().fold(find, Find::then_sort).limit(self.limit.unwrap_or(u64::MAX));
        if self.reverse { find.reverse() } else { find }
    }
}

/// Paths between commas. A comma that no path follows is part of a name.
#[derive(Debug, Clone)]
pub(super) struct Paths(Vec<String>);

impl Paths {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let mut paths: Vec<String> = Vec::new();
        for part in text.split(',') {
            match paths.last_mut() {
                Some(last) if !part.trim_start_matches([' ', '-']).starts_with('/') => last.extend([",", part]),
                _ => paths.push(part.trim_start().to_owned()),
            }
        }
        paths.iter().try_for_each(|path| parse_path(path.strip_prefix('-').unwrap_or(path)).map(drop))?;
        Ok(Self(paths))
    }

    pub(super) fn all(lists: &[Self]) -> Vec<&str> {
        lists.iter().flat_map(|paths| &paths.0).map(String::as_str).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_comma_divides_paths_and_can_be_in_a_name() {
        assert_eq!(Paths::parse("/last, first,-/b,/c").unwrap().0, ["/last, first", "-/b", "/c"]);
    }
}
