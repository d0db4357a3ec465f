//! The conflict ledger and the review of conflicts.

use std::collections::BTreeMap;
use std::num::NonZeroU32;

use axum::http::StatusCode;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use polyarch_crdt::document::FieldEdit;
use polyarch_crdt::{Dot, FieldPath, Hlc};
use polyarch_model::api::conflict::{
    ConflictOrder, ConflictPage, ConflictQuery, ConflictState, ConflictValueQuery, ConflictView, NewestConflicts,
    ReviewAction, ReviewRequest, writing,
};
use polyarch_model::api::edit::Action;
use polyarch_model::api::users::Access;
use polyarch_model::api::{Refusal, Report, Request, Response, Supersede, Write};
use polyarch_model::cluster::catalog::KeyspaceKind;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::edits::{self, FieldInput, KeyspaceKey, with_value_actions};
use super::reads::{self, Record};
use super::{Reply, Written, fetch, json, keyspaces, write};
use crate::call::{Call, invalid, parse};
use crate::json::{ConflictObject, RemnantObject};
use crate::problem::Problem;

const LIMIT_DEFAULT: u32 = 100;
const LIMIT_MAX: u32 = 1_000;
/// The bytes of values after which a response has no further conflicts.
const VALUE_BYTES_MAX: usize = 16 << 20;
/// How many omitted values one response looks up. Each lookup can read a segment of the log.
const LOOKUPS_MAX: usize = 32;
const CLAIM_SECONDS_DEFAULT: u32 = 600;
const UNRESOLVED: [ConflictState; 3] = [ConflictState::Open, ConflictState::Claimed, ConflictState::Merged];

pub(super) fn router() -> OpenApiRouter {
    OpenApiRouter::new()
        .routes(routes!(list_conflicts))
        .routes(routes!(get_conflict))
        .routes(routes!(claim_conflict))
        .routes(routes!(release_conflict))
        .routes(routes!(resolve_conflict))
        .routes(routes!(restore_value))
}

#[derive(Serialize, ToSchema)]
struct Conflict {
    /// Names the keyspace and the key, on every node. All conflicts of a key are reviewed together.
    id: String,
    #[serde(flatten)]
    entry: ConflictObject,
}

impl From<&ConflictView> for Conflict {
    fn from(view: &ConflictView) -> Self {
        Self { id: URL_SAFE_NO_PAD.encode([view.keyspace.as_bytes(), b"/", &view.key].concat()), entry: view.into() }
    }
}

#[derive(Serialize, ToSchema)]
struct Conflicts {
    items: Vec<Conflict>,
    /// Whether more conflicts may match.
    has_more: bool,
    /// In ledger order: the `after` of the next page.
    next: Option<String>,
}

/// List conflicts
///
/// A list omits values that are large or slow to find.
///
/// The routes under `/v1/conflicts` show and restore only the values that this node still has.
#[utoipa::path(
    get, path = "/v1/conflicts", tag = "conflicts",
    params(
        ("keyspace" = Option<String>, Query, description = "Only this keyspace."),
        ("key" = Option<String>, Query, description = "Only this key of the keyspace."),
        ("state" = Option<String>, Query, description = "States, separated by commas. Default: all but `benign`.",
            pattern = "^(open|claimed|merged|settled|benign)(,(open|claimed|merged|settled|benign))*$"),
        ("since_ms" = Option<u64>, Query, description = "Only conflicts with a write at or after this Unix time."),
        ("limit" = Option<u32>, Query, minimum = 1, maximum = 1000, description = "Default: 100."),
        ("order" = Option<String>, Query, pattern = "^(newest|ledger)$",
            description = "`newest` (default), or `ledger` to page through all conflicts."),
        ("after" = Option<String>, Query, description = "In ledger order: `next` of the previous page."),
    ),
    responses((status = 200, body = Conflicts)),
)]
async fn list_conflicts(call: Call) -> Reply {
    let query = ConflictQuery {
        keyspace: call.query("keyspace")?,
        key: call.query_bytes("key"),
        states: states(&call.query::<String>("state")?.unwrap_or_default())?,
        since_ms: call.query("since_ms")?.unwrap_or(0),
        limit: call.number("limit", 1..=LIMIT_MAX)?.unwrap_or(LIMIT_DEFAULT),
        order: ConflictOrder::Ledger,
        after: call.after()?,
    };
    let page = match call.query::<String>("order")?.as_deref() {
        Some("ledger") => *fetch!(call, Report::Conflicts(Box::new(query.clone())), Conflicts),
        None | Some("newest") if query.after.is_none() => newest(&call, query.clone()).await?,
        _ => return Err(invalid("order", "expected `ledger`, or `newest` without `after`")),
    };
    json(&Conflicts {
        items: page.conflicts.iter().filter(|view| query.is_for(view.state)).map(Conflict::from).collect(),
        has_more: page.has_more || page.next.is_some(),
        next: page.next.map(|next| URL_SAFE_NO_PAD.encode(next)),
    })
}

