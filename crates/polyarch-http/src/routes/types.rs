//! The declared types of a document keyspace.

use std::collections::BTreeMap;

use polyarch_crdt::document::ValueType;
use polyarch_model::api::admin::Command;
use polyarch_model::api::query::{Condition, Misfits, Operator, Query, Totals};
use polyarch_model::api::{Read, Response};
use polyarch_model::cluster::catalog::FieldRule;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::{Reply, administer, json, queries};
use crate::call::{Call, invalid};
use crate::problem::Problem;

pub(super) fn router() -> OpenApiRouter {
    OpenApiRouter::new().routes(routes!(get_types, set_type))
}

#[derive(Serialize, ToSchema)]
struct TypeList {
    /// The name of each path's type.
    types: BTreeMap<String, String>,
}

/// Get the types of a document keyspace
#[utoipa::path(
    get, path = "/v1/keyspaces/{keyspace}/types", tag = "keyspaces",
    responses((status = 200, body = TypeList)),
)]
async fn get_types(call: Call) -> Reply {
    let Response::FieldRules(view) = call.send(Read::FieldRules { keyspace: call.keyspace()? }).await? else {
        return Err(Problem::unexpected());
    };
    json(&TypeList { types: view.rules.types().map(|(path, name)| (path.to_string(), name.to_string())).collect() })
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct TypeInput {
    /// A JSON Pointer, in which `*` stands for any element or member.
    #[schema(example = "/items/*/qty")]
    path: String,
    /// `number`, `integer`, `time`, `text`, `string` or `boolean`. Null removes the type.
    #[serde(rename = "type", deserialize_with = "Option::deserialize")]
    #[schema(example = "integer", required = true)]
    name: Option<String>,
}

/// The stored documents with a value that does not fit. The condition `mistyped` finds them.
#[derive(Default, Serialize, ToSchema)]
struct MisfitsObject {
    count: u64,
    /// The keys of the first few.
    keys: Vec<String>,
    /// False if the node stopped counting after about a second.
    complete: bool,
}

/// Declare or remove the type of a path
///
/// Writes of other values are then rejected, and queries compare by the type. No stored value changes.
#[utoipa::path(
    post, path = "/v1/keyspaces/{keyspace}/types", tag = "keyspaces", request_body = TypeInput,
    responses((status = 200, body = MisfitsObject)),
)]
async fn set_type(call: Call) -> Reply {
    let TypeInput { path, name } = call.json()?;
    let declared = name.map(|name| name.parse::<ValueType>()).transpose().map_err(|error| invalid("type", error))?;
    let keyspace = call.keyspace()?;
    let mut query = Query::new(&keyspace);
    administer(&call, Command::AssignRule { keyspace, assignment: FieldRule::of_type(&path, declared) }).await?;
    if declared.is_none() {
        return json(&MisfitsObject { complete: true, ..MisfitsObject::default() });
    }
    query.conditions.push(Condition::of_text(path, Operator::Mistyped, None));
    query.is_stale = true;
    query.has_contexts = false;
    query.limit = Misfits::KEYS_MAX;
    let first = queries::send(&call, query.clone()).await?;
    let keys: Vec<String> = first.documents.iter().map(|(key, _)| String::from_utf8_lossy(key).into_owned()).collect();
    let mut misfits = MisfitsObject { count: keys.len() as u64, keys, complete: first.next.is_none() };
    query.totals = Some(Totals::default());
    if !misfits.complete
        && let [total] = &queries::send(&call, query).await?.totals[..]
    {
        misfits.count = total.count;
        misfits.complete = true;
    }
    json(&misfits)
}
