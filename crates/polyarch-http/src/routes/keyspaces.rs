//! Keyspaces and their ids.

use polyarch_model::api::admin::Command;
use polyarch_model::api::ranges::IdRequest;
use polyarch_model::api::redis::DatabaseId;
use polyarch_model::api::{KeyspaceView, Read, Refusal, Response, Write};
use polyarch_model::cluster::catalog::KeyspaceKind;
use polyarch_model::model::sequence::Sequence;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::{List, Reply, Written, administer, created, fetch, json, list, writes};
use crate::call::Call;
use crate::problem::Problem;

pub(super) fn router() -> OpenApiRouter {
    OpenApiRouter::new()
        .routes(routes!(list_keyspaces))
        .routes(routes!(get_keyspace, create_keyspace, drop_keyspace))
        .routes(routes!(truncate_keyspace))
        .routes(routes!(rename_keyspace))
        .routes(routes!(next_ids))
}

#[derive(Serialize, ToSchema)]
struct Keyspace {
    id: String,
    /// `lww`, `mv`, `doc`, `set`, `counter` or `redis`.
    kind: &'static str,
    name: String,
    /// If false, another keyspace has the same name, and this one is addressed by its id.
    by_name: bool,
    /// Whether writes are serializable transactions through Raft.
    certified: bool,
    /// Present if it is strict.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[schema(required = false)]
    strict: bool,
}

impl Keyspace {
    fn of(call: &Call, view: KeyspaceView) -> Self {
        let id = view.id.to_string();
        let certified = call.connector().is_certified(&id);
        let strict = call.connector().is_strict(&id);
        Self { id, kind: view.kind_name(), name: view.name, by_name: view.by_name, certified, strict }
    }
}

/// List keyspaces
#[utoipa::path(get, path = "/v1/keyspaces", tag = "keyspaces", responses((status = 200, body = List<Keyspace>)))]
async fn list_keyspaces(call: Call) -> Reply {
    let mut views = fetch!(call, Read::Keyspaces, Keyspaces);
    views.sort_by(|one, other| one.name.cmp(&other.name));
    list(views.into_iter().map(|view| Keyspace::of(&call, view)))
}

/// Get a keyspace
#[utoipa::path(get, path = "/v1/keyspaces/{keyspace}", tag = "keyspaces", responses((status = 200, body = Keyspace)))]
async fn get_keyspace(call: Call) -> Reply {
    let name = call.keyspace()?;
    json(&Keyspace::of(&call, find(&call, &name).await?.ok_or(Refusal::UnknownKeyspace(name))?))
}

pub(super) async fn has_kind(call: &Call, name: &str, kind: KeyspaceKind) -> Result<bool, Problem> {
    Ok(find(call, name).await?.is_some_and(|view| view.kind == kind))
}

/// How the keys of a keyspace are read.
#[derive(Clone, Copy)]
pub(super) enum Layout {
    Native(KeyspaceKind),
    Redis(DatabaseId),
}

pub(super) async fn layout(call: &Call, name: &str) -> Result<Layout, Problem> {
    let Some(view) = find(call, name).await? else {
        // A Redis database is empty until its first write creates it.
        if let Some(database) = DatabaseId::named(name) {
            return Ok(Layout::Redis(database));
        }
        // The node reports whether the keyspace is unknown or not granted.
        call.send(Read::FieldRules { keyspace: name.to_owned() }).await?;
        return Err(Refusal::UnknownKeyspace(name.to_owned()).into());
    };
    let database = DatabaseId::named(&view.name).filter(|_| view.by_name && view.id.is_redis());
    Ok(database.map_or(Layout::Native(view.kind), Layout::Redis))
}

/// The keyspace with this name or id, if the caller may see it.
async fn find(call: &Call, name: &str) -> Result<Option<KeyspaceView>, Problem> {
    let views = fetch!(call, Read::Keyspaces, Keyspaces);
    Ok(views.into_iter().find(|view| (view.by_name && view.name == name) || view.id.to_string() == name))
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct KeyspaceInput {
    kind: Kind,
    /// Whether writes are serializable transactions through Raft. Only for `lww`, `doc` and `redis`.
    #[serde(default)]
    certified: bool,
    /// In a strict `mv` keyspace, a write without a context does not even replace its writer's own puts. Not for `redis`.
    #[serde(default)]
    strict: bool,
    /// The difference between consecutive sequence ids of one server. Default: 16.
    id_increment: Option<u64>,
    /// The number of sequence ids of a group of `id_increment` servers. Default: 2^40.
    id_span: Option<u64>,
    /// The required fields of a `doc` keyspace that is not certified.
    #[serde(default)]
    #[schema(max_items = 256)]
    required: Vec<String>,
}

#[derive(Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
enum Kind {
    Lww,
    Mv,
    Doc,
    Set,
    Counter,
    Redis,
}

/// Create a keyspace
#[utoipa::path(
    put, path = "/v1/keyspaces/{keyspace}", tag = "keyspaces", request_body = KeyspaceInput,
    responses((status = 201, body = Written)),
)]
async fn create_keyspace(call: Call) -> Reply {
    let (input, name, default) = (call.json::<KeyspaceInput>()?, call.keyspace()?, Sequence::default());
    if !input.required.is_empty() && (input.certified || !matches!(input.kind, Kind::Doc)) {
        return Err(Problem::wrong_kind("only a `doc` keyspace that is not certified can have `required` members"));
    }
    let kind = match input.kind {
        Kind::Lww => KeyspaceKind::Lww,
        Kind::Mv => KeyspaceKind::Mv,
        Kind::Doc => KeyspaceKind::Doc,
        Kind::Set => KeyspaceKind::Set,
        Kind::Counter => KeyspaceKind::Counter,
        Kind::Redis if input.strict => return Err(Problem::wrong_kind("a Redis database cannot be strict")),
        Kind::Redis => return created(administer(&call, database_creation(&call, name, &input).await?).await),
    };
    let increment = input.id_increment.unwrap_or(default.increment);
    let sequence = Sequence { increment, span: input.id_span.unwrap_or(default.span) };
    let strictness = Command::SetStrict { keyspace: name.clone(), is_strict: true };
    let creation = match input.certified {
        true => Command::CreateCertified { name, kind, sequence },
        false if input.required.is_empty() => Command::Create { name, kind, sequence },
        false => Command::CreateRequiring { name, sequence, members: input.required },
    };
    let reply = administer(&call, creation).await?;
    if !input.strict {
        return created(Ok(reply));
    }
    let reply = administer(&call, strictness).await;
    created(reply.map_err(|problem| problem.after("the keyspace exists, and is not strict yet")))
}

