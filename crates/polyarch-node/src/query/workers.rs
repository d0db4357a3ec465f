//! The threads among which a slice divides a long scan.

use std::{iter, thread};

use polyarch_query::{Work, Workers};
use tokio::sync::Semaphore;

use super::Slice;
use crate::access::admission::Client;
use crate::access::usage::SpareTurn;
use crate::view::Found;

/// One thread at a time reads a page, so more would only wait.
const THREADS_MAX: usize = 8;

pub(super) struct ScanWorkers<'a> {
    pub(super) slice: &'a Slice,
    /// Without a login, the calling thread works alone.
    pub(super) client: Option<&'a Client>,
    pub(super) found: &'a Found,
    pub(super) cores: &'a Semaphore,
}

/// Whether a keyspace has a merge rule in Lua.
pub(super) fn has_lua(Found { catalog, keyspace, .. }: &Found) -> bool {
    catalog.field_rules(*keyspace).iter().any(|one| catalog.stored_rule(&one.rule).is_some())
}

impl Workers for ScanWorkers<'_> {
    fn is_over(&self) -> bool {
        self.slice.is_over()
    }

    fn run(&self, work: &Work<'_>) {
        // The long runs of a rule in Lua take turns, so a slice would wait for one on each thread.
        let client = self.client.filter(|_| !has_lua(self.found));
        let turns = iter::from_fn(|| SpareTurn::take(&client?.usage, self.cores)).take(THREADS_MAX - 1);
        thread::scope(|scope| {
            for turn in turns {
                let assist = move || {
                    let slice = self.slice.on_this_thread();
                    work(&|| slice.is_over() || turn.is_needed_elsewhere());
                };
                if thread::Builder::new().name("scan".to_owned()).spawn_scoped(scope, assist).is_err() {
                    break;
                }
            }
            work(&|| self.is_over());
        });
    }
}
