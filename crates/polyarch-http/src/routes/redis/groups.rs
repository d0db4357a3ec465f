//! The consumer groups of a stream, and their pending entries.

use std::collections::HashMap;
use std::num::NonZeroU32;

use bytes::Bytes;
use polyarch_redis::Value;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::{after_id, count, database_of, items, run, text};
use crate::call::Call;
use crate::json::NameText;
use crate::problem::Problem;
use crate::routes::edits::{self, KeyInput, KeyspaceKey};
use crate::routes::{List, Reply, json, list, scans};

pub(super) fn router() -> OpenApiRouter {
    OpenApiRouter::new().routes(routes!(list_groups)).routes(routes!(list_pending))
}

#[derive(Serialize, ToSchema)]
struct ConsumerGroup {
    #[serde(flatten)]
    name: NameText,
    consumers: u64,
    /// The entries that were delivered and not acknowledged.
    pending: u64,
    last_delivered_id: String,
    /// The entries that were not delivered yet. Null where Redis reports none, as after a removal among them.
    lag: Option<u64>,
}

impl ConsumerGroup {
    fn of(reply: Value) -> Self {
        let mut members = HashMap::<Bytes, Value>::new();
        let mut values = items(reply).into_iter();
        while let (Some(name), Some(value)) = (values.next(), values.next()) {
            members.insert(text(name), value);
        }
        let mut take = |name: &str| members.remove(name.as_bytes()).unwrap_or(Value::Null);
        Self {
            name: NameText::of(&text(take("name"))),
            consumers: count(&take("consumers")).unwrap_or(0),
            pending: count(&take("pending")).unwrap_or(0),
            last_delivered_id: id_text(take("last-delivered-id")),
            lag: count(&take("lag")),
        }
    }
}

/// List the consumer groups of a stream
#[utoipa::path(
    post, path = "/v1/redis/groups", tag = "redis",
    request_body(content = KeyInput, example = json!({"keyspace": "redis-0", "key": "events"})),
    responses((status = 200, body = List<ConsumerGroup>)),
)]
async fn list_groups(call: Call) -> Reply {
    let place = call.json::<KeyInput>()?.parse()?;
    let groups = run(&call, database_of(&place.keyspace)?, command!["XINFO", "GROUPS", place.key]).await?;
    list(items(groups).into_iter().map(ConsumerGroup::of))
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct PendingInput {
    keyspace: String,
    key: Option<String>,
    key_base64: Option<String>,
    group: Option<String>,
    group_base64: Option<String>,
    /// `next` of the previous page.
    after: Option<String>,
    /// Default: 100.
    #[schema(value_type = Option<u32>, minimum = 1, maximum = 1000)]
    limit: Option<NonZeroU32>,
}

#[derive(Serialize, ToSchema)]
struct PendingPage {
    items: Vec<PendingEntry>,
    /// The `after` of the next page; null at the end.
    next: Option<String>,
}

#[derive(Serialize, ToSchema)]
struct PendingEntry {
    id: String,
    consumer: NameText,
    /// The time since the last delivery.
    idle_ms: u64,
    deliveries: u64,
}

impl PendingEntry {
    fn of(reply: Value) -> Result<Self, Problem> {
        let [id, consumer, idle_ms, deliveries] =
            <[Value; 4]>::try_from(items(reply)).map_err(|_| Problem::unexpected())?;
        Ok(Self {
            id: id_text(id),
            consumer: NameText::of(&text(consumer)),
            idle_ms: count(&idle_ms).unwrap_or(0),
            deliveries: count(&deliveries).unwrap_or(0),
        })
    }
}

/// List the pending entries of a consumer group in order
#[utoipa::path(
    post, path = "/v1/redis/pending", tag = "redis",
    request_body(content = PendingInput, example = json!({"keyspace": "redis-0", "key": "events", "group": "mail"})),
    responses((status = 200, body = PendingPage)),
)]
async fn list_pending(call: Call) -> Reply {
    let input: PendingInput = call.json()?;
    let place = KeyspaceKey::of_json(input.keyspace, input.key, input.key_base64)?;
    let group = edits::bytes("group", input.group, input.group_base64)?;
    let group = group.ok_or_else(|| Problem::malformed("give `group` or `group_base64`"))?;
    let first = edits::position(input.after.as_deref())?.unwrap_or_else(|| "-".into());
    let limit = scans::limit(input.limit)? as usize;
    let range = command!["XPENDING", place.key, group, first, "+", (limit + 1).to_string()];
    let replies = items(run(&call, database_of(&place.keyspace)?, range).await?);
    let has_more = replies.len() > limit;
    let entries = replies.into_iter().take(limit).map(PendingEntry::of).collect::<Result<Vec<_>, _>>()?;
    let next = entries.last().filter(|_| has_more).map(|last| edits::position_text(&after_id(last.id.as_bytes())));
    json(&PendingPage { items: entries, next })
}

fn id_text(reply: Value) -> String {
    String::from_utf8_lossy(&text(reply)).into_owned()
}
