//! The history and the guards of a keyspace.

use polyarch_model::api::controls::{Controls, Guard};
use polyarch_model::api::{Refusal, Report, Response};
use serde::Serialize;
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::{Reply, json};
use crate::call::Call;
use crate::problem::Problem;

pub(super) fn router() -> OpenApiRouter {
    OpenApiRouter::new().routes(routes!(get_controls))
}

#[derive(Serialize, ToSchema)]
struct ControlsObject {
    history: Option<HistoryObject>,
    /// The keyspace whose entries this one has.
    history_of: Option<String>,
    guards: Vec<GuardObject>,
}

#[derive(Serialize, ToSchema)]
struct HistoryObject {
    /// The keyspace with the entries.
    into: String,
    /// The lifetime of an entry.
    keep_ms: Option<u64>,
}

#[derive(Serialize, ToSchema)]
struct GuardObject {
    name: String,
    when: Vec<String>,
    protect: Vec<String>,
    becomes: Vec<String>,
    except: Vec<String>,
    allow: Vec<String>,
    on: Vec<String>,
    each: Option<String>,
    /// The paths that its conditions read.
    reads: Vec<String>,
}

impl GuardObject {
    fn new((name, guard): (String, Guard)) -> Self {
        let parsed = guard.parse().ok();
        let reads = parsed.iter().flat_map(|parsed| parsed.read_paths()).map(str::to_owned).collect();
        let Guard { when, protect, becomes, except, allow, on, each, .. } = guard;
        Self { name, when, protect, becomes, except, allow, on, each, reads }
    }
}

/// Get the history setting and the guards of a keyspace
#[utoipa::path(
    get, path = "/v1/keyspaces/{keyspace}/controls", tag = "keyspaces",
    responses((status = 200, body = ControlsObject)),
)]
async fn get_controls(call: Call) -> Reply {
    let keyspace = call.keyspace()?;
    let Response::Schema(schema) = call.send(Report::Schema { keyspace: keyspace.clone() }).await? else {
        return Err(Problem::unexpected());
    };
    let Controls { history, guards, history_of, .. } = schema.ok_or(Refusal::UnknownKeyspace(keyspace))?.controls;
    let history = history.map(|history| HistoryObject { into: history.into, keep_ms: history.keep_ms });
    json(&ControlsObject { history, history_of, guards: guards.into_iter().map(GuardObject::new).collect() })
}
