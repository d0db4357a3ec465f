//! The indexes of a document keyspace.

use polyarch_model::api::admin::Command;
use polyarch_model::api::{Report, Response};
use serde::Deserialize;
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::{List, Reply, Written, administer, list};
use crate::call::Call;
use crate::json::IndexObject;
use crate::problem::Problem;

pub(super) fn router() -> OpenApiRouter {
    OpenApiRouter::new().routes(routes!(list_indexes, add_index)).routes(routes!(remove_index))
}

/// List the indexes of a keyspace, with their state on this node
#[utoipa::path(
    get, path = "/v1/keyspaces/{keyspace}/indexes", tag = "queries",
    responses((status = 200, body = List<IndexObject>)),
)]
async fn list_indexes(call: Call) -> Reply {
    match call.send(Report::Indexes { keyspace: Some(call.keyspace()?) }).await? {
        Response::Indexes(report) => list(report.indexes.iter().map(IndexObject::from)),
        _ => Err(Problem::unexpected()),
    }
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct IndexInput {
    /// JSON Pointers: first those of equalities, then that of a range or a sort. One of them can have `*`.
    #[schema(min_items = 1, max_items = 4, example = json!(["/customer", "/created"]))]
    paths: Vec<String>,
}

/// Add an index
///
/// Each node builds it in the background, and its queries scan meanwhile. Adding an existing index changes nothing.
#[utoipa::path(
    post, path = "/v1/keyspaces/{keyspace}/indexes", tag = "queries", request_body = IndexInput,
    responses((status = 200, body = Written)),
)]
async fn add_index(call: Call) -> Reply {
    let IndexInput { paths } = call.json()?;
    administer(&call, Command::AddIndex { keyspace: call.keyspace()?, paths }).await
}

/// Remove an index
#[utoipa::path(
    post, path = "/v1/keyspaces/{keyspace}/indexes/remove", tag = "queries", request_body = IndexInput,
    responses((status = 200, body = Written)),
)]
async fn remove_index(call: Call) -> Reply {
    let IndexInput { paths } = call.json()?;
    administer(&call, Command::RemoveIndex { keyspace: call.keyspace()?, paths }).await
}
