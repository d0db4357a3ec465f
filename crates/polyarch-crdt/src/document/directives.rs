//! Field edits that describe their write instead of changing a field. No JSON Pointer has their paths.
//!
//! ```text
//! ?/stock    JSON                     what the writer's program assumed where its read had nothing
//! #read      member (4), id (16)      the identity of the read, which only one write can save
//! #convert   nothing, or `force`      the other edits are a conversion
//! ```
//!
//! Directives exist because `Action` is frozen. They are never stored.
//!
//! The value of `?/stock` includes the program's defaults. If the edits name only a part of an absent object, its other
//! members are taken from there. The member in `#read` is big-endian. A conversion may run
//! under a quiesce.

use std::fmt;
use std::str::FromStr;

use bytes::Bytes;

use super::FieldEdit;
use crate::FieldPath;

const DEFAULT: &str = "?";
const READ: &str = "#read";
const CONVERT: &str = "#convert";

/// What a field edit states about its write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Directive<'a> {
    /// The value at a path as the writer's program saw it, including its defaults.
    Default {
        /// The JSON Pointer.
        path: &'a str,
        /// The JSON text.
        text: &'a [u8],
    },
    /// The write saves this read.
    Read(ReadId),
    /// The write converts values to their declared forms.
    Convert {
        /// Whether it may run while a member is unreachable.
        is_forced: bool,
    },
}

impl<'a> Directive<'a> {
    /// `None` for the edit of a field.
    pub fn of(edit: &'a FieldEdit) -> Option<Self> {
        match edit.path.as_str() {
            READ => {
                let (member, id) = edit.put.as_ref()?.split_first_chunk()?;
                Some(Self::Read(ReadId::new(u32::from_be_bytes(*member), u128::from_be_bytes(id.try_into().ok()?))))
            }
            CONVERT => Some(Self::Convert { is_forced: edit.put.is_some() }),
            path => Some(Self::Default { path: path.strip_prefix(DEFAULT)?, text: edit.put.as_ref()? }),
        }
    }
}

impl From<Directive<'_>> for FieldEdit {
    fn from(directive: Directive<'_>) -> Self {
        match directive {
            Directive::Default { path, text } => {
                Self { path: FieldPath::from(&*format!("{DEFAULT}{path}")), put: Some(Bytes::copy_from_slice(text)) }
            }
            Directive::Read(ReadId { member, id }) => {
                Self { path: READ.into(), put: Some([&member.to_be_bytes()[..], &id.to_be_bytes()].concat().into()) }
            }
            Directive::Convert { is_forced } => {
                Self { path: CONVERT.into(), put: is_forced.then_some(Bytes::from_static(b"force")) }
            }
        }
    }
}

/// The identity of a read that a client has stored as text. It is printed as `MEMBER:ID`, with 32 hexadecimal digits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReadId {
    /// The member that decides a save which adds to a sum, or 0 for the node that receives it.
    pub member: u32,
    /// A random number.
    pub id: u128,
}

impl ReadId {
    /// The identity with these parts.
    pub fn new(member: u32, id: u128) -> Self {
        Self { member, id }
    }
}

impl fmt::Display for ReadId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{:032x}", self.member, self.id)
    }
}

impl FromStr for ReadId {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parse = || {
            let (member, id) = text.split_once(':').filter(|(_, id)| id.len() == 32)?;
            Some(Self::new(member.parse().ok()?, u128::from_str_radix(id, 16).ok()?))
        };
        parse().ok_or("expected a server id, a colon and 32 random hexadecimal digits")
    }
}
