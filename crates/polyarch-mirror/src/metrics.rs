//! The metrics port.

use std::cell::RefCell;
use std::convert::Infallible;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use hyper::header::CONTENT_TYPE;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Response, StatusCode};
use hyper_util::rt::TokioIo;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use tokio::net::TcpListener;
use tokio::time::{sleep, timeout};

use crate::progress::TableProgress;

const CONNECTIONS_MAX: usize = 64;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const ACCEPT_RETRY: Duration = Duration::from_millis(100);
const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

type Labelled<M> = Family<Vec<(&'static str, String)>, M>;

pub(crate) async fn serve(listener: Option<TcpListener>, render: impl Fn() -> String) -> Infallible {
    let Some(listener) = listener else { std::future::pending().await };
    let service = service_fn(|request| {
        std::future::ready(match request.uri().path() {
            "/metrics" => Response::builder().header(CONTENT_TYPE, OPEN_METRICS).body(render()),
            _ => Response::builder().status(StatusCode::NOT_FOUND).body("see /metrics\n".to_owned()),
        })
    });
    let mut connections = FuturesUnordered::new();
    loop {
        tokio::select! {
            accepted = listener.accept(), if connections.len() < CONNECTIONS_MAX => match accepted {
                Ok((socket, _)) => {
                    let serving = http1::Builder::new().keep_alive(false).serve_connection(TokioIo::new(socket), service);
                    connections.push(timeout(REQUEST_TIMEOUT, serving));
                }
                Err(_) => sleep(ACCEPT_RETRY).await,
            },
            Some(_) = connections.next() => {}
        }
    }
}

pub(crate) fn render<'a>(tables: impl Iterator<Item = (&'a str, &'a RefCell<TableProgress>)>) -> String {
    let active = Labelled::<Gauge>::default();
    let lag = Labelled::<Gauge<f64, AtomicU64>>::default();
    let failing = Labelled::<Gauge>::default();
    let keys = Labelled::<Counter>::default();
    let listings = Labelled::<Counter>::default();
    for (keyspace, table) in tables {
        let table = table.borrow();
        let keyspace = ("keyspace", keyspace.to_owned());
        active.get_or_create(&vec![keyspace.clone()]).set(table.is_active.into());
        for (placement, stream) in &table.streams {
            let labels = vec![keyspace.clone(), ("placement", placement.clone())];
            lag.get_or_create(&labels).set(stream.lag().as_secs_f64());
            failing.get_or_create(&labels).set(stream.error.is_some().into());
            keys.get_or_create(&labels).inc_by(stream.keys);
            listings.get_or_create(&labels).inc_by(stream.listings);
        }
    }
    let mut registry = Registry::with_prefix("polyarch_mirror");
    registry.register("active", "Whether this process has the lock of the table", active);
    registry.register("lag_seconds", "For how long the rows have not been known to be current", lag);
    registry.register("failing", "Whether the last attempt of the stream has failed", failing);
    registry.register("keys", "Keys that the stream has received", keys);
    registry.register("listings", "Listings of all documents that the stream has begun", listings);
    let mut text = String::new();
    prometheus_client::encoding::text::encode(&mut text, &registry).expect("a string accepts all text");
    text
}
