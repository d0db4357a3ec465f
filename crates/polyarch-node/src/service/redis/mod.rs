//! Reads of `redis` keyspaces from the published state.
//!
//! A read of several records is valid if nothing was published meanwhile. Otherwise the driver repeats it on the staged
//! state, unless it is so large that writes would wait noticeably.

mod native;
mod source;

use std::sync::Arc;

use bytes::Bytes;
use polyarch_protocol::client::{Refusal, Response, Written};
use polyarch_protocol::redis::{Commands, Mode, Replies};
use polyarch_protocol::users::Access;
use polyarch_redis::{Command, Operation, Transaction};

use super::access::permissions::Permissions;
use super::{Service, blocking};
use source::{PublishedRecords, Usage};

/// The most records of a single command that the driver reads.
const ATOMIC_RECORDS_MAX: usize = 10_000;
const PATTERN_BYTES_MAX: usize = 4 << 10;
const COMBINED_SETS_MAX: usize = 1_024;

/// The outcome of [`Service::read_commands`].
pub(super) enum Attempt {
    Done(Response),
    /// A write interfered, so the driver must run the request.
    Interrupted(Commands),
}

impl Service {
    /// Runs a read of a few single records on the calling thread. Returns `None` for any other read, or if a write
    /// interfered.
    pub(super) fn read_commands_now(&self, request: &mut Commands) -> Option<Result<Response, Refusal>> {
        let mut usage = Usage::without_blocking();
        self.run_reads(request, &mut usage).transpose().filter(|_| !usage.would_block)
    }

    /// Runs any read, on a blocking thread if necessary.
    pub(super) async fn read_commands(self: Arc<Self>, mut request: Commands) -> Result<Attempt, Refusal> {
        if let Some(result) = self.read_commands_now(&mut request) {
            return result.map(Attempt::Done);
        }
        let permit = self.view.scan_permit().await;
        let reading = blocking(move || {
            let _permit = permit;
            Ok(self
                .run_reads(&mut request, &mut Usage::default())?
                .map_or(Attempt::Interrupted(request), Attempt::Done))
        });
        reading.await
    }

    fn run_reads(&self, request: &mut Commands, usage: &mut Usage) -> Result<Option<Response>, Refusal> {
        let (before, mut transaction) = (self.view.published(), Transaction::read_only(self.view.expiry_clock()));
        let mut replies = Vec::with_capacity(request.commands.len());
        for (database, command) in &mut request.commands {
            let source = PublishedRecords::new(&self.view, database.resolve(&before.catalog)?, usage);
            replies.push(transaction.on(source).execute(command)?);
        }
        let after = self.view.published();
        let is_listing = |command: &Command| command.keys().next().is_none();
        let is_valid = usage.records <= 1
            || Arc::ptr_eq(&before.applied, &after.applied)
            || (request.mode == Mode::Single && (usage.records > ATOMIC_RECORDS_MAX || request.any(is_listing)));
        Ok(is_valid
            .then(|| Response::Replies(Replies::new(replies, Written { dot: None, hlc: None, token: after.token }))))
    }
}

/// Whether the published state can answer a request.
pub(super) fn is_read(request: &Commands) -> bool {
    !request.writes() && !request.uses_watch()
}

/// Limits the listings of a request to the keys that the client may read, and bounds the work for each record.
pub(super) fn restrict(request: &mut Commands, permissions: &Permissions) -> Result<(), Refusal> {
    for (database, command) in &mut request.commands {
        if let Some(filter) = command.filter_mut() {
            check_pattern(filter.pattern.as_ref())?;
            // A filter without any prefix matches nothing.
            if filter.prefixes.as_ref().is_none_or(|prefixes| !prefixes.is_empty()) {
                filter.prefixes = Some(permissions.prefixes(database.keyspace(), Access::Read));
            }
        }
        match command {
            Command::Key(_, Operation::ScanFields(pattern, _) | Operation::ScanMembers(pattern, _)) => {
                check_pattern(pattern.as_ref())?;
            }
            Command::Combine(_, keys) if keys.len() > COMBINED_SETS_MAX => {
                return Err(Refusal::Malformed(format!(
                    "{} sets in one command, the limit is {COMBINED_SETS_MAX}",
                    keys.len()
                )));
            }
            _ => {}
        }
    }
    Ok(())
}

fn check_pattern(pattern: Option<&Bytes>) -> Result<(), Refusal> {
    match pattern.map_or(0, Bytes::len) {
        ..=PATTERN_BYTES_MAX => Ok(()),
        len => Err(Refusal::Malformed(format!("pattern is {len} bytes, the limit is {PATTERN_BYTES_MAX}"))),
    }
}
