//! The changes or the live state of a keyspace as server-sent events. The next page is read only when the client has taken the last.

use std::convert::Infallible;
use std::future::ready;
use std::time::{Duration, Instant};

use axum::body::Body;
use axum::response::IntoResponse;
use bytes::Bytes;
use futures_util::stream::{self, Stream, StreamExt as _};
use polyarch_model::api::watch::WatchRequest;
use polyarch_model::api::{Read, Refusal};
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tokio::time::{sleep, timeout};
use utoipa::OpenApi;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::state::{StateObject, StateStream};
use super::{Reply, fetch};
use crate::call::{Call, invalid};
use crate::gzip;
use crate::json::{WatchObject, cursor_text, parse_cursor};
use crate::problem::Problem;
use crate::shares::Interruption;

/// An idle stream sends its position this often, which also keeps proxies from closing it and detects a client that is
/// gone.
const HEARTBEAT: Duration = Duration::from_secs(10);
/// Text that clients ignore.
const COMMENT: Bytes = Bytes::from_static(b":\n\n");
/// How long a stream that has reserved memory waits for a change.
const RESERVED_WAIT_MAX: Duration = Duration::from_millis(200);
/// The parameters that only live state has.
const OF_STATE: [&str; 8] = ["where", "defaults", "key", "limit", "sort", "order", "reverse", "parts"];

/// The schemas of events, which no response names.
#[derive(OpenApi)]
#[openapi(components(schemas(StateObject)))]
struct EventSchemas;

pub(super) fn router() -> OpenApiRouter {
    OpenApiRouter::with_openapi(EventSchemas::openapi()).routes(routes!(watch_changes))
}

/// Stream the changes of a keyspace
///
/// The first event is `ready`. Each unnamed event is one write, and its data is a `WatchObject`. An event `problem` ends
/// the stream. Every `id` is a cursor that is valid on all nodes. The status is 410 if the node's log no longer has all
/// changes after the cursor. When the caller's JWT expires, the problem has the `reason` `expired`: resume with a new one.
///
/// A change can lose to a concurrent write. To keep a copy, apply each `current` that is not null: it has the key's values
/// and deadline, as a read returns them.
///
/// To resume, pass the last `id` as `Last-Event-ID`. An idle stream sends an `id` every 10 s. After a 410, try another
/// node, or start a new stream and then scan.
///
/// With `state`, the stream is live state instead. After an event `reset`, discard your copy and its cursor: a listing
/// follows. The data of each unnamed event is a `StateObject`. The event `synced`, whose data has the `cursor`, ends a
/// listing or the differences after a cursor. From then on, a key is sent again when a read of it has changed, and the keys
/// of a batch are in one event. No `id` between `reset` and `synced` is a cursor, and an old cursor causes a `reset`
/// instead of 410. `Accept: text/event-stream; form=lean` requests the lean form of a listing.
///
/// With `parts`, a listing and large differences arrive as events `part`, whose data is a `StateObject` and whose `id`
/// resumes after them. The copy is incomplete from a `part` until `synced`.
#[utoipa::path(
    get, path = "/v1/changes", tag = "changes",
    params(
        ("keyspace" = String, Query, description = "The keyspace's name or id."),
        ("prefix" = Option<String>, Query, description = "Only keys that begin with these bytes."),
        ("state" = Option<bool>, Query, description = "Send the current keys and their later values instead of writes."),
        ("where" = Option<String>, Query, description = "With `state`: only documents that match these conditions, which are a JSON array or a text, as in a query."),
        ("defaults" = Option<String>, Query, description = "With `where`: a JSON object, as in a query."),
        ("key" = Option<String>, Query, description = "With `state`: only this key."),
        ("limit" = Option<u32>, Query, description = "With `state`: only this many of the first documents, up to 1,000."),
        ("sort" = Option<String>, Query, description = "With `limit`: a path, as in a query."),
        ("order" = Option<String>, Query, description = "With `limit`: a JSON array of paths, as in a query."),
        ("reverse" = Option<bool>, Query, description = "With `limit`: reverse the order."),
        ("parts" = Option<bool>, Query, description = "With `state`: send events `part`. `parts=true` in `Accept` does the same."),
        ("after" = Option<String>, Query, description = "The cursor to resume after. Default: the present, or with `state` a listing."),
        ("seconds" = Option<u32>, Query, description = "End the stream after this time."),
        ("Last-Event-ID" = Option<String>, Header, nullable = false, description = "Replaces `after`."),
    ),
    responses((status = 200, content_type = "text/event-stream")),
)]
async fn watch_changes(mut call: Call) -> Reply {
    // Its reservation ends before the stream does.
    call.body = Bytes::new();
    let until =
        call.number("seconds", 0..=u32::MAX)?.map(|seconds| Instant::now() + Duration::from_secs(seconds.into()));
    let mut source = Source::of(&call)?;
    let slot = call.reservation()?.share.open_stream()?;
    // The first page does not wait, and its error can still be the status.
    let first = source.next(&call, Duration::ZERO).await?;
    // It can have waited for a session token.
    check_login(&call).await?;
    let first = call.reservation()?.finish_page(first);
    let probes = probes(&call);
    let is_compressed = gzip::is_accepted(call.headers());
    let mut watch = Watch { call, source, until, next_bytes: 0, _slot: slot };
    watch.expect_after(&first);
    let rest = stream::unfold(Some(watch), |watch| async {
        let mut watch = watch.filter(|watch| !watch.wait().is_zero())?;
        Some(match watch.next().await {
            Ok(events) => (events, Some(watch)),
            Err(problem) => (format!("event: problem\ndata: {}\n\n", problem.into_json()).into(), None),
        })
    });
    // `None` marks the last event, after which no probe is awaited.
    let rest = stream::select(rest.map(Some).chain(stream::iter([None])), probes.map(Some));
    let rest = rest.scan((), |(), text| ready(text));
    let events = stream::iter([first]).chain(rest);
    let headers = [("content-type", "text/event-stream"), ("x-accel-buffering", "no")];
    if is_compressed {
        return Ok((headers, [("content-encoding", "gzip")], Body::from_stream(gzip::compress(events))).into_response());
    }
    Ok((headers, Body::from_stream(events.map(Ok::<_, Infallible>))).into_response())
}

