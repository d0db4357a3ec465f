//! The routes. The doc comments of handlers and their types are the text of the OpenAPI document.

mod changes;
mod cluster;
mod conditions;
mod conflicts;
mod controls;
mod declarations;
mod describe;
mod edits;
mod elements;
mod idempotency;
mod indexes;
mod keyspaces;
mod lean;
mod load;
mod login;
mod queries;
mod ranges;
mod reads;
mod redis;
mod rules;
mod scans;
mod schema;
mod state;
mod types;
mod unresolved;
mod users;
mod writes;

use axum::Router;
use axum::http::header::{CONTENT_SECURITY_POLICY, CONTENT_TYPE};
use axum::http::{HeaderValue, StatusCode, Uri};
use axum::response::IntoResponse;
use axum::routing::get;
use polyarch_model::api::admin::Command;
use polyarch_model::api::{Request, Response};
use serde::Serialize;
use utoipa::openapi::{KnownFormat, ObjectBuilder, OpenApi, RefOr, Schema, SchemaFormat, Type};
use utoipa::{OpenApi as _, PartialSchema, ToSchema};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use crate::call::Call;
use crate::problem::Problem;
use crate::{console, openapi};
use unresolved::Unresolved;

const JSON: &str = "application/json";
const CONSOLE_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
    connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'";

type Reply = Result<axum::response::Response, Problem>;

/// Sends a request, and returns the content of the expected response.
macro_rules! fetch {
    ($call:expr, $request:expr, $variant:ident) => {
        match $call.send($request).await? {
            polyarch_model::api::Response::$variant(content) => content,
            _ => return Err($crate::problem::Problem::unexpected()),
        }
    };
}
use fetch;

pub(crate) fn all() -> (Router, OpenApi) {
    let api = OpenApiRouter::with_openapi(openapi::Base::openapi()).routes(routes!(get_openapi));
    let data = [reads::router(), writes::router(), scans::router(), changes::router(), conflicts::router()];
    let administration =
        [keyspaces::router(), rules::router(), ranges::router(), cluster::router(), users::router(), login::router()];
    let browsing = [controls::router(), describe::router(), elements::router(), redis::router(), load::router()];
    let routers = data
        .into_iter()
        .chain(administration)
        .chain([declarations::router(), types::router(), schema::router(), queries::router(), indexes::router()])
        .chain(browsing);
    let (router, document) = routers.fold(api, OpenApiRouter::merge).split_for_parts();
    let router = router.route("/", get(console_file)).route("/console/{*path}", get(console_file));
    // Without a state, axum would convert each handler to a service for every request.
    (router.fallback(unknown_route).with_state(()), document)
}

/// Get this document
#[utoipa::path(get, path = "/v1/openapi.json", tag = "meta", security(()), responses((status = 200, body = Object)))]
async fn get_openapi(call: Call) -> Reply {
    Ok(([(CONTENT_TYPE, JSON)], call.client.gateway.description.text.clone()).into_response())
}

async fn console_file(uri: Uri) -> Reply {
    let Some((media_type, bytes)) = console::asset(uri.path()) else { return Err(unknown_route(uri).await) };
    Ok(([(CONTENT_TYPE, media_type), (CONTENT_SECURITY_POLICY, CONSOLE_POLICY)], bytes).into_response())
}

async fn unknown_route(uri: Uri) -> Problem {
    let detail = if matches!(uri.path(), "/healthz" | "/readyz" | "/metrics") {
        "this is the port of the HTTP API; /healthz, /readyz and /metrics are served at the address `listen` under \
         [metrics] in the node's configuration"
    } else {
        "there is no such route; /v1/openapi.json lists the routes. Encode a `/` in a key as %2F, and check that no \
         proxy decodes it"
    };
    Problem::new(StatusCode::NOT_FOUND, "unknown-route", detail)
}

#[derive(Serialize, ToSchema)]
struct List<T> {
    items: Vec<T>,
}

/// The result of a write. `gtid` and `hlc` are null if nothing changed.
#[derive(Serialize, ToSchema)]
struct Written {
    gtid: Option<String>,
    hlc: Option<String>,
    /// The documents that were written with a context and still have open conflicts. Omitted if there is none, and if
    /// another member ran the write.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    unresolved: Vec<Unresolved>,
}

impl Written {
    fn of(written: &polyarch_model::api::Written, unresolved: Vec<Unresolved>) -> Self {
        Self { gtid: written.dot.map(|dot| dot.to_string()), hlc: written.hlc.map(|hlc| hlc.to_string()), unresolved }
    }
}

/// The schema of a body that is a value's bytes.
enum Raw {}

impl PartialSchema for Raw {
    fn schema() -> RefOr<Schema> {
        ObjectBuilder::new()
            .schema_type(Type::String)
            .format(Some(SchemaFormat::KnownFormat(KnownFormat::Binary)))
            .into()
    }
}

impl ToSchema for Raw {}

fn json(object: &impl Serialize) -> Reply {
    serde_json::to_vec(object).map(json_text).map_err(Problem::internal)
}

fn json_text(mut body: Vec<u8>) -> axum::response::Response {
    body.push(b'\n');
    let mut response = axum::response::Response::new(body.into());
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(JSON));
    response
}

fn list<T: Serialize>(items: impl IntoIterator<Item = T>) -> Reply {
    json(&List { items: items.into_iter().collect() })
}

fn created(reply: Reply) -> Reply {
    Ok((StatusCode::CREATED, reply?).into_response())
}

/// Sends a request that changes something.
async fn write(call: &Call, request: Request) -> Reply {
    let documents = unresolved::documents_of(call, &request);
    match call.send(request).await.map_err(|refusal| idempotency::explain(call, refusal))? {
        Response::Written(written) => {
            let mut unresolved = Vec::new();
            if !documents.is_empty() {
                // Boxed, so that the future of a plain write stays small.
                unresolved = Box::pin(unresolved::find(call, documents, &written)).await;
            }
            json(&Written::of(&written, unresolved))
        }
        Response::Done => Ok(StatusCode::NO_CONTENT.into_response()),
        _ => Err(Problem::unexpected()),
    }
}

async fn administer(call: &Call, command: Command) -> Reply {
    write(call, Request::command(command, call.timeout_ms)).await
}
