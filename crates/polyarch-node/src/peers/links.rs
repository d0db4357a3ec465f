//! Links to other members: the control stream, and the sending end of feeds.
//!
//! A link is one QUIC connection. The dialler opens its control stream; each side opens a stream
//! of its own for the feed it serves, a new one for each subscription.
//!
//! After sending a group, a feed pauses for `feed_coalesce_ms`. Receiving and syncing each write set separately on two
//! peers would cost more than accepting the write. After an idle period, a write set is sent immediately.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Buf;
use parking_lot::Mutex;
use polyarch_model::codec::CodecError;
use polyarch_model::limits::wire;
use polyarch_model::replication::pubsub::PUBSUB_STREAM_HEADER;
use polyarch_protocol::call::CALL_STREAM_HEADER;
use polyarch_protocol::parts::next_part;
use polyarch_protocol::peer::{FeedGroup, PeerMessage, PeerVersion};
use polyarch_protocol::{FeedStep, Input, LinkId, PeerStream};
use polyarch_transport::{CloseCode, Connection, Endpoint, FrameError, FrameReader, FrameWriter, StreamError};
use tokio::sync::{Notify, Semaphore, mpsc, watch};
use tokio::task::{JoinSet, yield_now};
use tokio::time::{Instant, sleep, timeout};
use tracing::{debug, info, warn};

use crate::channels::call_router::CallRouter;
use crate::channels::calls::CallQueue;
use crate::channels::link::{Control, LinkHandle, NewestFeed, Targets};
use crate::channels::{ToDriver, ToDriverSender};
use crate::config::CompressionConfig;
use crate::peers::backlog::{Backlog, StreamLimits};
use crate::peers::call_stream::{read_calls, write_calls};
use crate::peers::dial_log::DialLog;
use crate::peers::dialling::Seeds;
use crate::peers::feed_reader::FeedReader;
use crate::peers::last_addresses::LastAddresses;
use crate::peers::snapshots::{Donor, give_up};
use crate::redis::pubsub::Broker;
use crate::view::{LogReader, work_on_log};

/// The most control messages that may be queued for a link. A peer that lets more accumulate loses the link.
const CONTROL_MESSAGES_MAX: usize = 256;
/// Control messages of a link that may be on their way into the replica.
const CONTROL_IN_FLIGHT_MAX: usize = 16;
const CONTROL_LIMITS: StreamLimits = StreamLimits {
    frame_bytes_max: wire::CONTROL_BYTES_MAX,
    backlog_bytes_max: 4 << 20,
    units_max: CONTROL_IN_FLIGHT_MAX,
    unit_bytes: usize::MAX,
};
/// Groups of a feed that may be on their way into the replica.
pub(super) const FEED_GROUPS_MAX: usize = 4;
/// How long a feed whose origins are idle leaves the rest of the log unread. This bounds how much it has to skip later.
const FEED_SILENT_MAX: Duration = Duration::from_secs(5);
/// Smaller groups are sent uncompressed.
const COMPRESSED_BYTES_MIN: usize = 1 << 10;
/// How long a peer may take to receive its last messages before its link is closed, on a LAN.
const LAST_MESSAGES_MAX: Duration = Duration::from_millis(500);
/// How long a peer may take to open the control stream, on a LAN.
const CONTROL_OPEN_MAX: Duration = Duration::from_secs(5);

/// The only frame of a stream on which a joining node asks whether a reachable member has its server id. From peer
/// protocol 9.
pub(crate) const SERVER_ID_QUERY: [u8; 2] = [b'J', 1];

/// How dials are spaced.
#[derive(Debug, Clone)]
pub(crate) struct DialConfig {
    /// The addresses that are dialled while there is no link or a member is unreachable.
    pub(crate) seeds: Seeds,
    pub(crate) last_addresses: Option<Arc<LastAddresses>>,
    pub(crate) backoff_min: Duration,
    pub(crate) backoff_max: Duration,
    /// Bytes of write sets a feed reads and sends at a time.
    pub(crate) feed_group_bytes: usize,
    /// How long a feed pauses after a group if more write sets follow soon.
    pub(crate) feed_coalesce: Duration,
    /// How often the replica learns that an incomplete group is still arriving.
    pub(crate) feed_progress_interval: Duration,
    /// Which peers receive compressed write sets.
    pub(crate) compression: CompressionConfig,
}

