//! The arguments of a command, as its function reads them.

use bytes::Bytes;

use crate::invocation::Context;
use crate::{CommandError, ErrorReply, parse_integer};

static NO_CONTEXT: Context = Context::NONE;

/// The arguments of a command whose arity was checked. Index 0 is the command's name.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct Arguments<'a> {
    /// The command's name in lower case.
    pub name: &'static str,
    /// The name as the client sent it, and all arguments.
    pub all: &'a [Bytes],
    pub(crate) context: &'a Context,
}

impl<'a> Arguments<'a> {
    /// The arguments of a command that needs no database.
    pub fn new(name: &'static str, all: &'a [Bytes]) -> Self {
        Self { name, all, context: &NO_CONTEXT }
    }

    /// One argument.
    pub fn at(self, index: usize) -> Bytes {
        self.all[index].clone()
    }

    /// An argument as a 64-bit integer.
    ///
    /// # Errors
    /// If it is not one.
    pub fn integer(self, index: usize) -> Result<i64, ErrorReply> {
        Ok(parse_integer(&self.all[index]).ok_or(CommandError::NotInteger)?)
    }

    /// An option's name in lower case. It is empty if the argument is missing or cannot be a name.
    pub fn keyword(self, index: usize) -> String {
        let short = self.all.get(index).filter(|word| word.len() <= 32);
        short.and_then(|word| str::from_utf8(word).ok()).unwrap_or_default().to_ascii_lowercase()
    }

    /// An integer of at least `min`. `error` is the reply to anything else.
    pub(crate) fn at_least(self, index: usize, min: usize, error: &'static str) -> Result<usize, ErrorReply> {
        let number = parse_integer(&self.all[index]).and_then(|number| usize::try_from(number).ok());
        number.filter(|number| *number >= min).ok_or(ErrorReply::fixed(error))
    }

    /// A number of elements, which can be 0.
    pub(crate) fn count(self, index: usize) -> Result<usize, ErrorReply> {
        self.at_least(index, 0, "ERR value is out of range, must be positive")
    }

    /// An integer whose negation is one too.
    pub(crate) fn negatable(self, index: usize) -> Result<i64, ErrorReply> {
        const MAX: i64 = i64::MAX;
        match self.integer(index)? {
            i64::MIN => {
                Err(ErrorReply::new(format_args!("value is out of range, value must between -{MAX} and {MAX}")))
            }
            number => Ok(number),
        }
    }

    /// The meaning of an argument that must be one of some keywords.
    pub(crate) fn choice<T: Copy>(self, index: usize, choices: &[(&str, T)]) -> Result<T, ErrorReply> {
        let keyword = self.keyword(index);
        choices.iter().find(|(name, _)| *name == keyword).map(|(_, choice)| *choice).ok_or(ErrorReply::SYNTAX)
    }

    /// The first argument.
    pub(crate) fn key(self) -> &'a [u8] {
        &self.all[1]
    }

    pub(crate) fn rest(self, first: usize) -> &'a [Bytes] {
        &self.all[first..]
    }

    pub(crate) fn pairs(self, first: usize) -> Result<impl Iterator<Item = (Bytes, Bytes)>, ErrorReply> {
        match self.all[first..].as_chunks() {
            (pairs, []) => Ok(pairs.iter().map(|[key, value]| (key.clone(), value.clone()))),
            _ => Err(ErrorReply::arity(self.name)),
        }
    }

    /// The index after the option `STREAMS`, or the number of arguments. A group or a consumer can have that name too.
    pub(crate) fn first_stream(self) -> usize {
        self.stream_options().0
    }

    /// [`Self::first_stream`], and the name of the group.
    pub(crate) fn stream_options(self) -> (usize, Option<&'a Bytes>) {
        let mut index = 1;
        let mut group = None;
        while index < self.all.len() {
            index += match self.keyword(index).as_str() {
                "streams" => return (index + 1, group),
                "group" => {
                    group = self.all.get(index + 1);
                    3
                }
                "block" | "count" => 2,
                _ => 1,
            };
        }
        (self.all.len(), group)
    }

    /// Whether an argument from `first` on is this option.
    pub(crate) fn has_option(self, first: usize, option: &str) -> bool {
        self.rest(first).iter().any(|word| word.eq_ignore_ascii_case(option.as_bytes()))
    }
}
