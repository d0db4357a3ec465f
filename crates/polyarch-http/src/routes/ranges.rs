//! The owners of key ranges.

use polyarch_model::api::Report;
use polyarch_model::api::admin::Command;
use polyarch_model::model::range::{KeyOrder, KeyRange, RoutingPolicy};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::{Reply, Written, administer, fetch, json};
use crate::call::{Call, invalid};
use crate::json::RangeObject;
use crate::problem::Problem;

pub(super) fn router() -> OpenApiRouter {
    OpenApiRouter::new()
        .routes(routes!(get_ranges, set_ranges, clear_ranges))
        .routes(routes!(move_range))
        .routes(routes!(set_policy))
}

#[derive(Serialize, ToSchema)]
struct Ranges {
    /// `bytes` or `integer`; null until the first range is set.
    order: Option<&'static str>,
    /// `route`, `refuse` or `prefer`.
    policy: &'static str,
    ranges: Vec<RangeObject>,
}

/// Get the key ranges and their owners
#[utoipa::path(get, path = "/v1/keyspaces/{keyspace}/ranges", tag = "ranges", responses((status = 200, body = Ranges)))]
async fn get_ranges(call: Call) -> Reply {
    let view = fetch!(call, Report::Ranges { keyspace: call.keyspace()? }, Ranges);
    let ranges = view.ranges.iter().map(RangeObject::from).collect();
    json(&Ranges { order: view.order.map(KeyOrder::as_str), policy: view.policy.as_str(), ranges })
}

/// How keys are compared. The first range fixes the order of a keyspace.
#[derive(Clone, Copy, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
enum Order {
    Bytes,
    Integer,
}

impl Order {
    fn parse(self, range: &str) -> Result<KeyRange, Problem> {
        let order = match self {
            Self::Bytes => KeyOrder::Bytes,
            Self::Integer => KeyOrder::Integer,
        };
        KeyRange::parse(range, order).map_err(|error| invalid("range", error))
    }
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct RangesInput {
    order: Order,
    ranges: Vec<RangeInput>,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct RangeInput {
    /// `FIRST..LAST`. Both bounds are inclusive, and an empty bound is open.
    #[schema(example = "1..1000")]
    range: String,
    #[schema(example = 1)]
    server_id: u32,
}

/// Give each range to a member, and all other keys to nobody
#[utoipa::path(
    put, path = "/v1/keyspaces/{keyspace}/ranges", tag = "ranges", request_body = RangesInput,
    responses((status = 200, body = Written)),
)]
async fn set_ranges(call: Call) -> Reply {
    let RangesInput { order, ranges } = call.json()?;
    let ranges =
        ranges.iter().map(|one| Ok((order.parse(&one.range)?, one.server_id))).collect::<Result<_, Problem>>()?;
    administer(&call, Command::SetRanges { keyspace: call.keyspace()?, ranges }).await
}

/// Remove all owners, so that every node accepts every write
#[utoipa::path(
    delete, path = "/v1/keyspaces/{keyspace}/ranges", tag = "ranges",
    responses((status = 200, body = Written)),
)]
async fn clear_ranges(call: Call) -> Reply {
    administer(&call, Command::Pin { keyspace: call.keyspace()?, to: None }).await
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct MoveInput {
    order: Order,
    /// `FIRST..LAST`.
    #[schema(example = "1..1000")]
    range: String,
    /// The new owner.
    #[schema(example = 1)]
    server_id: u32,
    /// Moves the range without its present owner, whose last writes may then conflict.
    #[serde(default)]
    force: bool,
}

/// Give one range to a member
#[utoipa::path(
    post, path = "/v1/keyspaces/{keyspace}/ranges/move", tag = "ranges", request_body = MoveInput,
    responses((status = 200, body = Written)),
)]
async fn move_range(call: Call) -> Reply {
    let MoveInput { order, range, server_id: to, force } = call.json()?;
    administer(&call, Command::MoveRange { keyspace: call.keyspace()?, range: order.parse(&range)?, to, force }).await
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct PolicyInput {
    policy: Policy,
}

#[derive(Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
enum Policy {
    Route,
    Refuse,
    Prefer,
}

/// Set what a node does with a write to another member's key
#[utoipa::path(
    put, path = "/v1/keyspaces/{keyspace}/ranges/policy", tag = "ranges", request_body = PolicyInput,
    responses((status = 200, body = Written)),
)]
async fn set_policy(call: Call) -> Reply {
    let policy = match call.json::<PolicyInput>()?.policy {
        Policy::Route => RoutingPolicy::Route,
        Policy::Refuse => RoutingPolicy::Refuse,
        Policy::Prefer => RoutingPolicy::Prefer,
    };
    administer(&call, Command::SetPolicy { keyspace: call.keyspace()?, policy }).await
}