/// The state that all links share.
pub(crate) struct Links {
    pub(crate) endpoint: Endpoint,
    pub(crate) server_id: u32,
    pub(crate) driver: ToDriverSender,
    pub(crate) log: LogReader,
    pub(crate) targets: watch::Receiver<Targets>,
    pub(crate) config: DialConfig,
    pub(crate) donor: Arc<Donor>,
    broker: Arc<Broker>,
    router: Arc<CallRouter>,
    pub(super) dial_log: Arc<DialLog>,
    next_link: AtomicU64,
    /// The number of links to each linked member, and a signal for each change.
    pub(super) linked: Mutex<BTreeMap<u32, usize>>,
    pub(super) changed: watch::Sender<()>,
    /// The restricted sites that are fetching a snapshot.
    fetching_sites: Mutex<BTreeSet<u32>>,
}

impl Links {
    pub(crate) fn new(
        endpoint: Endpoint,
        server_id: u32,
        router: Arc<CallRouter>,
        targets: watch::Receiver<Targets>,
        config: DialConfig,
        donor: Arc<Donor>,
        broker: Arc<Broker>,
    ) -> Self {
        let (next_link, linked, changed) = (AtomicU64::new(1), Mutex::default(), watch::Sender::new(()));
        Self {
            endpoint,
            server_id,
            driver: donor.driver.clone(),
            log: donor.log.clone(),
            targets,
            config,
            donor,
            broker,
            router,
            dial_log: Arc::default(),
            next_link,
            linked,
            changed,
            fetching_sites: Mutex::default(),
        }
    }

    /// Runs a link until it is lost, and returns its lifetime.
    pub(crate) async fn run(self: Arc<Self>, connection: Connection, server_id: u32, dialed: bool) -> Duration {
        let since = Instant::now();
        let Some(version) = PeerVersion::of(connection.version()) else {
            // The transport negotiates only versions that are known here.
            connection.close(CloseCode::NONE, "unsupported protocol version");
            return since.elapsed();
        };
        let control = match dialed {
            true => connection.open_bi().await,
            false => match timeout(CONTROL_OPEN_MAX + connection.delay_max(), connection.accept_bi()).await {
                Ok(control) => control,
                Err(_) => {
                    connection.close(CloseCode::NONE, "no control stream was opened");
                    return since.elapsed();
                }
            },
        };
        let Ok((control_writer, control_reader)) = control else { return since.elapsed() };
        let link = LinkId(self.next_link.fetch_add(1, Ordering::Relaxed));
        let (control, control_queue) = mpsc::channel(CONTROL_MESSAGES_MAX);
        let (feeds, closing) = (Arc::new(NewestFeed::default()), Arc::new(Notify::new()));
        let (more, groups) = (Arc::new(Notify::new()), Arc::new(Semaphore::new(FEED_GROUPS_MAX)));
        let (calls, call_queue) = CallQueue::new(control.clone());
        let write_packets = self.broker.open_link(link, connection.clone());
        let handle = LinkHandle {
            calls,
            control: control.clone(),
            feeds: feeds.clone(),
            more: more.clone(),
            closing: closing.clone(),
            groups: groups.clone(),
            connection: connection.clone(),
        };
        let address = connection.remote_address().to_string();
        let link_up = Input::LinkUp { link, server_id, dialed, version, address };
        let up = [ToDriver::OpenLink(link, handle), link_up.into()];
        if up.into_iter().any(|message| self.driver.send(message).is_err()) {
            return since.elapsed();
        }
        *self.linked.lock().entry(server_id).or_default() += 1;
        self.changed.send_replace(());
        if let Some(last_addresses) = &self.config.last_addresses {
            last_addresses.note(server_id, connection.remote_address());
        }

        let compresses = self.config.compression.applies_to(connection.remote_address());
        let mut tasks = JoinSet::new();
        // Each task returns the peer's protocol violation, if that ended it.
        tasks.spawn(silent(write_control(connection.clone(), control_writer, control_queue)));
        tasks.spawn(silent(write_calls(connection.clone(), call_queue, compresses)));
        tasks.spawn(silent(write_packets));
        tasks.spawn(read_control(link, control_reader, self.driver.clone(), self.router.clone()));
        tasks.spawn(silent(self.clone().serve_feeds(connection.clone(), feeds, more, control)));
        let feed = FeedReader {
            link,
            groups,
            driver: self.driver.clone(),
            progress_interval: self.config.feed_progress_interval,
        };
        tasks.spawn(feed.run(connection.clone()));
        tasks.spawn(silent(serve_streams(link, connection.clone(), self.clone(), server_id)));
        tokio::select! {
            reason = connection.closed() => match self.targets.borrow().is_removed {
                true => debug!(server_id, %reason, "link closed"),
                false => info!(server_id, %reason, "link closed"),
            },
            ended = tasks.join_next() => {
                let reason = ended.and_then(Result::ok).flatten();
                if let Some(reason) = &reason {
                    warn!(server_id, %reason, "closing a link");
                }
                connection.close(CloseCode::NONE, reason.as_deref().unwrap_or("a stream of the link ended"));
            }
            () = after_last_messages(&closing, &connection) => connection.close(CloseCode::NONE, "the peer is not reading its messages"),
        }
        tasks.shutdown().await;

        let mut linked = self.linked.lock();
        if let Some(count) = linked.get_mut(&server_id) {
            *count -= 1;
            if *count == 0 {
                linked.remove(&server_id);
            }
        }
        drop(linked);
        self.changed.send_replace(());
        let _ = self.driver.send(Input::LinkDown(link).into());
        let _ = self.driver.send(ToDriver::CloseLink(link));
        since.elapsed()
    }

