//! The documents of the current inputs that another thread has parsed.

use std::collections::VecDeque;

use bytes::Bytes;
use polyarch_crdt::document::{DocumentError, ParsedWrite};

/// They only save work: a text that is not among them is parsed when it is needed.
#[derive(Debug, Default)]
pub(in crate::replica) struct ParsedWrites(VecDeque<ParsedWrite>);

impl ParsedWrites {
    /// `writes` are in the order of their edits.
    pub(in crate::replica) fn new(writes: Vec<ParsedWrite>) -> Self {
        Self(writes.into())
    }

    /// Also discards the texts before this one, whose writes were rejected or postponed.
    pub(super) fn take(&mut self, text: &Bytes, may_create: bool) -> Result<ParsedWrite, DocumentError> {
        let parse = if may_create { ParsedWrite::of_creation } else { ParsedWrite::new };
        let found = self.0.iter().position(|parsed| parsed.text() == text);
        found.and_then(|at| self.0.drain(..=at).next_back()).map_or_else(|| parse(text), Ok)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_gets_its_own_value_whatever_was_parsed_ahead() {
        let mut parsed = ParsedWrites::new(["1", "2", "3"].map(|text| ParsedWrite::new(&text.into()).unwrap()).into());
        for (text, left) in [("4", 3), ("2", 1), ("1", 1), ("3", 0)] {
            assert_eq!(parsed.take(&text.into(), false).unwrap().value().to_string(), text);
            assert_eq!(parsed.0.len(), left);
        }
        assert!(parsed.take(&"{".into(), true).is_err());
    }
}
