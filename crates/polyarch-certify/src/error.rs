//! The voter's errors. They reach operators and clients as text, which is their released form on the wire.

use std::io;

use openraft::ConfigError;
use openraft::errors::{ClientWriteError, Fatal, RaftError};
use polyarch_model::api::voter::FromVoter;

use crate::types::Types;

/// Why a voter has stopped. It starts again after a pause.
#[derive(Debug, thiserror::Error)]
pub(crate) enum VoterError {
    #[error("cannot use the Raft log: {0}")]
    Log(#[from] io::Error),
    #[error("cannot use the Raft log: it is closed")]
    LogClosed,
    #[error("cannot use the Raft log: its directory does not exist")]
    NoDirectory,
    #[error(
        "its Raft log contradicted what other voters have committed, because a disk was restored from an image. The log \
         was emptied, and the voter rejoins once all other voters have responded"
    )]
    Contradicted,
    #[error(transparent)]
    Config(#[from] Box<ConfigError>),
    #[error(transparent)]
    Raft(Box<Fatal<Types>>),
}

impl From<Fatal<Types>> for VoterError {
    fn from(error: Fatal<Types>) -> Self {
        Self::Raft(Box::new(error))
    }
}

impl From<RaftError<Types, ConfigError>> for VoterError {
    fn from(error: RaftError<Types, ConfigError>) -> Self {
        match error {
            RaftError::APIError(error) => Self::Config(Box::new(error)),
            RaftError::Fatal(error) => error.into(),
        }
    }
}

/// Why a change of the voters has failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ChangeError {
    #[error("this node could not create the Raft log")]
    NotCreated,
    #[error("this node's voter has stopped")]
    Stopped,
    #[error("this node's role has changed")]
    RoleChanged,
    #[error("the leader is no longer a voter")]
    LeaderRemoved,
    #[error("the leader lost its majority")]
    Deposed,
    #[error("a majority of the old or of the new voters did not respond in time")]
    NoMajority,
    #[error("member {0} did not respond in time")]
    NoResponse(u32),
    #[error("member {0} did not catch up in time")]
    Lagging(u32),
    #[error(transparent)]
    Raft(Box<RaftError<Types, ClientWriteError<Types>>>),
}

impl From<ChangeError> for FromVoter {
    fn from(error: ChangeError) -> Self {
        Self::ChangeFailed(error.to_string())
    }
}