    /// A restricted site gets one snapshot at a time, so that it cannot occupy the donor.
    async fn serve_snapshot(&self, link: LinkId, server_id: u32, request: &[u8], mut writer: FrameWriter) {
        let is_site = writer.connection().placement().is_none()
            && (writer.connection().certificate().is_restricted
                || self.donor.view.published().catalog.restriction(server_id).is_some());
        if is_site && !self.fetching_sites.lock().insert(server_id) {
            return give_up(&mut writer, "this site is already fetching a snapshot".to_owned()).await;
        }
        // A driver that has stopped keeps no links.
        let _ = self.driver.send(Input::SnapshotSent { link, begins: true }.into());
        self.donor
            .clone()
            .serve(
                request,
                writer,
                format!("member {server_id}"),
                is_site.then_some(server_id),
                super::snapshots::Purpose::Member,
            )
            .await;
        let _ = self.driver.send(Input::SnapshotSent { link, begins: false }.into());
        self.fetching_sites.lock().remove(&server_id);
    }

    /// Serves the newest subscription of a link from the log, at the peer's pace.
    async fn serve_feeds(
        self: Arc<Self>,
        connection: Connection,
        feeds: Arc<NewestFeed>,
        more: Arc<Notify>,
        control: mpsc::Sender<Control>,
    ) {
        let compresses = self.config.compression.applies_to(connection.remote_address());
        let mut newer = feeds.take().await;
        loop {
            let mut feed = newer;
            let mut writer = tokio::select! {
                opened = connection.open_uni() => match opened {
                    Ok(writer) => writer,
                    Err(_) => return,
                },
                newest = feeds.take() => {
                    newer = newest;
                    continue;
                }
            };
            let mut paused_until = Instant::now();
            newer = loop {
                feeds.extend(&mut feed);
                match work_on_log(&self.log, feed.position(), || feed.poll(&self.log, self.config.feed_group_bytes)) {
                    FeedStep::Group(group) => {
                        tokio::select! {
                            sent = send_group(&mut writer, group, compresses) => if sent.is_err() { return },
                            newer = feeds.take() => break newer,
                        }
                        paused_until = Instant::now() + self.config.feed_coalesce;
                    }
                    FeedStep::Refused(refusals) => {
                        for refuse in refusals {
                            if control.send(Control::Message(PeerMessage::Refuse(refuse))).await.is_err() {
                                return;
                            }
                        }
                    }
                    FeedStep::Again => yield_now().await,
                    FeedStep::Idle => tokio::select! {
                        () = self.until_more_to_feed(&more, paused_until) => {}
                        newer = feeds.take() => break newer,
                    },
                }
            };
            writer.reset(CloseCode::NONE);
        }
    }