#[derive(Serialize, ToSchema)]
struct KeyConflicts {
    id: String,
    keyspace: String,
    #[serde(flatten)]
    record: Record,
    /// The newest conflicts of the key, in all states.
    conflicts: Vec<Conflict>,
    has_more: bool,
    /// The parts of the document that are missing a required field.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    remnants: Vec<RemnantObject>,
}

/// Get a key's current values and its conflicts
#[utoipa::path(
    get, path = "/v1/conflicts/{conflict}", tag = "conflicts",
    responses((status = 200, body = KeyConflicts)),
)]
async fn get_conflict(call: Call) -> Reply {
    let place = place(&call)?;
    // The context is read first, so that it covers no live value that the reviewer does not see.
    let read = reads::get(&call, &place, true).await?;
    let explanation = reads::explain(&call, &place).await?;
    let record = Record::of(&call, &place, &read, Some(&explanation)).await?;
    let (mut page, mut lookups) = (newest(&call, query_of(&place, &ConflictState::ALL)).await?, 0..LOOKUPS_MAX);
    for conflict in &mut page.conflicts {
        for value in &mut conflict.values {
            if value.known.is_none() && lookups.next().is_some() {
                value.known = look_up(&call, &place, &conflict.field, value.dot).await?;
            }
        }
        if conflict.state == ConflictState::Settled {
            conflict.state = conflict.settled_state();
        }
    }
    let (id, conflicts) = (call.path("conflict")?, page.conflicts.iter().map(Conflict::from).collect());
    let remnants = RemnantObject::all_of(&read);
    json(&KeyConflicts { id, keyspace: place.keyspace, record, conflicts, has_more: page.has_more, remnants })
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct ClaimInput {
    /// The duration of the claim. Default: 600. A claim lasts at most a day.
    #[schema(value_type = Option<u32>, minimum = 1)]
    seconds: Option<NonZeroU32>,
    /// Ends the claim of another reviewer.
    #[serde(default)]
    take_over: bool,
}

/// Claim a key's conflicts for review
#[utoipa::path(
    post, path = "/v1/conflicts/{conflict}/claim", tag = "conflicts", request_body = ClaimInput,
    responses((status = 200, body = Written)),
)]
async fn claim_conflict(call: Call) -> Reply {
    let input: ClaimInput = call.json()?;
    let for_ms = u64::from(input.seconds.map_or(CLAIM_SECONDS_DEFAULT, NonZeroU32::get)) * 1_000;
    review(&call, place(&call)?, ReviewAction::Claim { for_ms, takes_over: input.take_over }).await
}

/// Release a claim
#[utoipa::path(
    post, path = "/v1/conflicts/{conflict}/release", tag = "conflicts",
    responses((status = 200, body = Written)),
)]
async fn release_conflict(call: Call) -> Reply {
    review(&call, place(&call)?, ReviewAction::Release).await
}

with_value_actions! {
    /// A context and one decision.
    struct ResolveInput {
        /// The context of the read on which the decision is based. Later values are kept; a changed Redis key or
        /// remnant fails. `*` replaces all values. A counter needs it, and so does a value or a delete for a Redis key
        /// with several types.
        context: String,
        /// Keeps the value with this GTID, in each conflicting field that it wrote.
        sibling: Option<String>,
        /// Removes all remnants. The key must be unchanged since the read.
        #[serde(default)]
        discard: bool,
    }
}

