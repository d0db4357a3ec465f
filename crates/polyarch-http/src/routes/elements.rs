//! Pages of the elements of a collection, in a Redis database or a `set` keyspace.

use std::num::NonZeroU32;

use bytes::Bytes;
use polyarch_model::api::redis::DatabaseId;
use polyarch_model::cluster::catalog::KeyspaceKind;
use polyarch_model::model::keyspace::element_key;
use polyarch_redis::{NAME_BYTES_MAX, Value};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::edits::{self, KeyspaceKey};
use super::keyspaces::{self, Layout};
use super::redis::{self, RedisType, command};
use super::{Reply, json, scans};
use crate::call::{Call, invalid, parse};
use crate::json::{NameText, ValueText};
use crate::problem::Problem;

/// A page ends with the element that exceeds this.
const PAGE_BYTES: usize = 4 << 20;
/// The elements from whose size the length of a page is estimated.
const SAMPLE_ELEMENTS: u32 = 16;

pub(super) fn router() -> OpenApiRouter {
    OpenApiRouter::new().routes(routes!(read_elements))
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct ElementsInput {
    keyspace: String,
    key: Option<String>,
    key_base64: Option<String>,
    /// Where the first page begins: a field or member, an index of a list, a rank of a sorted set, or a stream id.
    start: Option<String>,
    /// `next` of the previous page.
    after: Option<String>,
    /// Default: 100.
    #[schema(value_type = Option<u32>, minimum = 1, maximum = 1000)]
    limit: Option<NonZeroU32>,
}

#[derive(Serialize, ToSchema)]
struct CollectionPage {
    /// `hash`, `set`, `list`, `zset` or `stream`; null if a Redis key is absent.
    r#type: Option<&'static str>,
    items: Vec<CollectionElement>,
    /// The `after` of the next page; null at the end.
    next: Option<String>,
}

/// The name is a field, a member, an index of a list, or a stream id. The value of a member of a sorted set is its
/// score.
#[derive(Serialize, ToSchema)]
struct CollectionElement {
    #[serde(flatten)]
    name: NameText,
    #[serde(flatten)]
    value: ValueText,
    /// Of a stream entry.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    fields: Vec<StreamField>,
}

#[derive(Serialize, ToSchema)]
struct StreamField {
    #[serde(flatten)]
    name: NameText,
    #[serde(flatten)]
    value: ValueText,
}

/// An element as the node returns it.
struct Row {
    name: Bytes,
    /// Nothing, one value, or the names and values of a stream entry.
    content: Vec<Bytes>,
    /// Where a page that ends here is continued, if that is possible.
    position: Option<Bytes>,
}

impl Row {
    fn bytes(&self) -> usize {
        self.name.len() + self.content.iter().map(Bytes::len).sum::<usize>()
    }
}

/// Rows, and the position after the last one if more follow.
type Rows = (Vec<Row>, Option<Bytes>);

impl From<Row> for CollectionElement {
    fn from(row: Row) -> Self {
        let field = |pair: &[Bytes]| StreamField { name: NameText::of(&pair[0]), value: ValueText::of(&pair[1]) };
        let (value, fields) = match &row.content[..] {
            [value] => (ValueText::of(value), Vec::new()),
            pairs => (ValueText::default(), pairs.chunks(2).filter(|pair| pair.len() == 2).map(field).collect()),
        };
        Self { name: NameText::of(&row.name), value, fields }
    }
}

/// List the elements of a collection in order
///
/// For the hashes, sets, lists, sorted sets and streams of a Redis database, and for the keys of a `set` keyspace. Lists
/// and sorted sets are paged by rank, so a concurrent write can shift the following pages.
///
/// A page of large elements can be shorter than `limit`. A page of a list, sorted set or stream waits for the
/// collection's index.
#[utoipa::path(
    post, path = "/v1/elements", tag = "keys",
    request_body(content = ElementsInput, example = json!({"keyspace": "redis-0", "key": "jobs", "limit": 50})),
    responses((status = 200, body = CollectionPage)),
)]
async fn read_elements(call: Call) -> Reply {
    let input: ElementsInput = call.json()?;
    let query = Query {
        place: KeyspaceKey::of_json(input.keyspace, input.key, input.key_base64)?,
        start: input.start.filter(|start| !start.is_empty()).map(Bytes::from),
        after: edits::position(input.after.as_deref())?,
        limit: scans::limit(input.limit)?,
    };
    let (of, rows) = match keyspaces::layout(&call, &query.place.keyspace).await? {
        Layout::Native(KeyspaceKind::Set) => (Some(RedisType::Set), query.of_native_set(&call).await?),
        Layout::Native(_) => return Err(Problem::wrong_kind("only `set` and `redis` keyspaces have collections")),
        Layout::Redis(database) => query.of_redis(&call, database).await?,
    };
    let (rows, next) = cut(rows, query.limit as usize);
    json(&CollectionPage {
        r#type: of.map(RedisType::name),
        items: rows.into_iter().map(CollectionElement::from).collect(),
        next: next.as_deref().map(edits::position_text),
    })
}

struct Query {
    place: KeyspaceKey,
    start: Option<Bytes>,
    after: Option<Bytes>,
    limit: u32,
}

impl Query {
    async fn of_native_set(&self, call: &Call) -> Result<Rows, Problem> {
        let position = |name: &[u8]| element_key(&self.place.key, name);
        let before_start = self.start.as_deref().and_then(scans::shortly_before).map(|name| position(&name));
        let (elements, next) =
            scans::elements(call, &self.place, self.after.clone().or(before_start), self.limit).await?;
        let row = |name: Bytes| Row { position: Some(position(&name)), name, content: Vec::new() };
        Ok((elements.into_iter().map(|element| row(element.value)).collect(), next))
    }

