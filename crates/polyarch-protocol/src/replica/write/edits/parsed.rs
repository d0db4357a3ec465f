//! The documents of the current inputs that another thread has parsed.

use std::collections::VecDeque;

use bytes::Bytes;
use polyarch_crdt::document::ParsedWrite;

/// They only save work: a text that is not among them is parsed when it is needed.
#[derive(Debug, Default)]
pub(in crate::replica) struct ParsedWrites(VecDeque<ParsedWrite>);

impl ParsedWrites {
    /// `writes` are in the order of their edits.
    pub(in crate::replica) fn new(writes: Vec<ParsedWrite>) -> Self {
        Self(writes.into())
    }

    /// Also discards the texts before this one, whose writes were rejected or postponed.
    pub(super) fn take(&mut self, text: &Bytes) -> Option<ParsedWrite> {
        let at = self.0.iter().position(|parsed| parsed.text() == text)?;
        self.0.drain(..=at).next_back()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_gets_its_own_value_whatever_was_parsed_ahead() {
        let mut parsed = ParsedWrites::new(["1", "2", "3"].map(|text| ParsedWrite::new(&text.into()).unwrap()).into());
        for (text, is_found, left) in [("4", false, 3), ("2", true, 1), ("1", false, 1), ("3", true, 0)] {
            let value = parsed.take(&text.into()).map(|write| write.value().to_string());
            assert_eq!((value.as_deref(), parsed.0.len()), (is_found.then_some(text), left));
        }
    }
}
