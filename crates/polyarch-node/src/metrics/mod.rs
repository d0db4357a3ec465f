//! The monitoring endpoint: Prometheus metrics, liveness and readiness.
//!
//! - `collector`: requests the driver's state, at most once a second.
//! - `families`, `gateways`, `indexes`: the metric families.
//! - `latency`: the latency of client requests.
//! - `quorum`: the readiness for certified data.
//! - `text`: encoding with `prometheus-client`.
//!
//! The endpoint serves HTTP without TLS or authentication. It therefore limits the number of connections, the size of a
//! request and the duration of a connection. A connection serves one request, because idle connections would block
//! other clients.

mod collector;
mod families;
mod gateways;
mod indexes;
mod quorum;
mod sites;
mod text;

use std::collections::VecDeque;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use hyper::body::Incoming;
use hyper::header::{ALLOW, CONTENT_TYPE, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use crate::config::NodeConfig;
use crate::error::StartError;
use crate::host::descriptors;
use crate::tasks::boxed::Boxed;

pub(crate) use collector::{Collector, Monitor};
use quorum::QuorumCheck;

/// The maximum size of a request's head. The body is never read.
const HEAD_BYTES_MAX: usize = 16 << 10;
/// The timeout of a connection, from its first byte to the end of the response.
const EXCHANGE_MAX: Duration = Duration::from_secs(10);
/// The pause after a failure to accept, such as when file descriptors are exhausted.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);
const BACKLOG: u32 = 128;

/// Listens at the address that the configuration gives. Must be called on a tokio runtime.
pub(crate) fn listen(address: SocketAddr) -> Result<TcpListener, StartError> {
    let listener =
        polyarch_transport::tcp::listen(address, BACKLOG).map_err(|cause| StartError::Metrics { address, cause })?;
    info!(%address, "serving metrics");
    if !address.ip().is_loopback() {
        warn!(%address, "metrics are served without authentication or TLS; listen on 127.0.0.1 to keep them local");
    }
    Ok(listener)
}

/// Answers `/healthz` with 200 and `/readyz` with 503 at the metrics address, for a node that is waiting for its
/// cluster. Drop the future before the node starts, which frees the address.
///
/// # Errors
/// It completes only if the address cannot be bound.
pub(crate) async fn serve_probes_while_joining(config: &NodeConfig) -> Result<Infallible, StartError> {
    serve_probes(config).await
}

fn serve_probes(config: &NodeConfig) -> Boxed<'_, Result<Infallible, StartError>> {
    Box::pin(async move {
        if let Some(address) = config.metrics.listen {
            serve(listen(address)?, None).await;
        }
        std::future::pending().await
    })
}

/// Serves connections until its task is aborted, which also closes all of them.
///
/// A connection over the limit ends the oldest one without a request, so that idle connections cannot block a health check.
/// A node that has not joined has no monitor.
pub(crate) async fn serve(listener: TcpListener, monitor: Option<Monitor>) {
    let (monitor, connections_max) = (monitor.map(Arc::new), descriptors::for_metrics());
    let (mut connections, mut silent) = (JoinSet::new(), VecDeque::<(AbortHandle, Arc<AtomicBool>)>::new());
    loop {
        tokio::select! {
            // Above the limit, the next connection is accepted only after another has ended.
            accepted = listener.accept(), if connections.len() <= connections_max => match accepted {
                Ok((stream, _)) => {
                    silent.retain(|(task, has_asked)| !task.is_finished() && !has_asked.load(Ordering::Relaxed));
                    if connections.len() == connections_max && let Some((oldest, _)) = silent.pop_front() {
                        oldest.abort();
                    }
                    let has_asked = Arc::<AtomicBool>::default();
                    let task = connections.spawn(exchange(stream, monitor.clone(), has_asked.clone()));
                    silent.push_back((task, has_asked));
                }
                Err(_) => sleep(ACCEPT_RETRY).await,
            },
            Some(_) = connections.join_next() => {}
        }
    }
}

