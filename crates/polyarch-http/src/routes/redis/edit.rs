//! Conditional edits of Redis keys.
//!
//! A script checks and writes in one step, at the leader or the key's owner. (Rejected: `WATCH`. Any write to a busy
//! queue would abort it, and it works only at the owner.)

use std::num::NonZeroU32;

use axum::http::StatusCode;
use bytes::Bytes;
use polyarch_redis::Value;
use serde::Deserialize;
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::{RedisType, database_of, invocation, invoke};
use crate::call::{Call, parse};
use crate::problem::Problem;
use crate::routes::edits::{self, KeyspaceKey};
use crate::routes::{Reply, Written, json};

const SCRIPT: &str = include_str!("edit.lua");
/// Lua limits the arguments of a call.
const FIELDS_MAX: usize = 1_000;
/// A longer collection may exceed the limits of a script, so a command of its own deletes it.
const DELETED_IN_SCRIPT_MAX: u64 = 1_000;

pub(super) fn router() -> OpenApiRouter {
    OpenApiRouter::new().routes(routes!(edit_redis_key))
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct RedisEditInput {
    keyspace: String,
    key: Option<String>,
    key_base64: Option<String>,
    /// The type that the key must have.
    r#type: RedisType,
    action: RedisAction,
    /// The field, member, index or stream id. The member is also the name in a sorted set.
    name: Option<String>,
    name_base64: Option<String>,
    /// The value or score that was read. For `delete` and `expire` it is optional, and of a collection it is the length.
    expected: Option<String>,
    expected_base64: Option<String>,
    /// The new value or score.
    value: Option<String>,
    value_base64: Option<String>,
    /// Of a new stream entry.
    #[serde(default)]
    #[schema(max_items = 1000)]
    fields: Vec<StreamFieldInput>,
    /// Adds to the head of a list instead of its tail.
    #[serde(default)]
    head: bool,
    /// For `expire`: seconds until the key expires. Without it, the deadline is removed.
    #[schema(value_type = Option<u32>, minimum = 1)]
    ttl: Option<NonZeroU32>,
}

/// `create` needs an absent key, and `add` an absent element. `set` and `remove` apply to an element, and `set` also to
/// a string. `delete` and `expire` apply to the key.
#[derive(Clone, Copy, PartialEq, Eq, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
enum RedisAction {
    Create,
    Add,
    Set,
    Remove,
    Delete,
    Expire,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct StreamFieldInput {
    name: Option<String>,
    name_base64: Option<String>,
    value: Option<String>,
    value_base64: Option<String>,
}

/// Change a Redis key, unless it differs from what was read
///
/// Only the action `expire` changes the deadline. If the key has another type, or the element another value, nothing is
/// written and the status is 412.
///
/// The check and the write are one step. Deleting a collection takes a second step, unless its `expected` length is at
/// most 1,000.
#[utoipa::path(
    post, path = "/v1/redis/edit", tag = "redis",
    request_body(content = RedisEditInput, example = json!({
        "keyspace": "redis-0", "key": "user:7", "type": "hash", "action": "set",
        "name": "theme", "expected": "dark", "value": "light",
    })),
    responses((status = 200, body = Written)),
)]
async fn edit_redis_key(call: Call) -> Reply {
    let input: RedisEditInput = call.json()?;
    let database = database_of(&input.keyspace)?;
    let mut edit = RedisEdit::parse(input)?;
    let plan = edit.plan()?;
    edit.check_all_used()?;
    let (reply, mut written) = invoke(&call, database, invocation(edit.script_call(plan))?).await?;
    if reply != Value::Integer(1) {
        let detail = match edit.action {
            RedisAction::Create => "the key exists already, so nothing was written",
            RedisAction::Add => "the element exists already, or the key was deleted, so nothing was written",
            _ => "the key has changed since it was read, so nothing was written; read it again",
        };
        return Err(Problem::new(StatusCode::PRECONDITION_FAILED, "changed", detail));
    }
    if edit.deletes_afterwards {
        written = invoke(&call, database, invocation(command!["DEL", edit.key])?).await?.1;
    }
    json(&Written::of(&written, Vec::new()))
}

