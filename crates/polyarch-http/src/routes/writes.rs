//! Writes of single keys, batches and transactions.

use std::num::NonZeroU32;

use axum::http::StatusCode;
use polyarch_crdt::document::{Directive, FieldEdit};
use polyarch_model::api::commit::{Check, Commit, Condition, KeyExpiry, WriteConcern};
use polyarch_model::api::edit::{Action, Edit};
use polyarch_model::api::{Request, Supersede};
use serde::Deserialize;
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::edits::{self, FieldInput, KeyspaceKey, with_value_actions};
use super::{Raw, Reply, Written, idempotency, reads, write};
use crate::call::{Call, invalid, parse};
use crate::media;
use crate::openapi::{CONCERN, CONTEXT, DECIDING_MEMBER, IDEMPOTENCY, IF_MATCH, IF_NONE_MATCH, LOCAL, UPDATE};
use crate::problem::Problem;

/// How often a write with `If-Match: *` is tried while others change the key, until the upgrade is finished.
const ATTEMPTS_MAX: usize = 16;

pub(super) fn router() -> OpenApiRouter {
    OpenApiRouter::new()
        .routes(routes!(put_key, patch_key, delete_key))
        .routes(routes!(edit_key))
        .routes(routes!(write_batch))
}

/// Put a value
///
/// The body is the value: JSON for a document, one element for a set, an integer for a counter. It can have any media
/// type but that of a patch, a form upload or byte ranges. A document that would add to a sum needs an `Idempotency-Key`;
/// without one the status is 428.
///
/// With `Polyarch-Context`, the value replaces the values of that read, and with `*` all values that the node has. Without
/// it, a put in an `mv` keyspace replaces only its writer's earlier puts without a context. The put of a document is then
/// rejected if it would overwrite the changes of a sum, or discard a value of an open conflict.
#[utoipa::path(
    put, path = "/v1/keyspaces/{keyspace}/keys/{key}", tag = "keys",
    params(("ttl" = Option<u32>, Query, minimum = 1, description = "Seconds until the key expires.")),
    request_body(content = Raw, content_type = "application/octet-stream"),
    responses((status = 200, body = Written)),
)]
async fn put_key(call: Call) -> Reply {
    media::check_value(call.headers())?;
    write_action(&call, Action::Put(call.body.clone())).await
}

/// Apply a JSON merge patch to a document
///
/// Generic media types such as `application/json` are also accepted. A JSON Patch (RFC 6902) gives 415.
#[utoipa::path(
    patch, path = "/v1/keyspaces/{keyspace}/keys/{key}", tag = "keys",
    params(("ttl" = Option<u32>, Query, minimum = 1, description = "Seconds until the key expires.")),
    request_body(content = Object, content_type = "application/merge-patch+json"),
    responses((status = 200, body = Written)),
)]
async fn patch_key(call: Call) -> Reply {
    media::check_merge_patch(call.headers(), &call.body)?;
    write_action(&call, Action::Patch(call.body.clone())).await
}

/// Delete a key
///
/// With `Polyarch-Context`, it deletes the values of that read, and with `*` all values that the node has. Without it, a
/// delete in an `mv` keyspace is rejected if the key has other values than its writer's puts without a context.
#[utoipa::path(
    delete, path = "/v1/keyspaces/{keyspace}/keys/{key}", tag = "keys",
    responses((status = 200, body = Written)),
)]
async fn delete_key(call: Call) -> Reply {
    write_action(&call, Action::Delete).await
}

