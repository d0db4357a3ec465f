//! The flags of conditional writes.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;

use bytes::Bytes;
use clap::Args;
use polyarch_client::{Batch, Check};

use super::context::parse_context;
use crate::failure::Failure;

/// The heading of these flags in the help.
const HEADING: &str = "Conditions";

/// A condition on the key that a command writes.
#[derive(Debug, Args)]
pub(super) struct ConditionArguments {
    /// Write only if the key has no value
    #[arg(long, help_heading = HEADING, conflicts_with_all = ["if_unchanged", "if_value"])]
    if_absent: bool,
    /// Write only if the key is as a read returned it: the "context" of `get --json`, or @FILE
    #[arg(long, help_heading = HEADING, value_name = "CONTEXT")]
    if_unchanged: Option<String>,
    /// Write only if the key has this value and no conflicting one
    #[arg(long, help_heading = HEADING, value_name = "VALUE", allow_negative_numbers = true)]
    if_value: Option<OsString>,
    /// Accept that the condition holds only on the node that receives the write; required unless the key has an owner or is certified
    #[arg(long, help_heading = HEADING)]
    local: bool,
}

/// The parsed form of [`ConditionArguments`].
pub(super) struct Conditions {
    checks: Vec<Check>,
    is_local: bool,
}

impl ConditionArguments {
    pub(super) fn parse(&self) -> Result<Conditions, Failure> {
        let context = self.if_unchanged.as_deref().map(|text| parse_context("--if-unchanged", text)).transpose()?;
        let checks = [
            self.if_absent.then_some(Check::Absent),
            context.map(Check::Unchanged),
            self.if_value.as_ref().map(|value| Check::Value(Bytes::copy_from_slice(value.as_bytes()))),
        ];
        Ok(Conditions { checks: checks.into_iter().flatten().collect(), is_local: self.local })
    }
}

impl Conditions {
    pub(super) fn add_to(self, batch: Batch, keyspace: &str, key: &[u8]) -> Batch {
        let batch = if self.is_local { batch.local() } else { batch };
        self.checks.into_iter().fold(batch, |batch, check| batch.check(keyspace, key, check))
    }
}
