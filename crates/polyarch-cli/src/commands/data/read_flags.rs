//! The flags that reads share.

use std::ffi::OsString;

use clap::Args;
use polyarch_client::{Client, Session};

use crate::connection::SessionArguments;
use crate::failure::Failure;

/// The keys that a listing covers.
#[derive(Debug, Args)]
pub(super) struct KeyRangeArguments {
    /// Only keys that start with this prefix
    #[arg(long, default_value = "", hide_default_value = true, allow_negative_numbers = true)]
    pub(super) prefix: OsString,
    /// Only keys greater than this one
    #[arg(long, value_name = "KEY", allow_negative_numbers = true)]
    pub(super) after: Option<OsString>,
    /// Only keys less than this one
    #[arg(long, value_name = "KEY", allow_negative_numbers = true)]
    pub(super) before: Option<OsString>,
}

/// The output format and the session of a read of one key.
#[derive(Debug, Args)]
pub(super) struct LookupArguments {
    /// Print JSON
    #[arg(long)]
    pub(super) json: bool,
    #[command(flatten)]
    session: SessionArguments,
}

impl LookupArguments {
    pub(super) fn session(&self, client: &Client) -> Result<Session, Failure> {
        self.session.session(client)
    }
}
