//! HTTP/1.1 connections, and the steps that every request passes before and after its route.

mod bodies;
mod browser;
mod cors;
mod stream;

use std::convert::Infallible;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::http::header::{ALLOW, CONNECTION, COOKIE};
use axum::http::request::Parts;
use axum::http::{HeaderValue, Request, StatusCode};
use axum::response::{IntoResponse, Response};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use hyper::body::{Body as _, Incoming};
use hyper::server::conn::http1;
use hyper::service::{Service as _, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use polyarch_gateway::{Connection, ConnectionCount, Listener, ServerCertificate};

use crate::call::{Admitted, Client, Gateway};
use crate::logins::Logins;
use crate::openapi::{Description, SERVER_ID, TOKEN};
use crate::problem::{self, NoQuorum, Problem};
use crate::shares::{Interruption, Reservation, Shares};
use bodies::Bodies;
use stream::TimedStream;

/// The request line and all headers.
const HEAD_BYTES_MAX: usize = 64 << 10;
/// How long a connection may be idle, take for its headers, or make no progress with a body.
const STALL_MAX: Duration = Duration::from_secs(30);
/// The methods that are counted by name. A client can invent others.
const METHODS: [&str; 6] = ["GET", "HEAD", "PUT", "POST", "PATCH", "DELETE"];

struct Server {
    gateway: Arc<Gateway>,
    router: TowerToHyperService<Router>,
    allowed_hosts: Vec<String>,
    allowed_origins: Vec<String>,
    certificate: Option<ServerCertificate>,
    bodies: Bodies,
    /// Anyone may be able to get a JWT, so its holders cannot use up the memory of other users.
    jwt_bodies: Bodies,
    shares: Shares,
    connections: ConnectionCount,
}

/// Serves the HTTP API and the console until the node stops.
pub async fn serve(listener: Listener) {
    serve_boxed(listener).await;
}

/// Boxed, so that the connection loop is compiled and optimized in this crate, and not in the one that awaits it.
fn serve_boxed(listener: Listener) -> Pin<Box<dyn Future<Output = ()> + Send + Sync>> {
    Box::pin(async move {
        let (router, document) = crate::routes::all();
        let gateway = Gateway {
            connector: listener.connector().clone(),
            logins: Logins::new(&listener),
            description: Description::new(&document),
            shutdown: listener.shutdown(),
        };
        let server = Arc::new(Server {
            gateway: Arc::new(gateway),
            router: TowerToHyperService::new(router),
            allowed_hosts: listener.settings().allowed_hosts.clone(),
            allowed_origins: listener.settings().allowed_origins.clone(),
            certificate: listener.certificate(),
            bodies: Bodies::new(bodies::TOTAL_BYTES_MAX),
            jwt_bodies: Bodies::new(listener.connector().jwt_body_bytes_max()),
            shares: Shares::new(&listener),
            connections: listener.connections(),
        });
        listener.serve(busy_response(), move |connection| server.clone().serve_connection(connection)).await;
    })
}

impl Server {
    async fn serve_connection(self: Arc<Self>, connection: Connection) {
        let client = Arc::new(Client::new(self.gateway.clone(), connection.peer.ip(), connection.principal));
        let mut stream = TimedStream::new(connection.stream, client.clone());
        {
            let server = self.clone();
            let service = service_fn(move |request| server.clone().respond(client.clone(), request));
            let mut http = http1::Builder::new();
            http.timer(TokioTimer::new()).header_read_timeout(STALL_MAX);
            http.max_header_size(HEAD_BYTES_MAX).max_buf_size(2 * HEAD_BYTES_MAX);
            // A client may close its side after the request. One that is gone is noticed by the next write, which a
            // change stream then makes immediately.
            http.half_close(true);
            // hyper must not copy a body, because its bytes hold the reservation of their memory.
            http.writev(true);
            let mut served = pin!(http.serve_connection(TokioIo::new(&mut stream), service));
            // Errors are the client's, and it must not be able to fill the log.
            tokio::select! {
                biased;
                _ = &mut served => {}
                () = self.gateway.shutdown.wait() => {
                    served.as_mut().graceful_shutdown();
                    let _ = served.await;
                    return;
                }
            }
        }
        stream.close(&self.connections).await;
    }

    async fn respond(self: Arc<Self>, client: Arc<Client>, request: Request<Incoming>) -> Result<Response, Infallible> {
        let started = Instant::now();
        let stats = self.gateway.connector.stats(polyarch_node::Gateway::Http);
        stats.command(METHODS.into_iter().find(|name| request.method().as_str() == *name).unwrap_or("other")).add(1);
        let origin = cors::allowed_origin(request.headers(), &self.allowed_origins);
        let routed = self.route(client.clone(), request, origin.is_some()).await;
        let mut response = routed.unwrap_or_else(|problem| ([(CONNECTION, "close")], problem).into_response());
        if let Some(NoQuorum(problem)) = response.extensions_mut().remove()
            && let Some(advice) = client.quorum_advice().await
        {
            response = problem.with_hint(&advice).into_response();
        }
        if let Some(token) = client.token.lock().take() {
            response.headers_mut().insert(TOKEN, HeaderValue::try_from(BASE64.encode(token)).expect("base64 is ASCII"));
            response.headers_mut().insert(SERVER_ID, self.gateway.connector.server_id().into());
        }
        browser::protect(response.headers_mut());
        if let Some(origin) = origin {
            cors::share(response.headers_mut(), origin);
        }
        stats.note_latency(started.elapsed());
        if response.status() >= StatusCode::BAD_REQUEST {
            stats.note_error(response.status().as_str());
        }
        Ok(response)
    }

    /// An error leaves the body unread, so the connection cannot continue.
    async fn route(
        &self,
        client: Arc<Client>,
        request: Request<Incoming>,
        is_origin_allowed: bool,
    ) -> Result<Response, Problem> {
        let (mut head, body) = request.into_parts();
        let host = browser::check_host(&head.headers, &self.allowed_hosts, self.certificate.as_ref())?;
        if let Err(foreign) = browser::check_origins(&head.headers, &host) {
            if !is_origin_allowed {
                return Err(foreign);
            }
            if let Some(response) = cors::preflight(&head) {
                return Ok(response);
            }
            // A browser sends the console's cookie and a client certificate for other pages too.
            head.headers.remove(COOKIE);
            if client.relies_on_certificate(&head.headers) {
                return Err(Problem::unauthenticated("a page of another site needs a token, not a client certificate"));
            }
        }
        let mut caller = client.authenticate(&head.headers).await;
        let has_jwt = caller.as_ref().is_ok_and(|caller| caller.expires_in().is_some());
        let share = caller.as_ref().ok().map(|login| self.shares.admit(&mut client.seat.lock(), login)).transpose()?;
        let (body, _permits) = match &caller {
            Ok(_) if has_jwt => self.jwt_bodies.read(body, bodies::BYTES_MAX, share.as_deref()).await?,
            Ok(_) => self.bodies.read(body, bodies::BYTES_MAX, None).await?,
            Err(unknown) => self.bodies.read(body, bodies::SMALL_BYTES, None).await.map_err(|_| unknown.clone())?,
        };
        // A slow body must not prolong a JWT or its key.
        if has_jwt {
            caller = client.authenticate(&head.headers).await;
        }
        let reservation = share.clone().map(|share| Arc::new(Reservation::new(share)));
        let admitted = Admitted { client, caller, reservation, body };
        let mut response = self.run_within_share(head, admitted).await.unwrap_or_else(Problem::into_response);
        // A blocked login has no share that would limit its idle connections.
        if share.is_none() && response.status() == StatusCode::FORBIDDEN {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        Ok(response)
    }

    /// Repeats a request that was interrupted for lack of memory.
    async fn run_within_share(&self, head: Parts, admitted: Admitted) -> Result<Response, Problem> {
        let Some(reservation) = &admitted.reservation else { return Ok(self.run(head, admitted).await) };
        loop {
            let response = self.run(head.clone(), admitted.clone()).await;
            // A stream reserves the memory of each page itself.
            if response.body().size_hint().exact().is_none() {
                return Ok(response);
            }
            let (parts, body) = response.into_parts();
            match reservation.finish(to_bytes(body, usize::MAX).await.map_err(Problem::internal)?) {
                Ok(body) => return Ok(Response::from_parts(parts, body.into())),
                Err(Interruption::Rejected(problem)) => return Err(problem),
                Err(Interruption::Memory(bytes)) => reservation.wait_or_reject(bytes).await?,
            }
        }
    }

    async fn run(&self, mut head: Parts, admitted: Admitted) -> Response {
        head.extensions.insert(admitted);
        let Ok(response) = self.router.call(Request::from_parts(head, Body::empty())).await;
        response.headers().get(ALLOW).map(unknown_method).unwrap_or(response)
    }
}

/// Replaces the router's own response, which has no body.
fn unknown_method(allowed: &HeaderValue) -> Response {
    let detail = format!("this route supports only {}", allowed.to_str().unwrap_or_default().replace(',', ", "));
    ([(ALLOW, allowed.clone())], Problem::new(StatusCode::METHOD_NOT_ALLOWED, "unknown-method", detail)).into_response()
}

fn busy_response() -> String {
    let body =
        Problem::busy("this node has too many HTTP connections; retry, or raise [http] connections_max").into_json();
    format!(
        "HTTP/1.1 503 Service Unavailable\r\ncontent-type: {}\r\ncontent-length: {}\r\nretry-after: 1\r\n\
         connection: close\r\n\r\n{body}",
        problem::MEDIA_TYPE,
        body.len()
    )
}
