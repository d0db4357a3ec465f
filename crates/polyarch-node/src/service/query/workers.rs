//! The threads among which a slice divides a long scan.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::{iter, thread};

use polyarch_query::{Work, Workers};
use tokio::sync::Semaphore;

use super::{SLICE, Slice};
use crate::service::admission::Client;
use crate::service::lua_rules::ScanPermit;
use crate::service::usage::SpareTurn;

/// One thread at a time reads a page, so more would only wait.
const THREADS_MAX: usize = 8;

pub(super) struct ScanWorkers<'a> {
    pub(super) slice: &'a Slice,
    /// Without a login, the calling thread works alone.
    pub(super) client: Option<&'a Client>,
    pub(super) cores: &'a Semaphore,
}

impl Workers for ScanWorkers<'_> {
    fn is_over(&self) -> bool {
        self.slice.is_over()
    }

    fn run(&self, work: &Work<'_>) {
        let turns = iter::from_fn(|| SpareTurn::take(&self.client?.usage, self.cores)).take(THREADS_MAX - 1);
        let (running, finished) = mpsc::channel::<()>();
        thread::scope(|scope| {
            for turn in turns {
                let running = running.clone();
                let assist = move || {
                    let _running = running;
                    let slice = self.slice.on_this_thread();
                    work(&|| slice.is_over() || turn.is_needed_elsewhere());
                };
                if thread::Builder::new().name("scan".to_owned()).spawn_scoped(scope, assist).is_err() {
                    break;
                }
            }
            work(&|| self.is_over());
            drop(running);
            // Another thread can be in the long run of a merge rule, for which no other scan must wait.
            if finished.recv_timeout(SLICE) == Err(RecvTimeoutError::Timeout) {
                ScanPermit::release();
            }
        });
    }
}