/// Resolve a key's conflicts
///
/// The ledger records the reviewer. The status is 409 if the key has no conflict, or if another reviewer has claimed it.
/// `fields` inside a remnant complete it: its other values are kept.
#[utoipa::path(
    post, path = "/v1/conflicts/{conflict}/resolve", tag = "conflicts", request_body = ResolveInput,
    responses((status = 200, body = Written)),
)]
async fn resolve_conflict(call: Call) -> Reply {
    let (mut input, place) = (call.json::<ResolveInput>()?, writable_place(&call)?);
    let mut actions = input.take_actions()?;
    let supersede = match input.context.as_str() {
        "*" => Supersede::all(),
        context => Supersede::Shown(edits::context(context)?),
    };
    if actions.len() + usize::from(input.sibling.is_some()) + usize::from(input.discard) != 1 {
        return Err(Problem::malformed(
            "give one of `sibling`, `value`, `document`, `delete`, `patch`, `fields` and `discard`",
        ));
    }
    if newest(&call, query_of(&place, &UNRESOLVED)).await?.conflicts.is_empty() {
        let detail = "the key has no unresolved conflict on this node, so nothing was written";
        return Err(Problem::new(StatusCode::CONFLICT, "no-conflict", detail));
    }
    let action = match actions.pop() {
        Some(Action::Put(value)) => putting(&call, &place, value).await?,
        Some(action) => action,
        None if input.discard => discarding(&call, &place, &supersede).await?,
        None => {
            let dot = parse("sibling", input.sibling.unwrap_or_default().as_bytes())?;
            let conflicts = conflicts_of(&call, &place, &UNRESOLVED).await?;
            match writing(written_by(&call, &place, dot, &conflicts, None).await?) {
                Action::Put(value) => putting(&call, &place, value).await?,
                action => action,
            }
        }
    };
    review(&call, place, ReviewAction::Resolve { action, supersede }).await
}

/// The node's remnants can differ from those that the reviewer has seen, unless both reads have the same context.
async fn discarding(call: &Call, place: &KeyspaceKey, seen: &Supersede) -> Result<Action, Problem> {
    let read = reads::get(call, place, true).await?;
    if !seen.is_all() && read.view.context.clone().map(Supersede::Shown).as_ref() != Some(seen) {
        let detail = "the key has changed since it was read, so nothing was written; read it again";
        return Err(Problem::new(StatusCode::PRECONDITION_FAILED, "changed", detail));
    }
    if read.remnants.is_empty() {
        return Err(Problem::new(
            StatusCode::CONFLICT,
            "no-conflict",
            "the key has no remnant, so nothing was written",
        ));
    }
    Ok(Action::SetFields(read.discarding()))
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct RestoreInput {
    /// The write that stored the value.
    #[schema(example = "3-9f2c01ab:42")]
    gtid: String,
    /// Only this field of a document. Default: all fields in which the write conflicted.
    field: Option<String>,
}

/// Write a value that lost a conflict again
///
/// The write replaces only the values of that conflict. A later value stays, and is in a new conflict.
#[utoipa::path(
    post, path = "/v1/conflicts/{conflict}/restore", tag = "conflicts", request_body = RestoreInput,
    responses((status = 200, body = Written)),
)]
async fn restore_value(call: Call) -> Reply {
    let (input, place) = (call.json::<RestoreInput>()?, writable_place(&call)?);
    let dot = parse("gtid", input.gtid.as_bytes())?;
    let conflicts = conflicts_of(&call, &place, &ConflictState::ALL).await?;
    let values = written_by(&call, &place, dot, &conflicts, input.field.as_deref()).await?;
    review(&call, place, ReviewAction::restoring(dot, values, &conflicts)).await
}

/// Values by field. A value that is not a document has the empty path.
type Fields = BTreeMap<FieldPath, Bytes>;

/// All conflicts of a key in some states.
async fn conflicts_of(
    call: &Call,
    place: &KeyspaceKey,
    states: &[ConflictState],
) -> Result<Vec<ConflictView>, Problem> {
    let mut query = query_of(place, states);
    let mut conflicts = Vec::new();
    loop {
        let page = *fetch!(call, Report::Conflicts(Box::new(query.clone())), Conflicts);
        conflicts.extend(page.conflicts);
        query.after = page.next;
        if query.after.is_none() {
            return Ok(conflicts);
        }
    }
}

