//! Tests of real `polyarch` processes under sustained load. They take turns, so that a test which compares latencies or
//! memory does not measure another test. cargo-nextest runs each test in its own process, so `.config/nextest.toml`
//! repeats these limits.

#[path = "../support/mod.rs"]
mod support;

mod rejoin;
mod security;
mod topology;

use tokio::sync::{Semaphore, SemaphorePermit};

/// The number of tests that run concurrently, on any machine.
const CONCURRENT_TESTS: u32 = 2;
static TURNS: Semaphore = Semaphore::const_new(CONCURRENT_TESTS as usize);

/// Held by a running test.
async fn turn() -> SemaphorePermit<'static> {
    TURNS.acquire().await.expect("the semaphore is never closed")
}

/// Held by a test that measures, while no other test runs.
async fn turn_alone() -> SemaphorePermit<'static> {
    TURNS.acquire_many(CONCURRENT_TESTS).await.expect("the semaphore is never closed")
}
