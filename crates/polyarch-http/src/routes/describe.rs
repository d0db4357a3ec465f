//! The types, lengths and deadlines of keys, without their values.

use bytes::Bytes;
use polyarch_model::api::redis::DatabaseId;
use polyarch_model::cluster::catalog::KeyspaceKind;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::edits::{KeyInput, KeyspaceKey};
use super::keyspaces::{self, Layout};
use super::redis::{self, RedisType};
use super::{List, Reply, list, reads, scans};
use crate::call::Call;
use crate::json::KeyText;
use crate::problem::Problem;

const KEYS_MAX: usize = 1_000;
/// A `set` keyspace has no index, so its elements are counted, up to this many of each key.
const COUNTED_MAX: u64 = 10_000;
/// The elements in the first page, which is read for each key.
const FIRST_PAGE_ELEMENTS: u32 = 101;
/// The pages that one request reads in addition, for all its keys.
const FURTHER_PAGES_MAX: usize = 100;

pub(super) fn router() -> OpenApiRouter {
    OpenApiRouter::new().routes(routes!(describe_keys))
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct DescribeInput {
    #[schema(max_items = 1000)]
    keys: Vec<KeyInput>,
    /// Also count the elements of collections. This can wait for the index of a large Redis collection.
    #[serde(default)]
    count: bool,
}

#[derive(Serialize, ToSchema)]
struct KeyDescription {
    #[serde(flatten)]
    key: KeyText,
    /// `value`, `document`, `counter` or `set`, and in a Redis database `string`, `hash`, `set`, `list`, `zset` or
    /// `stream`. Null if the key is absent.
    r#type: Option<&'static str>,
    /// The bytes of a value, or with `count` the elements of a collection.
    length: Option<u64>,
    /// Whether the key has more than `length` elements. In a `set` keyspace, counting stops at 10,000, and earlier
    /// if the request names many large sets.
    has_more: bool,
    /// The deadline in Unix milliseconds.
    expires_ms: Option<u64>,
}

impl KeyDescription {
    fn absent(key: &[u8]) -> Self {
        Self { key: KeyText::of(key), r#type: None, length: None, has_more: false, expires_ms: None }
    }
}

/// Get the type, length and deadline of keys
#[utoipa::path(
    post, path = "/v1/describe", tag = "keys",
    request_body(content = DescribeInput, example = json!({"keys": [{"keyspace": "doc", "key": "ada"}]})),
    responses((status = 200, body = List<KeyDescription>)),
)]
async fn describe_keys(call: Call) -> Reply {
    let input: DescribeInput = call.json()?;
    if input.keys.len() > KEYS_MAX {
        return Err(Problem::too_large(format!("a request can describe at most {KEYS_MAX} keys")));
    }
    let places = input.keys.into_iter().map(KeyInput::parse).collect::<Result<Vec<_>, _>>()?;
    let mut descriptions = Vec::new();
    let mut pages_left = FURTHER_PAGES_MAX;
    for run in places.chunk_by(|one, next| one.keyspace == next.keyspace) {
        match keyspaces::layout(&call, &run[0].keyspace).await? {
            Layout::Redis(database) => descriptions.extend(of_redis(&call, database, run, input.count).await?),
            Layout::Native(KeyspaceKind::Set) => {
                for place in run {
                    descriptions.push(of_set(&call, place, input.count, &mut pages_left).await?);
                }
            }
            Layout::Native(kind) => {
                for (index, place) in run.iter().enumerate() {
                    // The first read has caught up with the leader.
                    descriptions.push(of_record(&call, place, kind, index > 0).await?);
                }
            }
        }
    }
    list(descriptions)
}

async fn of_record(
    call: &Call,
    place: &KeyspaceKey,
    kind: KeyspaceKind,
    is_stale: bool,
) -> Result<KeyDescription, Problem> {
    let view = reads::get(call, place, is_stale).await?.view;
    let mut description = KeyDescription::absent(&place.key);
    if let Some(latest) = view.siblings.last() {
        description.r#type = Some(match kind {
            KeyspaceKind::Doc => "document",
            KeyspaceKind::Counter => "counter",
            _ => "value",
        });
        description.length = Some(latest.value.len() as u64);
        description.expires_ms = reads::deadline(call, place, &view).await?;
    }
    Ok(description)
}

async fn of_set(
    call: &Call,
    place: &KeyspaceKey,
    counts: bool,
    pages_left: &mut usize,
) -> Result<KeyDescription, Problem> {
    let (mut limit, wanted) = if counts { (FIRST_PAGE_ELEMENTS, COUNTED_MAX) } else { (1, 0) };
    let mut found = 0;
    let mut after = None;
    loop {
        let (elements, next) = scans::elements(call, place, after, limit).await?;
        found += elements.len() as u64;
        after = next;
        if after.is_none() || found > wanted {
            break;
        }
        // The type is known only after the first element.
        if found > 0 {
            if *pages_left == 0 {
                break;
            }
            *pages_left -= 1;
            limit = scans::LIMIT_MAX;
        }
    }
    let mut description = KeyDescription::absent(&place.key);
    if found > 0 {
        description.r#type = Some("set");
    }
    if found > 0 && counts {
        description.has_more = after.is_some() || found > wanted;
        // The last element that was found proves that there are more.
        description.length = Some(if description.has_more { wanted.min(found - 1) } else { found });
    }
    Ok(description)
}

/// Sends two transactions, so that a certified database costs two round trips for all keys.
async fn of_redis(
    call: &Call,
    database: DatabaseId,
    places: &[KeyspaceKey],
    counts: bool,
) -> Result<Vec<KeyDescription>, Problem> {
    let heads = places.iter().flat_map(|place| ["TYPE", "PEXPIRETIME"].map(|name| command_on(name, place)));
    let heads = redis::run_all(call, database, heads.collect()).await?;
    let mut descriptions = Vec::new();
    let mut measured = Vec::new();
    let mut commands = Vec::new();
    for (place, head) in places.iter().zip(heads.chunks(2)) {
        let [name, deadline] = head else { return Err(Problem::unexpected()) };
        let of = RedisType::of_reply(redis::checked(name.clone())?);
        if let Some(of) = of.filter(|of| counts || *of == RedisType::String) {
            measured.push(descriptions.len());
            commands.push(command_on(of.length_command(), place));
        }
        let mut description = KeyDescription::absent(&place.key);
        description.r#type = of.map(RedisType::name);
        description.expires_ms = redis::count(deadline);
        descriptions.push(description);
    }
    // A key whose type has changed meanwhile gets an error, and so no length.
    for (index, length) in measured.into_iter().zip(redis::run_all(call, database, commands).await?) {
        descriptions[index].length = redis::count(&length);
    }
    Ok(descriptions)
}

fn command_on(name: &'static str, place: &KeyspaceKey) -> Vec<Bytes> {
    vec![name.into(), place.key.clone()]
}