/// Comments for a client that has closed its sending side. If it is gone, the first causes a reset, and the next one fails.
fn probes(call: &Call) -> impl Stream<Item = Bytes> + use<> {
    let (sender, input) = oneshot::channel();
    *call.client.on_input.lock() = Some(sender);
    stream::once(input).flat_map(|_| stream::iter([0, 2, 20, 100, 300, 1_000])).then(|delay_ms| async move {
        sleep(Duration::from_millis(delay_ms)).await;
        COMMENT
    })
}

struct Watch {
    call: Call,
    source: Source,
    until: Option<Instant>,
    /// The memory to reserve before the next page is read.
    next_bytes: usize,
    _slot: Option<OwnedSemaphorePermit>,
}

impl Watch {
    fn wait(&self) -> Duration {
        self.until.map_or(HEARTBEAT, |until| until.saturating_duration_since(Instant::now()).min(HEARTBEAT))
    }

    /// An interruption would discard the follower, so the pages of a listing are reserved beforehand.
    fn expect_after(&mut self, page: &[u8]) {
        let is_partial = matches!(&self.source, Source::State(state) if state.is_partial);
        self.next_bytes = if is_partial { self.next_bytes.max(4 * page.len()) } else { 0 };
    }

    async fn next(&mut self) -> Result<Bytes, Problem> {
        let mut wait = self.wait().min(self.call.caller()?.expires_in().unwrap_or(HEARTBEAT));
        if self.next_bytes > 0 {
            if timeout(wait, self.call.reservation()?.wait(self.next_bytes)).await.is_err() {
                return check_login(&self.call).await.map(|()| COMMENT);
            }
            wait = wait.min(RESERVED_WAIT_MAX);
        }
        match self.read_page(wait + Duration::from_millis(1)).await {
            Ok(text) => {
                let page = self.call.reservation()?.finish_page(text);
                self.expect_after(&page);
                Ok(page)
            }
            Err(problem) => {
                let Err(Interruption::Memory(bytes)) = self.call.reservation()?.finish(Bytes::new()) else {
                    return Err(problem);
                };
                self.next_bytes = bytes;
                Ok(COMMENT)
            }
        }
    }