/// A parsed edit. Planning takes the members that it uses.
struct RedisEdit {
    key: Bytes,
    of: RedisType,
    action: RedisAction,
    name: Option<Bytes>,
    expected: Option<Bytes>,
    value: Option<Bytes>,
    fields: Vec<Bytes>,
    is_at_head: bool,
    ttl: Option<NonZeroU32>,
    deletes_afterwards: bool,
}

struct Plan {
    condition: Condition,
    writes: Vec<Vec<Bytes>>,
}

/// A read, and the reply that it must have. `None` is nil.
type Condition = (Vec<Bytes>, Option<Bytes>);

impl RedisEdit {
    fn parse(input: RedisEditInput) -> Result<Self, Problem> {
        if input.fields.len() > FIELDS_MAX {
            return Err(Problem::too_large(format!("an entry can have at most {FIELDS_MAX} fields")));
        }
        let mut fields = Vec::new();
        for field in input.fields {
            fields.push(required("name", &mut edits::bytes("name", field.name, field.name_base64)?)?);
            fields.push(required("value", &mut edits::bytes("value", field.value, field.value_base64)?)?);
        }
        Ok(Self {
            key: KeyspaceKey::of_json(input.keyspace, input.key, input.key_base64)?.key,
            of: input.r#type,
            action: input.action,
            name: edits::bytes("name", input.name, input.name_base64)?,
            expected: edits::bytes("expected", input.expected, input.expected_base64)?,
            value: edits::bytes("value", input.value, input.value_base64)?,
            fields,
            is_at_head: input.head,
            ttl: input.ttl,
            deletes_afterwards: false,
        })
    }

    fn plan(&mut self) -> Result<Plan, Problem> {
        match self.action {
            RedisAction::Create | RedisAction::Add => self.addition(),
            RedisAction::Set => self.replacement(),
            RedisAction::Remove => self.removal(),
            RedisAction::Delete => self.deletion(),
            RedisAction::Expire => {
                let write = match self.ttl.take() {
                    Some(seconds) => self.on_key("EXPIRE", [seconds.to_string().into()]),
                    None => self.on_key("PERSIST", []),
                };
                Ok(Plan { condition: self.key_condition(), writes: vec![write] })
            }
        }
    }

    fn addition(&mut self) -> Result<Plan, Problem> {
        let exists = self.action == RedisAction::Add;
        let mut condition = (self.on_key("EXISTS", []), Some(Bytes::from(if exists { "1" } else { "0" })));
        let write = match self.of {
            RedisType::String if exists => return Err(Problem::malformed("a string has no elements; use `set`")),
            RedisType::String => self.assignment(Bytes::new())?,
            RedisType::Hash | RedisType::Zset => {
                let name = required("name", &mut self.name)?;
                condition = (self.read(name.clone()), None);
                self.assignment(name)?
            }
            RedisType::Set => {
                let name = required("name", &mut self.name)?;
                condition = (self.read(name.clone()), Some("0".into()));
                self.on_key("SADD", [name])
            }
            RedisType::List => {
                let value = required("value", &mut self.value)?;
                let push = if std::mem::take(&mut self.is_at_head) { "LPUSH" } else { "RPUSH" };
                self.on_key(push, [value])
            }
            RedisType::Stream if self.fields.is_empty() => return Err(Problem::malformed("give `fields`")),
            RedisType::Stream => [self.on_key("XADD", ["*".into()]), std::mem::take(&mut self.fields)].concat(),
        };
        Ok(Plan { condition, writes: vec![write] })
    }

    fn replacement(&mut self) -> Result<Plan, Problem> {
        let name = if self.of == RedisType::String { Bytes::new() } else { required("name", &mut self.name)? };
        let write = self.assignment(name.clone())?;
        let expected = required("expected", &mut self.expected)?;
        Ok(Plan { condition: (self.read(name), Some(expected)), writes: vec![write] })
    }