    async fn of_redis(&self, call: &Call, database: DatabaseId) -> Result<(Option<RedisType>, Rows), Problem> {
        let of = RedisType::of_reply(redis::run(call, database, command!["TYPE", self.place.key.clone()]).await?);
        let rows = match of {
            None => (Vec::new(), None),
            Some(RedisType::String) => return Err(Problem::wrong_kind("the key is a string; read the key instead")),
            Some(RedisType::Hash) => self.by_name(call, database, "HSCAN", 2).await?,
            Some(RedisType::Set) => self.by_name(call, database, "SSCAN", 1).await?,
            Some(of @ (RedisType::List | RedisType::Zset | RedisType::Stream)) => {
                self.by_range(call, database, of).await?
            }
        };
        Ok((of, rows))
    }

    /// `width` is the number of items that the scan returns for each element.
    async fn by_name(
        &self,
        call: &Call,
        database: DatabaseId,
        scan: &'static str,
        width: usize,
    ) -> Result<Rows, Problem> {
        let key = &self.place.key;
        let mut invocation = redis::invocation(command![scan, key.clone(), "0", "COUNT", self.limit.to_string()])?;
        let before_start = self.start.as_deref().and_then(scans::shortly_before).map(Bytes::from);
        if let Some(position) = self.after.clone().or(before_start) {
            invocation.set_position(position);
        }
        let Value::Page { items, next } = redis::invoke(call, database, invocation).await?.0 else {
            return Err(Problem::unexpected());
        };
        let row = |element: &[Bytes]| Row {
            name: element[0].clone(),
            content: element[1..].to_vec(),
            // The position of a longer name is an abbreviation that only the node knows.
            position: (key.len() + element[0].len() <= NAME_BYTES_MAX).then(|| element[0].clone()),
        };
        Ok((items.chunks(width).map(row).collect(), next))
    }

    /// A range command has no limit in bytes, so a sample decides how many elements are read. One element beyond the
    /// end of the page shows whether a page follows.
    async fn by_range(&self, call: &Call, database: DatabaseId, of: RedisType) -> Result<Rows, Problem> {
        let count_max = self.limit + 1;
        let (sample, next) = self.at_most(call, database, of, count_max.min(SAMPLE_ELEMENTS)).await?;
        let bytes: usize = sample.iter().map(Row::bytes).sum();
        if next.is_none() || count_max <= SAMPLE_ELEMENTS || bytes > PAGE_BYTES {
            return Ok((sample, next));
        }
        let fitting = PAGE_BYTES * sample.len() / bytes.max(1);
        self.at_most(call, database, of, count_max.min(fitting as u32 + 2)).await
    }

    /// Reads `count` elements, or fewer if they exceed the limit of a reply.
    async fn at_most(&self, call: &Call, database: DatabaseId, of: RedisType, mut count: u32) -> Result<Rows, Problem> {
        loop {
            let read = match of {
                RedisType::Stream => self.by_id(call, database, count).await,
                _ => self.by_rank(call, database, count, of == RedisType::Zset).await,
            };
            match read {
                Ok(rows) => {
                    let next = rows.get(count as usize - 1).and_then(|last| last.position.clone());
                    return Ok((rows, next));
                }
                Err(problem) if count > 1 && problem.detail_of("reply-too-long").is_some() => count = count.div_ceil(4),
                Err(problem) => return Err(problem),
            }
        }
    }

    async fn by_rank(
        &self,
        call: &Call,
        database: DatabaseId,
        count: u32,
        has_scores: bool,
    ) -> Result<Vec<Row>, Problem> {
        let first = u64::from(match (&self.after, &self.start) {
            (Some(after), _) => parse::<u32>("after", after)?,
            (None, Some(start)) => parse("start", start).map_err(|_| invalid("start", "expected an index from 0"))?,
            (None, None) => 0,
        });
        let key = self.place.key.clone();
        let last = (first + u64::from(count) - 1).to_string();
        let range = if has_scores {
            command!["ZRANGE", key, first.to_string(), last, "WITHSCORES"]
        } else {
            command!["LRANGE", key, first.to_string(), last]
        };
        let texts = redis::texts(redis::run(call, database, range).await?);
        let row = |(rank, element): (u64, &[Bytes])| {
            let (name, value) = match element {
                [member, score] => (member.clone(), score.clone()),
                _ => (rank.to_string().into(), element[0].clone()),
            };
            Row { name, content: vec![value], position: Some((rank + 1).to_string().into()) }
        };
        Ok((first..).zip(texts.chunks(1 + usize::from(has_scores))).map(row).collect())
    }

    async fn by_id(&self, call: &Call, database: DatabaseId, count: u32) -> Result<Vec<Row>, Problem> {
        let first = self.after.clone().or_else(|| self.start.clone()).unwrap_or_else(|| "-".into());
        let range = command!["XRANGE", self.place.key.clone(), first, "+", "COUNT", count.to_string()];
        let mut rows = Vec::new();
        for entry in redis::items(redis::run(call, database, range).await?) {
            let [id, fields] = <[Value; 2]>::try_from(redis::items(entry)).map_err(|_| Problem::unexpected())?;
            let name = redis::text(id);
            rows.push(Row { position: Some(redis::after_id(&name)), name, content: redis::texts(fields) });
        }
        Ok(rows)
    }
}

/// Ends a page at its limits.
fn cut((mut rows, next): Rows, limit: usize) -> Rows {
    let mut bytes = 0;
    for count in 1..rows.len() {
        let last = &rows[count - 1];
        bytes += last.bytes();
        if let Some(position) = last.position.clone().filter(|_| count >= limit || bytes > PAGE_BYTES) {
            rows.truncate(count);
            return (rows, Some(position));
        }
    }
    (rows, next)
}
