//! The merge of sorted sequences.

use std::iter::Peekable;

/// Merges two sequences that are sorted by key. For a key in both, the value of `newer` wins.
pub(crate) fn newest_first<K: Ord, V>(
    newer: impl Iterator<Item = (K, V)>,
    older: impl Iterator<Item = (K, V)>,
) -> impl Iterator<Item = (K, V)> {
    NewestFirst { newer: newer.peekable(), older: older.peekable() }
}

struct NewestFirst<A: Iterator, B: Iterator> {
    newer: Peekable<A>,
    older: Peekable<B>,
}

impl<K: Ord, V, A, B> Iterator for NewestFirst<A, B>
where
    A: Iterator<Item = (K, V)>,
    B: Iterator<Item = (K, V)>,
{
    type Item = (K, V);

    fn next(&mut self) -> Option<(K, V)> {
        let Some((newer, _)) = self.newer.peek() else {
            return self.older.next();
        };
        if let Some(before) = self.older.next_if(|(older, _)| older < newer) {
            return Some(before);
        }
        self.older.next_if(|(older, _)| older == newer);
        self.newer.next()
    }
}
