//! Members that come back: after a long time, from an old image, beside a member that never does, with damaged files.
//!
//! `POLYARCH_RETURN_KEYS` says how many keys are written while a member is away (default 10,000),
//! `POLYARCH_RETURN_KILLS` how often a donor or the receiver of a snapshot is killed (default 4), and
//! `POLYARCH_RETURN_CUTS` how often a member is cut off in a history of conflicts (default 2).

#[path = "../support/mod.rs"]
mod support;

mod away;
mod catch_up;
mod conflicts;
mod damage;
mod forged;
mod forks;
mod images;
mod load;
mod poison;
mod repair;
mod retention;

use std::time::Duration;

use tokio::sync::{Semaphore, SemaphorePermit};

/// How long nodes may take to be equal once nobody writes.
const EQUAL_WITHIN: Duration = Duration::from_secs(60);

/// How many tests run at once: each is a cluster under load.
const TOGETHER: u32 = 2;
static TURNS: Semaphore = Semaphore::const_new(TOGETHER as usize);

/// Held by a test that runs.
async fn turn() -> SemaphorePermit<'static> {
    TURNS.acquire().await.expect("it is never closed")
}

/// Held by a test that measures, while no other runs.
async fn turn_alone() -> SemaphorePermit<'static> {
    TURNS.acquire_many(TOGETHER).await.expect("it is never closed")
}