    /// Waits until there may be more for a feed. After a group the feed pauses, so that writes in quick succession are
    /// sent together. The peer would otherwise receive and sync each separately.
    async fn until_more_to_feed(&self, more: &Notify, paused_until: Instant) {
        let _ = timeout(FEED_SILENT_MAX, more.notified()).await;
        let pause = paused_until.saturating_duration_since(Instant::now());
        // No pause of less than half the interval: a short sleep overshoots by a millisecond, and a client that reads
        // each write at the peer before it makes the next one here would wait every time.
        if pause > self.config.feed_coalesce / 2 {
            sleep(pause).await;
        }
    }
}

/// Serves the streams that the peer opens after the control stream: its calls, its pub/sub packets, requests for
/// snapshots, and the query of a joining node.
async fn serve_streams(link: LinkId, connection: Connection, links: Arc<Links>, server_id: u32) {
    while let Ok((mut writer, mut reader)) = connection.accept_bi().await {
        let request_max = CONTROL_OPEN_MAX + connection.delay_max();
        let links = links.clone();
        // The task outlives the link, so that an interrupted snapshot keeps its pin for a while.
        tokio::spawn(async move {
            let Ok(Ok(Some(frame))) = timeout(request_max, reader.next(wire::CONTROL_BYTES_MAX)).await else { return };
            let Links { donor, broker, router, .. } = &*links;
            let stream = stream_of(&frame);
            let is_site = || router.linked_sites().contains(&server_id);
            if !stream.is_taken_from_site() && is_site() {
                // The peer ends its link if the stream ends.
                reader.connection().closed().await;
                return;
            }
            match stream {
                PeerStream::Calls => read_calls(link, reader, donor.driver.clone(), router.clone()).await,
                PeerStream::Packets => broker.read_packets(link, writer, reader).await,
                PeerStream::ServerIdQuery => {
                    // The link of a node that is about to join is not established, so it is no route.
                    writer.queue(&[u8::from(router.reachable().contains(&server_id) || is_site())]);
                    // The peer repeats a query that fails.
                    let _ = deliver(&mut writer).await;
                }
                _ if !donor.knows(link).await => give_up(&mut writer, "no link is established".to_owned()).await,
                _ => links.serve_snapshot(link, server_id, &frame, writer).await,
            }
        });
    }
}

fn stream_of(first_frame: &[u8]) -> PeerStream {
    if first_frame == CALL_STREAM_HEADER {
        PeerStream::Calls
    } else if first_frame == PUBSUB_STREAM_HEADER {
        PeerStream::Packets
    } else if first_frame == SERVER_ID_QUERY {
        PeerStream::ServerIdQuery
    } else {
        PeerStream::Snapshot
    }
}

async fn write_control(connection: Connection, mut writer: FrameWriter, mut queue: mpsc::Receiver<Control>) {
    // Before calls, which can be large.
    writer.set_priority(2);
    while let Some(mut next) = queue.recv().await {
        let closes = loop {
            match next {
                Control::Message(message) => writer.queue(&message.encode()),
                Control::Close(reason) => break Some(reason),
            }
            match queue.try_recv() {
                Ok(message) => next = message,
                Err(_) => break None,
            }
        };
        let flushed = writer.flush().await;
        if let Some(reason) = closes {
            // So that the peer learns the reason. A peer that does not read is not waited for.
            let _ = timeout(last_messages_max(&connection), deliver(&mut writer)).await;
            connection.close(CloseCode::NONE, &reason);
            return;
        }
        if flushed.is_err() {
            return;
        }
    }
}

