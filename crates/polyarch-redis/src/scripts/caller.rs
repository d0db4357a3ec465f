//! The sender of a script, for `SCRIPT KILL`.
//!
//! A caller travels as the command's position, which scripts do not use. Members of any release therefore decode it.

use bytes::Bytes;

use crate::{Flag, Invocation};

/// The connection and the user that have sent a script.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Caller {
    /// Unique among the connections of all members.
    pub connection: u64,
    /// The user's name.
    pub user: Bytes,
}

impl Caller {
    /// The caller with this connection id and user name.
    pub fn new(connection: u64, user: Bytes) -> Self {
        Self { connection, user }
    }
}

impl Invocation {
    /// Names the caller of a command that has [`Flag::Script`], in place of any that the client has sent.
    pub fn set_caller(&mut self, connection: u64, user: &str) {
        debug_assert!(self.has(Flag::Script));
        self.set_position([&connection.to_be_bytes()[..], user.as_bytes()].concat().into());
    }

    pub(super) fn caller(&self) -> Option<Caller> {
        let position = self.context.position.as_ref()?;
        let connection = u64::from_be_bytes(*position.first_chunk()?);
        Some(Caller::new(connection, position.slice(size_of::<u64>()..)))
    }

    /// Whether the command is `SCRIPT KILL`.
    pub fn is_script_kill(&self) -> bool {
        self.spec().name == "script" && matches!(self.words(), [_, word] if word.eq_ignore_ascii_case(b"kill"))
    }
}
