//! The arguments of `LMPOP`, `ZMPOP` and their blocking forms.

use bytes::Bytes;

use crate::{Arguments, ErrorReply};

pub(super) struct MultiPop<'a, E> {
    pub(super) keys: &'a [Bytes],
    pub(super) end: E,
    pub(super) count: usize,
}

impl<'a, E: Copy> MultiPop<'a, E> {
    /// `first` is the index of the number of keys.
    pub(super) fn parse(args: Arguments<'a>, first: usize, ends: &[(&str, E)]) -> Result<Self, ErrorReply> {
        let len = args.at_least(first, 1, "ERR numkeys should be greater than 0")?;
        let keys = args.rest(first + 1).get(..len).ok_or(ErrorReply::SYNTAX)?;
        let end = args.choice(first + 1 + len, ends)?;
        let mut next = first + len + 2;
        let mut count = 1;
        if args.keyword(next) == "count" && next + 1 < args.all.len() {
            count = args.at_least(next + 1, 1, "ERR count should be greater than 0")?;
            next += 2;
        }
        if next == args.all.len() { Ok(Self { keys, end, count }) } else { Err(ErrorReply::SYNTAX) }
    }
}
