//! Options whose value is a list.

use std::fmt::Display;
use std::str::FromStr;

/// Values that are separated by commas. Empty places are skipped, such as the one after a final comma.
#[derive(Debug, Clone)]
pub(crate) struct List<T>(Vec<T>);

impl<T: Clone> List<T> {
    /// The values of all occurrences of an option.
    pub(super) fn join(lists: &[Self]) -> Vec<T> {
        lists.iter().flat_map(|list| list.0.iter().cloned()).collect()
    }
}

impl<T: FromStr<Err: Display>> FromStr for List<T> {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mut values = Vec::new();
        for item in text.split(',').map(str::trim).filter(|item| !item.is_empty()) {
            values.push(item.parse().map_err(|error| format!("{item:?}: {error}"))?);
        }
        if values.is_empty() {
            return Err("the list is empty".to_owned());
        }
        Ok(Self(values))
    }
}