    fn removal(&mut self) -> Result<Plan, Problem> {
        let name = required("name", &mut self.name)?;
        let writes = match self.of {
            RedisType::String => return Err(Problem::malformed("a string has no elements; use `delete`")),
            RedisType::Hash => vec![self.on_key("HDEL", [name.clone()])],
            RedisType::Set => vec![self.on_key("SREM", [name.clone()])],
            RedisType::Zset => vec![self.on_key("ZREM", [name.clone()])],
            RedisType::Stream => vec![self.on_key("XDEL", [name.clone()])],
            RedisType::List => {
                // Redis removes by value only, so the element first gets a value that no other has.
                let unique = Bytes::from(uuid::Uuid::new_v4().to_string());
                vec![self.on_key("LSET", [name.clone(), unique.clone()]), self.on_key("LREM", ["1".into(), unique])]
            }
        };
        let expected = match self.of {
            RedisType::Set | RedisType::Stream => "1".into(),
            _ => required("expected", &mut self.expected)?,
        };
        Ok(Plan { condition: (self.read(name), Some(expected)), writes })
    }

    fn deletion(&mut self) -> Result<Plan, Problem> {
        if self.of != RedisType::String {
            let length = self.expected.as_deref().map(|text| parse::<u64>("expected", text)).transpose()?;
            self.deletes_afterwards = length.is_none_or(|length| length > DELETED_IN_SCRIPT_MAX);
        }
        let writes = if self.deletes_afterwards { Vec::new() } else { vec![self.on_key("DEL", [])] };
        Ok(Plan { condition: self.key_condition(), writes })
    }

    fn key_condition(&mut self) -> Condition {
        let read = match (&self.expected, self.of) {
            (None, _) => "EXISTS",
            (Some(_), RedisType::String) => "GET",
            (Some(_), of) => of.length_command(),
        };
        (self.on_key(read, []), Some(self.expected.take().unwrap_or_else(|| "1".into())))
    }

    /// The command that returns an element's value. Of sets and streams, the script gets the number of matches.
    fn read(&self, name: Bytes) -> Vec<Bytes> {
        match self.of {
            RedisType::String => self.on_key("GET", []),
            RedisType::Hash => self.on_key("HGET", [name]),
            RedisType::Set => self.on_key("SISMEMBER", [name]),
            RedisType::List => self.on_key("LINDEX", [name]),
            RedisType::Zset => self.on_key("ZSCORE", [name]),
            RedisType::Stream => self.on_key("XRANGE", [name.clone(), name, "COUNT".into(), "2".into()]),
        }
    }

    /// The command that gives an element the new value.
    fn assignment(&mut self, name: Bytes) -> Result<Vec<Bytes>, Problem> {
        let value = required("value", &mut self.value)?;
        match self.of {
            RedisType::String => Ok(self.on_key("SET", [value, "KEEPTTL".into()])),
            RedisType::Hash => Ok(self.on_key("HSET", [name, value])),
            RedisType::List => Ok(self.on_key("LSET", [name, value])),
            RedisType::Zset => Ok(self.on_key("ZADD", [value, name])),
            RedisType::Set | RedisType::Stream => {
                Err(Problem::malformed("the elements of sets and streams cannot be changed; use `add` and `remove`"))
            }
        }
    }

    fn on_key<const N: usize>(&self, name: &'static str, arguments: [Bytes; N]) -> Vec<Bytes> {
        [name.into(), self.key.clone()].into_iter().chain(arguments).collect()
    }

    fn check_all_used(&self) -> Result<(), Problem> {
        let members = [
            ("name", self.name.is_some()),
            ("expected", self.expected.is_some()),
            ("value", self.value.is_some()),
            ("fields", !self.fields.is_empty()),
            ("head", self.is_at_head),
            ("ttl", self.ttl.is_some()),
        ];
        match members.into_iter().find(|(_, is_unused)| *is_unused) {
            Some((name, _)) => Err(Problem::malformed(format!("this action on a {} has no `{name}`", self.of.name()))),
            None => Ok(()),
        }
    }

    fn script_call(&self, plan: Plan) -> Vec<Bytes> {
        let (read, expected) = plan.condition;
        let of = if self.action == RedisAction::Create { "none" } else { self.of.name() };
        let expected = expected.map(|text| [&b"="[..], &text[..]].concat()).unwrap_or_default();
        let mut arguments = command!["EVAL", SCRIPT, "1", self.key.clone(), of, expected];
        for command in [read].into_iter().chain(plan.writes) {
            arguments.push(command.len().to_string().into());
            arguments.extend(command);
        }
        arguments
    }
}

fn required(name: &str, member: &mut Option<Bytes>) -> Result<Bytes, Problem> {
    member.take().ok_or_else(|| Problem::malformed(format!("give `{name}` or `{name}_base64`")))
}