/// The values of one write in a key's conflicts. `only` selects one field.
async fn written_by(
    call: &Call,
    place: &KeyspaceKey,
    dot: Dot,
    conflicts: &[ConflictView],
    only: Option<&str>,
) -> Result<Fields, Problem> {
    let missing =
        || Problem::not_found(format!("this node has no conflicting value of {dot}; another node may have it"));
    let mut fields = Fields::new();
    for ConflictView { field, values, .. } in conflicts {
        let is_wanted = only.is_none_or(|only| only == field.as_str()) && !fields.contains_key(field);
        let Some(value) = values.iter().find(|value| is_wanted && value.dot == dot) else { continue };
        let (_, value) = match &value.known {
            Some(known) => known.clone(),
            None => look_up(call, place, field, dot).await?.ok_or_else(missing)?,
        };
        fields.insert(field.clone(), value);
    }
    if fields.is_empty() { Err(missing()) } else { Ok(fields) }
}

/// A put of a document would skip the fields that equal the last read, and leave their conflicts open.
async fn putting(call: &Call, place: &KeyspaceKey, value: Bytes) -> Result<Action, Problem> {
    if keyspaces::has_kind(call, &place.keyspace, KeyspaceKind::Doc).await? {
        return Ok(Action::SetFields(vec![FieldEdit { path: FieldPath::opaque(), put: Some(value) }]));
    }
    Ok(Action::Put(value))
}

async fn newest(call: &Call, mut query: ConflictQuery) -> Result<ConflictPage, Problem> {
    query.order = ConflictOrder::Newest;
    let mut newest = NewestConflicts::new(query.limit, VALUE_BYTES_MAX);
    loop {
        query.after = newest.add(*fetch!(call, Report::Conflicts(Box::new(query.clone())), Conflicts));
        if query.after.is_none() {
            return Ok(newest.into_page());
        }
    }
}

async fn look_up(
    call: &Call,
    place: &KeyspaceKey,
    field: &FieldPath,
    dot: Dot,
) -> Result<Option<(Hlc, Bytes)>, Problem> {
    let KeyspaceKey { keyspace, key } = place.clone();
    match call
        .send(Report::ConflictValue(Box::new(ConflictValueQuery { keyspace, key, field: field.clone(), dot })))
        .await?
    {
        Response::ConflictValue { known, .. } => Ok(known),
        _ => Err(Problem::unexpected()),
    }
}

async fn review(call: &Call, KeyspaceKey { keyspace, key }: KeyspaceKey, action: ReviewAction) -> Reply {
    write(call, Request::from(Write::Review(Box::new(ReviewRequest { keyspace, key, action })))).await
}

fn query_of(place: &KeyspaceKey, states: &[ConflictState]) -> ConflictQuery {
    ConflictQuery {
        keyspace: Some(place.keyspace.clone()),
        key: Some(place.key.clone()),
        ..ConflictQuery::in_states(states, LIMIT_MAX)
    }
}

fn states(names: &str) -> Result<Vec<ConflictState>, Problem> {
    if !names.split_terminator(',').all(|name| ConflictState::ALL.iter().any(|state| state.as_str() == name)) {
        return Err(invalid("state", "expected open, claimed, merged, settled or benign, separated by commas"));
    }
    Ok(ConflictState::ALL.into_iter().filter(|state| names.contains(state.as_str())).collect())
}

fn place(call: &Call) -> Result<KeyspaceKey, Problem> {
    let id = URL_SAFE_NO_PAD.decode(call.path::<String>("conflict")?).unwrap_or_default();
    let end = id.iter().position(|byte| *byte == b'/');
    let end = end.ok_or_else(|| invalid("conflict", "pass the `id` of an item of /v1/conflicts"))?;
    Ok(KeyspaceKey { keyspace: parse("conflict", &id[..end])?, key: Bytes::copy_from_slice(&id[end + 1..]) })
}

/// The node authorizes the write itself. This check saves the reads before it.
fn writable_place(call: &Call) -> Result<KeyspaceKey, Problem> {
    let (place, caller) = (place(call)?, call.caller()?);
    match caller.permissions().allows(&place.keyspace, &place.key, Access::Write) {
        true => Ok(place),
        false => {
            Err(Refusal::Forbidden { name: caller.name().to_owned(), verb: "write".to_owned(), placement: None }.into())
        }
    }
}