with_value_actions! {
    /// A change of one key: one operation (or both `add` and `remove`), a new lifetime, or both.
    struct EditInput {
        /// Only in a batch.
        keyspace: Option<String>,
        /// Only in a batch.
        key: Option<String>,
        key_base64: Option<String>,
        /// The context of a read. The change replaces the values that the read returned. `*` stands for all values.
        context: Option<String>,
        /// With `fields`: the identity of the read, as its `Polyarch-Server-Id`, a colon and 32 random hexadecimal digits.
        /// For a day after its first write, the same request has no effect, and another one gets `already-saved`.
        read_id: Option<String>,
        /// Seconds until the key expires.
        #[schema(value_type = Option<u32>, minimum = 1)]
        ttl: Option<NonZeroU32>,
        /// Removes the deadline.
        #[serde(default)]
        persist: bool,
        /// With `value` or `document` in an `lww`, `mv` or `doc` keyspace: keeps the deadline, which a put removes. With
        /// a context, the status is 412 if the `lww` or `mv` key was deleted or has expired since the read.
        #[serde(default)]
        keep_ttl: bool,
        /// Adds this number to a counter.
        increment: Option<i64>,
        /// Adds elements to a set.
        add: Option<Vec<String>>,
        add_base64: Option<Vec<String>>,
        /// Removes elements from a set.
        remove: Option<Vec<String>>,
        remove_base64: Option<Vec<String>>,
    }
}

impl EditInput {
    fn add_to(mut self, commit: &mut Commit, place: &KeyspaceKey, context: Option<&str>) -> Result<(), Problem> {
        let mut actions = self.take_actions()?;
        actions.extend(self.increment.map(Action::Increment));
        actions.extend(edits::elements("add_base64", self.add, self.add_base64)?.map(Action::Add));
        actions.extend(edits::elements("remove_base64", self.remove, self.remove_base64)?.map(Action::Remove));
        let has_lifetime = self.persist || self.ttl.is_some();
        if self.keep_ttl {
            let ([Action::Put(value)], false) = (&actions[..], has_lifetime) else {
                return Err(Problem::malformed("`keep_ttl` needs `value` or `document`, and no `ttl` or `persist`"));
            };
            actions = vec![Action::SetFields(vec![FieldEdit { path: "".into(), put: Some(value.clone()) }])];
        }
        if let Some(text) = &self.read_id {
            let [Action::SetFields(fields)] = &mut actions[..] else {
                return Err(invalid("read_id", "it needs `fields`"));
            };
            fields.push(Directive::Read(parse("read_id", text.as_bytes())?).into());
        }
        match actions[..] {
            _ if self.persist && self.ttl.is_some() => {
                return Err(Problem::malformed("give either `ttl` or `persist`"));
            }
            [] if has_lifetime => {}
            [_] | [Action::Add(_), Action::Remove(_)] => {}
            _ => {
                let detail = "give one of `value`, `document`, `delete`, `patch`, `fields`, `increment`, `add` and \
                              `remove`, or a `ttl`";
                return Err(Problem::malformed(detail));
            }
        }
        for action in actions {
            commit.edits.push(edit(place, action, self.context.as_deref().or(context))?);
        }
        commit.expiries.extend(has_lifetime.then(|| expiry(place, self.ttl.map(NonZeroU32::get))));
        Ok(())
    }

    fn add_to_batch(mut self, commit: &mut Commit) -> Result<(), Problem> {
        let keyspace = self.keyspace.take().ok_or_else(|| Problem::malformed("give `keyspace`"))?;
        let place = KeyspaceKey::of_json(keyspace, self.key.take(), self.key_base64.take())?;
        self.add_to(commit, &place, None)
    }
}

/// Change a counter, a set, fields of a document, or a key's lifetime
#[utoipa::path(
    post, path = "/v1/keyspaces/{keyspace}/keys/{key}/edit", tag = "keys",
    request_body(content = EditInput, example = json!({"increment": 5})),
    responses((status = 200, body = Written)),
)]
async fn edit_key(call: Call) -> Reply {
    let (input, place, mut commit) = (call.json::<EditInput>()?, KeyspaceKey::of_path(&call)?, new_commit(&call)?);
    if input.keyspace.is_some() || input.key.is_some() || input.key_base64.is_some() {
        return Err(Problem::malformed("the path names the keyspace and the key, so the body must not"));
    }
    input.add_to(&mut commit, &place, call.header(CONTEXT)?)?;
    write_key(&call, place, commit).await
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct BatchInput {
    #[serde(default)]
    edits: Vec<EditInput>,
    /// If one does not hold, nothing is written and the status is 412.
    #[serde(default)]
    conditions: Vec<ConditionInput>,
    /// Allows conditions on keys that are neither certified nor owned. Those hold on this node only.
    #[serde(default)]
    local: bool,
}

/// One of `absent`, `context` and `value`.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct ConditionInput {
    keyspace: String,
    key: Option<String>,
    key_base64: Option<String>,
    /// The key must not exist.
    #[serde(default)]
    absent: bool,
    /// The key must be unchanged since the read that returned this context.
    context: Option<String>,
    /// The key must have this value. A document is JSON text.
    #[serde(default, deserialize_with = "edits::value_text")]
    value: Option<String>,
    value_base64: Option<String>,
}