/// How long the peer may take to receive the last messages of a link: a few round trips, for one retransmission.
fn last_messages_max(connection: &Connection) -> Duration {
    LAST_MESSAGES_MAX + 4 * connection.round_trip()
}

async fn after_last_messages(closing: &Notify, connection: &Connection) {
    closing.notified().await;
    sleep(2 * last_messages_max(connection)).await;
}

async fn deliver(writer: &mut FrameWriter) -> Result<(), StreamError> {
    writer.finish().await?;
    writer.delivered().await
}

/// Returns the peer's protocol violation, if that ended the stream.
async fn read_control(
    link: LinkId,
    mut reader: FrameReader,
    driver: ToDriverSender,
    router: Arc<CallRouter>,
) -> Option<String> {
    let mut backlog = Backlog::new(link, driver.clone(), router, CONTROL_LIMITS);
    loop {
        let frame = match backlog.next_frame(&mut reader).await {
            Ok(Some(frame)) => frame,
            // The peer is closing the link, and is about to send the reason.
            Ok(None) => {
                backlog.drain().await;
                sleep(2 * last_messages_max(reader.connection())).await;
                return None;
            }
            Err(error) => return too_large(&error),
        };
        match PeerMessage::decode(&frame) {
            Ok(message) => backlog.push(message, frame.len()),
            Err(error) => {
                backlog.drain().await;
                return unreadable(link, error, &driver).await;
            }
        }
    }
}

/// Wraps a task that never reports a protocol violation.
async fn silent(task: impl Future<Output = ()>) -> Option<String> {
    task.await;
    None
}

/// An oversized frame is the only stream error that is a protocol violation.
pub(crate) fn too_large(error: &StreamError) -> Option<String> {
    matches!(error, StreamError::Frame(FrameError::TooLarge { .. })).then(|| error.to_string())
}

/// Lets the replica close a link that delivered an unknown message, and send the reason.
pub(crate) async fn unreadable(link: LinkId, error: CodecError, driver: &ToDriverSender) -> Option<String> {
    if driver.send(Input::Unreadable(link, error).into()).is_ok() {
        sleep(2 * LAST_MESSAGES_MAX).await;
    }
    None
}

/// Sends a group in one frame, or in parts if it has a large write set.
async fn send_group(writer: &mut FrameWriter, group: FeedGroup, compresses: bool) -> Result<(), StreamError> {
    if group.write_sets.last().is_none_or(|last| last.len() <= wire::WRITE_SET_BYTES_MAX) {
        queue_group(writer, &group, compresses);
        drop(group);
        return writer.flush().await;
    }
    let mut rest = group.into_buf();
    while rest.has_remaining() {
        writer.queue(&next_part(&mut rest, compresses));
        writer.flush().await?;
        yield_now().await;
    }
    Ok(())
}

/// Queues a group, compressed if that is worthwhile.
fn queue_group(writer: &mut FrameWriter, group: &FeedGroup, compresses: bool) {
    let is_long = compresses && group.write_set_bytes() >= COMPRESSED_BYTES_MIN;
    match is_long.then(|| group.encode_compressed()).flatten() {
        Some(frame) => writer.queue(&frame),
        None => group.encode_to(|parts| writer.queue_parts(parts)),
    }
}

#[cfg(test)]
mod tests {
    use polyarch_transport::Alpn;

    use super::*;

    #[test]
    fn every_version_that_the_transport_negotiates_is_known_to_the_replica() {
        let versions: Vec<_> = Alpn::Peer.versions().map(PeerVersion::of).collect();
        assert!(versions.iter().all(Option::is_some));
        assert_eq!(versions[0], Some(PeerVersion::NEWEST));
    }
}
