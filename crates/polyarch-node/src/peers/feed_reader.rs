//! The receiving end of a link's feed.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use polyarch_model::codec::CodecError;
use polyarch_model::limits::wire;
use polyarch_protocol::parts::Assembly;
use polyarch_protocol::peer::FeedGroup;
use polyarch_protocol::{Input, LinkId};
use polyarch_transport::{Connection, FrameReader, StreamError};
use tokio::sync::Semaphore;
use tokio::task::yield_now;
use tokio::time::{Instant, timeout};

use crate::channels::ToDriverSender;
use crate::peers::links::{FEED_GROUPS_MAX, too_large, unreadable};

/// Passes the groups of a link's newest feed to the replica, and reports progress within a slow group.
pub(crate) struct FeedReader {
    pub(crate) link: LinkId,
    /// One permit for each group that may be on its way into the replica.
    pub(crate) groups: Arc<Semaphore>,
    pub(crate) driver: ToDriverSender,
    pub(crate) progress_interval: Duration,
}

impl FeedReader {
    /// Runs until the link ends. Returns the peer's protocol violation, if that was the cause.
    pub(crate) async fn run(self, connection: Connection) -> Option<String> {
        let mut reader: Option<FrameReader> = None;
        loop {
            let frame = tokio::select! {
                accepted = connection.accept_uni() => {
                    reader = Some(accepted.ok()?);
                    continue;
                }
                frame = self.next_group(&mut reader) => frame,
            };
            let frame = match frame {
                Ok(Some(frame)) => frame,
                Err(error) if too_large(&error).is_some() => return too_large(&error),
                // The stream has ended, and another may follow.
                Ok(None) | Err(_) => {
                    reader = None;
                    continue;
                }
            };
            let FeedGroup { subscription, write_sets } = match frame.and_then(|frame| FeedGroup::decode(&frame)) {
                Ok(group) => group,
                Err(error) => return unreadable(self.link, error, &self.driver).await,
            };
            self.driver.send(Input::FeedGroup { link: self.link, subscription, write_sets }.into()).ok()?;
        }
    }

    /// The next group's frame, or `None` at the end of the stream. Without a stream it never returns.
    async fn next_group(
        &self,
        reader: &mut Option<FrameReader>,
    ) -> Result<Option<Result<Bytes, CodecError>>, StreamError> {
        let Some(reader) = reader else { return std::future::pending().await };
        let permit = self.groups.acquire().await.expect("it is never closed");
        // No timer runs while the feed is idle.
        reader.announced(wire::FRAME_BYTES_MAX).await?;
        let mut assembly = Assembly::default();
        let mut reported_at = Instant::now();
        while let Some(frame) = self.next_frame(reader).await? {
            if let Some(group) = assembly.push(frame).transpose() {
                // The driver returns the permit once the replica has handled the group.
                permit.forget();
                return Ok(Some(group));
            }
            // A large group waits until the replica has handled the earlier ones, so that memory holds only one.
            drop(self.groups.acquire_many(FEED_GROUPS_MAX as u32 - 1).await);
            if reported_at.elapsed() >= self.progress_interval {
                reported_at = Instant::now();
                self.report_progress();
            }
            yield_now().await;
        }
        Ok(None)
    }

    async fn next_frame(&self, reader: &mut FrameReader) -> Result<Option<Bytes>, StreamError> {
        let mut reported_bytes = 0;
        loop {
            match timeout(self.progress_interval, reader.next(wire::FRAME_BYTES_MAX)).await {
                Ok(frame) => return frame,
                Err(_) if reader.buffered_bytes() > reported_bytes => {
                    reported_bytes = reader.buffered_bytes();
                    self.report_progress();
                }
                Err(_) => {}
            }
        }
    }

    fn report_progress(&self) {
        // If the driver has stopped, the link is about to end.
        let _ = self.driver.send(Input::FeedProgress(self.link).into());
    }
}