impl ConditionInput {
    fn parse(self) -> Result<Condition, Problem> {
        let check = match (self.absent, self.context, edits::bytes("value", self.value, self.value_base64)?) {
            (true, None, None) => Check::Absent,
            (false, Some(context), None) => Check::Unchanged(edits::context(&context)?),
            (false, None, Some(value)) => Check::Value(value),
            _ => return Err(Problem::malformed("give one of `absent`, `context` and `value`")),
        };
        let KeyspaceKey { keyspace, key } = KeyspaceKey::of_json(self.keyspace, self.key, self.key_base64)?;
        Ok(Condition { keyspace, key, check })
    }
}

/// Change several keys atomically
///
/// In certified keyspaces, a batch with a condition for each key that was read is a serializable transaction.
#[utoipa::path(
    post, path = "/v1/batch", tag = "keys",
    request_body(content = BatchInput, example = json!({"edits": [
        {"keyspace": "doc", "key": "ada", "patch": {"city": "London"}},
        {"keyspace": "counter", "key": "moves", "increment": 1},
    ]})),
    responses((status = 200, body = Written)),
)]
async fn write_batch(call: Call) -> Reply {
    let (input, mut commit) = (call.json::<BatchInput>()?, new_commit(&call)?);
    for (index, edit) in input.edits.into_iter().enumerate() {
        edit.add_to_batch(&mut commit).map_err(|problem| problem.in_item("edits", index))?;
    }
    for (index, condition) in input.conditions.into_iter().enumerate() {
        commit.conditions.push(condition.parse().map_err(|problem| problem.in_item("conditions", index))?);
    }
    commit.is_local = input.local;
    write(&call, request(commit)).await
}

async fn write_action(call: &Call, action: Action) -> Reply {
    let (place, mut commit) = (KeyspaceKey::of_path(call)?, new_commit(call)?);
    commit.edits.push(edit(&place, action, call.header(CONTEXT)?)?);
    check_repeatable(call, &commit)?;
    commit.expiries.extend(call.number("ttl", 1..=u32::MAX)?.map(|seconds| expiry(&place, Some(seconds))));
    write_key(call, place, commit).await
}

/// Proxies and browsers repeat a PUT or a PATCH, and a repeated change of a sum would count twice. A condition does not
/// prevent that, because the repetition can reach another node.
fn check_repeatable(call: &Call, commit: &Commit) -> Result<(), Problem> {
    if commit.idempotency.is_some() || !commit.edits.iter().any(|edit| call.connector().adds_to_sum(edit)) {
        return Ok(());
    }
    let detail = format!(
        "this write adds to a sum, so a repetition would count twice; nothing was written. Send an `{IDEMPOTENCY}`, \
         with this node's id as `{DECIDING_MEMBER}`, or POST the document to the key's `edit` route"
    );
    Err(Problem::new(StatusCode::PRECONDITION_REQUIRED, "idempotency-required", detail))
}