    async fn read_page(&mut self, wait: Duration) -> Result<String, Problem> {
        let call = &self.call;
        let events = tokio::select! {
            events = self.source.next(call, wait) => events?,
            () = call.client.gateway.shutdown.wait() => return Err(Refusal::Stopping.into()),
        };
        check_login(call).await?;
        Ok(events)
    }
}

/// A stream must not outlast its login.
async fn check_login(call: &Call) -> Result<(), Problem> {
    if call.client.authenticate(call.headers()).await? != *call.caller()? {
        return Err(Refusal::Unauthenticated.into());
    }
    Ok(())
}

#[derive(Clone)]
enum Source {
    Changes(WatchRequest),
    State(Box<StateStream>),
}

impl Source {
    fn of(call: &Call) -> Result<Self, Problem> {
        let keyspace = call.query("keyspace")?.ok_or_else(|| Problem::malformed("give the parameter `keyspace`"))?;
        let prefix = call.query_bytes("prefix").unwrap_or_default();
        let after: Option<String> = call.query("after")?;
        let cursor = call.header("Last-Event-ID")?.into_iter().chain(after.as_deref()).find(|text| !text.is_empty());
        if call.flag("state")? {
            StateStream::new(call, keyspace, prefix, cursor).map(Box::new).map(Self::State)
        } else if let Some(name) = OF_STATE.into_iter().find(|name| call.query_bytes(name).is_some()) {
            Err(invalid(name, "it needs `state`, because a write has only the fields that it changes"))
        } else {
            watch_request(keyspace, prefix, cursor).map(Self::Changes)
        }
    }

    /// The text of the next page. Only the first has no `wait`. An error leaves the position unchanged.
    async fn next(&mut self, call: &Call, wait: Duration) -> Result<String, Problem> {
        let mut advanced = self.clone();
        let text = match &mut advanced {
            Self::Changes(request) => next_changes(call, request, wait).await?,
            Self::State(stream) => stream.next(call, wait).await?,
        };
        call.reservation()?.note_page(&text)?;
        *self = advanced;
        Ok(text)
    }
}

fn watch_request(keyspace: String, prefix: Bytes, cursor: Option<&str>) -> Result<WatchRequest, Problem> {
    let mut request = WatchRequest::default();
    request.keyspace = keyspace;
    request.prefix = prefix;
    let after = cursor.map(parse_cursor).transpose();
    request.after = after.map_err(|_| invalid("cursor", "pass the `id` of an event of a stream without `state`"))?;
    Ok(request)
}

/// JSON and cursors contain no line break.
async fn next_changes(call: &Call, request: &mut WatchRequest, wait: Duration) -> Result<String, Problem> {
    request.wait_ms = wait.as_millis() as u32;
    let page = fetch!(call, Read::Watch(Box::new(request.clone())), Changes);
    let mut text = String::new();
    if wait.is_zero() {
        let start = cursor_text(request.after.as_ref().unwrap_or(&page.cursor));
        text = format!("event: ready\nid: {start}\ndata: {{\"cursor\":\"{start}\"}}\n\n");
    } else if page.events.is_empty() {
        text = format!("id: {}\n\n", cursor_text(&page.cursor));
    }
    for event in &page.events {
        let data = serde_json::to_string(&WatchObject::write(event)).map_err(Problem::internal)?;
        text += &format!("id: {}\ndata: {data}\n\n", cursor_text(&event.cursor));
    }
    request.after = Some(page.cursor);
    Ok(text)
}