/// Serves one request.
async fn exchange(stream: TcpStream, monitor: Option<Arc<Monitor>>, has_asked: Arc<AtomicBool>) {
    let service = service_fn(move |request: Request<Incoming>| {
        has_asked.store(true, Ordering::Relaxed);
        let (page, monitor) = (Page::of(request.method(), request.uri().path()), monitor.clone());
        let quorum = QuorumCheck::of(request.uri());
        async move {
            let answered = answer(page, monitor.as_deref()).await;
            let check = quorum.filter(|_| answered.status() == StatusCode::OK);
            Ok::<_, Infallible>(match check.and_then(|check| check.problem(monitor.as_deref()?)) {
                Some(problem) => response(StatusCode::SERVICE_UNAVAILABLE, format!("{problem}\n")),
                None => answered,
            })
        }
    });
    let mut http = http1::Builder::new();
    http.keep_alive(false).half_close(true).max_buf_size(HEAD_BYTES_MAX);
    // Errors here are the client's. They are not logged, so that an unauthenticated client cannot fill the log.
    let _ = timeout(EXCHANGE_MAX, http.serve_connection(TokioIo::new(stream), service)).await;
}

/// A page of the endpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Page {
    Metrics,
    /// Whether the driver responds.
    Health,
    /// Whether clients can write, and another voter may be stopped.
    Readiness,
}

impl Page {
    /// The requested page, or the reason to reject the request.
    fn of(method: &Method, path: &str) -> Result<Self, StatusCode> {
        let page = match path {
            "/metrics" => Self::Metrics,
            "/healthz" => Self::Health,
            "/readyz" => Self::Readiness,
            _ => return Err(StatusCode::NOT_FOUND),
        };
        // hyper omits the body of a response to HEAD.
        matches!(*method, Method::GET | Method::HEAD).then_some(page).ok_or(StatusCode::METHOD_NOT_ALLOWED)
    }
}

async fn answer(page: Result<Page, StatusCode>, monitor: Option<&Monitor>) -> Response<String> {
    let page = match page {
        Ok(page) => page,
        Err(status) => return response(status, format!("{status}\n")),
    };
    let Some(monitor) = monitor else {
        if page == Page::Health {
            return response(StatusCode::OK, "ok\n".to_owned());
        }
        return response(StatusCode::SERVICE_UNAVAILABLE, "this node is waiting to join its cluster\n".to_owned());
    };
    let Some(collected) = monitor.root.collect().await else {
        return response(StatusCode::SERVICE_UNAVAILABLE, "the node is not responding\n".to_owned());
    };
    match (page, &collected.writes_refused) {
        (Page::Metrics, _) => {
            let mut response = response(StatusCode::OK, monitor.text(&collected).await.to_owned());
            response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(text::CONTENT_TYPE));
            response
        }
        (Page::Health, _) => response(StatusCode::OK, "ok\n".to_owned()),
        (Page::Readiness, None) if monitor.first_voters.is_pending() => {
            let reason = "this node is waiting to set the voters of its new cluster; its log has the reason\n";
            response(StatusCode::SERVICE_UNAVAILABLE, reason.to_owned())
        }
        (Page::Readiness, None) if !monitor.root.is_voter_ready() => {
            let reason = "this voter has not caught up since its start; see `polyarch certify status`\n";
            response(StatusCode::SERVICE_UNAVAILABLE, reason.to_owned())
        }
        (Page::Readiness, None) if !monitor.root.has_caught_up() => {
            let reason = "this node has just started, and is waiting for the writes of the other members\n";
            response(StatusCode::SERVICE_UNAVAILABLE, reason.to_owned())
        }
        (Page::Readiness, None) if let Some(reason) = monitor.unready_part() => {
            response(StatusCode::SERVICE_UNAVAILABLE, format!("{reason}\n"))
        }
        (Page::Readiness, None) => response(StatusCode::OK, "ok\n".to_owned()),
        (Page::Readiness, Some(reason)) => response(StatusCode::SERVICE_UNAVAILABLE, format!("{reason}\n")),
    }
}

fn response(status: StatusCode, body: String) -> Response<String> {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    if status == StatusCode::METHOD_NOT_ALLOWED {
        headers.insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
    }
    response
}