async fn database_creation(call: &Call, name: String, input: &KeyspaceInput) -> Result<Command, Problem> {
    let Some(database) = DatabaseId::named(&name) else {
        return Err(Problem::malformed("a keyspace of kind `redis` must be named redis-0 to redis-15"));
    };
    if input.id_increment.is_some() || input.id_span.is_some() {
        return Err(Problem::malformed("a keyspace of kind `redis` has no `id_increment` or `id_span`"));
    }
    // The creation of an existing database is rejected, whereas its conversion would succeed.
    let exists = fetch!(call, Read::Keyspaces, Keyspaces).iter().any(|keyspace| keyspace.name == name);
    Ok(if input.certified && !exists { Command::CertifyDatabase(database) } else { Command::CreateDatabase(database) })
}

/// Drop a keyspace and its data
#[utoipa::path(delete, path = "/v1/keyspaces/{keyspace}", tag = "keyspaces", responses((status = 200, body = Written)))]
async fn drop_keyspace(call: Call) -> Reply {
    administer(&call, Command::Drop { keyspace: call.keyspace()? }).await
}

/// Delete all keys of a keyspace
#[utoipa::path(
    post, path = "/v1/keyspaces/{keyspace}/truncate", tag = "keyspaces",
    responses((status = 200, body = Written)),
)]
async fn truncate_keyspace(call: Call) -> Reply {
    administer(&call, Command::Truncate { keyspace: call.keyspace()? }).await
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct RenameInput {
    #[schema(pattern = "^[A-Za-z][A-Za-z0-9_.-]{0,127}$")]
    name: String,
}

/// Rename a keyspace
#[utoipa::path(
    post, path = "/v1/keyspaces/{keyspace}/rename", tag = "keyspaces", request_body = RenameInput,
    responses((status = 200, body = Written)),
)]
async fn rename_keyspace(call: Call) -> Reply {
    administer(&call, Command::Rename { keyspace: call.keyspace()?, name: call.json::<RenameInput>()?.name }).await
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct IdsInput {
    /// Default: 1.
    #[schema(minimum = 1, maximum = 65536)]
    count: Option<u32>,
    scheme: Option<IdScheme>,
    /// Whether a node that has restarted while it is cut off returns random numbers of 19 digits instead of an error.
    /// Default: false.
    allow_random: Option<bool>,
}

/// Default: `sequence`.
#[derive(Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
enum IdScheme {
    Sequence,
    Snowflake,
}

#[derive(Serialize, ToSchema)]
struct Ids {
    /// Decimal text, because many JSON parsers round numbers above 2^53.
    ids: Vec<String>,
}

/// Generate unique ids
#[utoipa::path(
    post, path = "/v1/keyspaces/{keyspace}/ids", tag = "keyspaces", request_body = IdsInput,
    responses((status = 200, body = Ids)),
)]
async fn next_ids(call: Call) -> Reply {
    let input: IdsInput = call.json()?;
    let mut request = IdRequest::new(call.keyspace()?, input.count.unwrap_or(1));
    request.is_snowflake = matches!(input.scheme, Some(IdScheme::Snowflake));
    request.allows_random = input.allow_random.unwrap_or(false);
    (request.concern, request.timeout_ms) = (writes::concern(&call)?, call.timeout_ms);
    let explain = |refusal| match refusal {
        Refusal::Unconfirmed { .. } if input.allow_random != Some(true) => {
            Problem::from(refusal).with_hint("if the ids need not be small, send `\"allow_random\": true`")
        }
        _ => refusal.into(),
    };
    match call.send(Write::NextIds(Box::new(request))).await.map_err(explain)? {
        Response::Ids { ids, .. } => json(&Ids { ids: ids.iter().map(u64::to_string).collect() }),
        _ => Err(Problem::unexpected()),
    }
}