/// Commits under the request's conditional headers. The key's owner or the leader decides them, or else this node.
async fn write_key(call: &Call, place: KeyspaceKey, commit: Commit) -> Reply {
    match (call.header(IF_MATCH)?, call.header(IF_NONE_MATCH)?) {
        (None, None) => write(call, request(commit)).await,
        (None, Some("*")) => write(call, conditional(call, commit, place, Check::Absent)?).await,
        (Some("*"), None) if call.connector().is_upgrade_finished() => {
            write(call, conditional(call, commit, place, Check::Present)?).await
        }
        // Boxed, so that the future of a plain write stays small.
        (Some(tags), None) => Box::pin(write_if_matching(call, place, commit, tags)).await,
        (_, Some(_)) => Err(invalid(IF_NONE_MATCH, "a write accepts only `*`, and only without `If-Match`")),
    }
}

/// Compares the ETag here, and commits on the condition that the compared record is still current.
async fn write_if_matching(call: &Call, place: KeyspaceKey, commit: Commit, tags: &str) -> Reply {
    if commit.idempotency.is_some() {
        // The retry of a successful write would fail the comparison before it reached its receipt.
        return Err(invalid(IDEMPOTENCY, "it cannot be combined with `If-Match`; use a condition of /v1/batch"));
    }
    let mut failed = None;
    for _ in 0..ATTEMPTS_MAX {
        let read = reads::get(call, &place, false).await?;
        if !reads::etag(&read).is_some_and(|etag| reads::matches(tags, &etag)) {
            let detail = "the key is absent or has another ETag, so nothing was written; read it again";
            return Err(Problem::new(StatusCode::PRECONDITION_FAILED, "changed", detail));
        }
        let view = read.view;
        let check = view.context.map_or_else(|| Check::Value(view.siblings[0].value.clone()), Check::Unchanged);
        // If the key is unchanged since the last attempt, the cause is the write's own context.
        let may_repeat = tags == "*" && failed.as_ref() != Some(&check);
        match write(call, conditional(call, commit.clone(), place.clone(), check.clone())?).await {
            Err(problem) if may_repeat && problem.status() == StatusCode::PRECONDITION_FAILED => failed = Some(check),
            reply => return reply,
        }
    }
    Err(Problem::busy("the key kept changing, so nothing was written; retry"))
}

fn conditional(call: &Call, mut commit: Commit, place: KeyspaceKey, check: Check) -> Result<Request, Problem> {
    let KeyspaceKey { keyspace, key } = place;
    commit.is_local = call.flag(LOCAL)? || !call.connector().is_strict(&keyspace);
    commit.conditions.push(Condition { keyspace, key, check });
    Ok(request(commit))
}

/// A write without options takes the node's shorter path.
fn request(commit: Commit) -> Request {
    let has_options = commit.concern.is_some()
        || commit.idempotency.is_some()
        || commit.is_update
        || commit.edits.iter().any(|edit| edit.action.read_id().is_some());
    if has_options || !commit.conditions.is_empty() || !commit.expiries.is_empty() {
        commit.into()
    } else {
        commit.edits.into()
    }
}

fn new_commit(call: &Call) -> Result<Commit, Problem> {
    let mut commit = Commit::default();
    (commit.concern, commit.timeout_ms) = (concern(call)?, call.timeout_ms);
    commit.idempotency = idempotency::of(call)?;
    commit.is_update = call.header(UPDATE)?.map_or(Ok(false), |text| parse(UPDATE, text.as_bytes()))?;
    Ok(commit)
}

pub(super) fn concern(call: &Call) -> Result<Option<WriteConcern>, Problem> {
    call.header(CONCERN)?.map(|text| parse(CONCERN, text.as_bytes())).transpose()
}

fn edit(place: &KeyspaceKey, action: Action, context: Option<&str>) -> Result<Edit, Problem> {
    let KeyspaceKey { keyspace, key } = place.clone();
    let supersede = match context {
        None => Supersede::Held,
        Some("*") => Supersede::all(),
        Some(text) => Supersede::Shown(edits::context(text)?),
    };
    Ok(Edit { keyspace, key, action, supersede })
}

fn expiry(place: &KeyspaceKey, seconds: Option<u32>) -> KeyExpiry {
    let KeyspaceKey { keyspace, key } = place.clone();
    KeyExpiry { keyspace, key, ttl_ms: seconds.map(|seconds| u64::from(seconds) * 1_000) }
}
