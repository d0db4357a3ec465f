//! The changes of a keyspace as server-sent events. The next page is read only when the client has taken the last.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use axum::body::Body;
use axum::response::IntoResponse;
use futures_util::stream::{self, StreamExt as _};
use polyarch_protocol::client::{Refusal, Request, WatchPage, WatchRequest};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::{Reply, fetch};
use crate::call::{Call, invalid};
use crate::json::{WatchObject, cursor_text, parse_cursor};
use crate::problem::Problem;

/// An idle stream sends its position this often, which also keeps proxies from closing it and detects a client that is
/// gone.
const HEARTBEAT: Duration = Duration::from_secs(10);

pub(super) fn router() -> OpenApiRouter {
    OpenApiRouter::new().routes(routes!(watch_changes))
}

/// Stream the changes of a keyspace
///
/// The first event is `ready`. Each unnamed event is one write, and its data is a `WatchObject`. An event `problem` ends
/// the stream. Every `id` is a cursor that is valid on all nodes. The status is 410 if the node's log no longer has all
/// changes after the cursor.
#[utoipa::path(
    get, path = "/v1/changes", tag = "changes",
    params(
        ("keyspace" = String, Query, description = "The keyspace's name or id."),
        ("prefix" = Option<String>, Query, description = "Only keys that begin with these bytes."),
        ("after" = Option<String>, Query, description = "The cursor to resume after. Default: the present."),
        ("seconds" = Option<u32>, Query, description = "End the stream after this time."),
        ("Last-Event-ID" = Option<String>, Header, nullable = false, description = "Replaces `after`."),
    ),
    responses((status = 200, content_type = "text/event-stream")),
)]
async fn watch_changes(call: Call) -> Reply {
    let request = watch_request(&call)?;
    let until =
        call.number("seconds", 0..=u32::MAX)?.map(|seconds| Instant::now() + Duration::from_secs(seconds.into()));
    // The first page does not wait, and its error can still be the status.
    let page = fetch!(call, Request::Watch(Box::new(request.clone())), Changes);
    let start = cursor_text(request.after.as_ref().unwrap_or(&page.cursor));
    let mut watch = Watch { call, request, until };
    let first = format!("event: ready\nid: {start}\ndata: {{\"cursor\":\"{start}\"}}\n\n{}", watch.events(*page)?);
    let rest = stream::unfold(Some(watch), |watch| async {
        let mut watch = watch.filter(|watch| !watch.wait().is_zero())?;
        Some(match watch.next().await {
            Ok(events) => (events, Some(watch)),
            Err(problem) => (format!("event: problem\ndata: {}\n\n", problem.into_json()), None),
        })
    });
    let body = Body::from_stream(stream::iter([first]).chain(rest).map(Ok::<_, Infallible>));
    Ok(([("content-type", "text/event-stream"), ("x-accel-buffering", "no")], body).into_response())
}

fn watch_request(call: &Call) -> Result<WatchRequest, Problem> {
    let mut request = WatchRequest::default();
    request.keyspace = call.query("keyspace")?.ok_or_else(|| Problem::malformed("give the parameter `keyspace`"))?;
    request.prefix = call.query_bytes("prefix").unwrap_or_default();
    let after: Option<String> = call.query("after")?;
    let cursor = call.header("Last-Event-ID")?.into_iter().chain(after.as_deref()).find(|text| !text.is_empty());
    request.after = cursor.map(parse_cursor).transpose().map_err(|_| invalid("cursor", "pass the `id` of an event"))?;
    Ok(request)
}

struct Watch {
    call: Call,
    request: WatchRequest,
    until: Option<Instant>,
}

impl Watch {
    fn wait(&self) -> Duration {
        self.until.map_or(HEARTBEAT, |until| until.saturating_duration_since(Instant::now()).min(HEARTBEAT))
    }

    async fn next(&mut self) -> Result<String, Problem> {
        self.request.wait_ms = self.wait().as_millis() as u32 + 1;
        let (call, request) = (&self.call, Request::Watch(Box::new(self.request.clone())));
        let page = tokio::select! {
            page = async { Ok(fetch!(call, request, Changes)) } => page?,
            () = call.client.gateway.shutdown.wait() => return Err(Refusal::Stopping.into()),
        };
        // A stream must not outlast its login.
        if call.client.authenticate(call.headers()).await? != *call.caller()? {
            return Err(Refusal::Unauthenticated.into());
        }
        self.events(*page)
    }

    /// The text of a page. JSON and cursors contain no line break.
    fn events(&mut self, page: WatchPage) -> Result<String, Problem> {
        let mut text = String::new();
        for event in &page.events {
            let data = serde_json::to_string(&WatchObject::write(event)).map_err(Problem::internal)?;
            text += &format!("id: {}\ndata: {data}\n\n", cursor_text(&event.cursor));
        }
        if page.events.is_empty() && self.request.wait_ms > 0 {
            text = format!("id: {}\n\n", cursor_text(&page.cursor));
        }
        self.request.after = Some(page.cursor);
        Ok(text)
    }
}
