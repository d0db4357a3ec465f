//! The background work on the indexes and their cache, from the start of an instance to its stop.

use std::sync::Arc;
use std::time::Duration;

use polyarch_model::model::chain::ChainHeads;

use super::{IndexCache, Indexes, Slice};
use crate::tasks::blocking;

impl Indexes {
    /// Loads the cached indexes, and then maintains the indexes and their cache until the node stops.
    pub(crate) async fn maintain(self: Arc<Self>) {
        self.with_cache(IndexCache::load).await;
        self.cache.end_loading();
        tokio::join!(self.clone().update(), self.maintain_cache());
    }

    /// Ends the work on the cache soon. It does not block.
    pub(crate) fn interrupt(&self) {
        self.cache.interrupt();
    }

    /// Waits for the work that was interrupted.
    pub(crate) async fn await_idle(self: &Arc<Self>) {
        self.with_cache(|cache, _| cache.await_idle()).await;
    }

    /// Writes the cache after the driver has stopped at `heads`. It blocks.
    pub(crate) fn finish(&self, heads: &ChainHeads) {
        self.cache.finish(self, heads);
    }

    async fn maintain_cache(self: &Arc<Self>) {
        loop {
            tokio::time::sleep(Duration::from_secs(1)).await;
            if self.cache.is_in_use(&self.reads.view.published().catalog) {
                self.with_cache(IndexCache::maintain).await;
            }
        }
    }

    /// Runs work on a blocking thread, which logs in the current span.
    async fn with_cache(self: &Arc<Self>, work: fn(&IndexCache, &Self)) {
        let indexes = self.clone();
        let span = tracing::Span::current();
        // The node works without the cache.
        let _ = tokio::task::spawn_blocking(move || span.in_scope(|| work(&indexes.cache, &indexes))).await;
    }

    /// Builds and updates the indexes. It needs no scan permit, so it never waits behind scans.
    async fn update(self: Arc<Self>) {
        /// Changes that arrive within this time are applied together. A query applies them itself.
        const PAUSE: Duration = Duration::from_millis(50);
        loop {
            let indexes = self.clone();
            let has_work = self.is_in_use(&self.reads.view.published().catalog)
                && blocking(move || Ok(indexes.step(&Slice::start()))).await.unwrap_or(false);
            // This ends the start even if no probe or query arrives.
            self.awaited();
            if !has_work {
                // The timeout lets a dropped index be built again.
                let _ = tokio::time::timeout(Duration::from_secs(1), self.reads.view.index_backlog.changed.notified())
                    .await;
                tokio::time::sleep(PAUSE).await;
            }
        }
    }
}
