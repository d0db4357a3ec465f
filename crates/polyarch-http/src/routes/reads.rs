//! Reads of single keys.

use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::{AppendHeaders, IntoResponse};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use polyarch_model::api::commit::Lifetime;
use polyarch_model::api::documents::RecordRead;
use polyarch_model::api::edit::Explanation;
use polyarch_model::api::{Read, RecordView, Refusal, Response, SiblingView};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::edits::{KeyInput, KeyspaceKey};
use super::lean::{Form, Items};
use super::{JSON, List, Raw, Reply, fetch, json_text};
use crate::call::Call;
use crate::json::{DeleteObject, DocumentObject, ExplainedFieldObject, KeyText, RemnantObject, SiblingObject};
use crate::openapi::{CONFLICTS, CONTEXT, IF_NONE_MATCH};
use crate::problem::Problem;

const RAW: &str = "application/octet-stream";
/// Proxies and clients reject long headers.
const CONTEXT_HEADER_BYTES_MAX: usize = 4 << 10;
const READ_KEYS_MAX: usize = 1_000;
const READ_BYTES_MAX: usize = 32 << 20;
/// How often the keys of one request are read again while they change.
const REREADS_MAX: usize = 16;

pub(super) fn router() -> OpenApiRouter {
    OpenApiRouter::new().routes(routes!(get_key)).routes(routes!(read_keys))
}

/// A key with its values.
#[derive(Serialize, ToSchema)]
pub(super) struct Record {
    #[serde(flatten)]
    key: KeyText,
    /// The concurrent values of an `mv` key, the elements of a set, or else one value. Empty if the key is absent.
    siblings: Vec<SiblingObject>,
    /// The deletes that are concurrent with the values of an `mv` key. Omitted if there is none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    deletes: Vec<DeleteObject>,
    /// A write with this context replaces these values and deletes.
    context: Option<String>,
    /// The deadline in Unix milliseconds.
    expires_ms: Option<u64>,
    /// With `explain`: all live values of each field.
    #[serde(skip_serializing_if = "Option::is_none")]
    fields: Option<Vec<ExplainedFieldObject>>,
}

impl Record {
    pub(super) async fn of(
        call: &Call,
        place: &KeyspaceKey,
        read: &RecordRead,
        explanation: Option<&Explanation>,
    ) -> Result<Self, Problem> {
        Ok(Self {
            key: KeyText::of(&place.key),
            siblings: SiblingObject::all(read),
            deletes: read.deletes.iter().map(DeleteObject::from).collect(),
            context: context_text(&read.view),
            expires_ms: deadline(call, place, &read.view).await?,
            fields: explanation.map(explained_fields),
        })
    }
}

/// The response to a read. [`Record`] is also a part of a response in which `conflicts` has another meaning.
#[derive(Serialize)]
struct ReadObject {
    #[serde(flatten)]
    record: Record,
    #[serde(flatten)]
    document: DocumentObject,
}

/// The members of a [`Record`] that a lean listing does not have.
#[derive(Serialize)]
struct LeanRecordEnd {
    expires_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    fields: Option<Vec<ExplainedFieldObject>>,
}

/// Adds the response to a read.
async fn push_read(
    items: &mut Items,
    (call, form): (&Call, Form),
    place: &KeyspaceKey,
    read: &RecordRead,
    explanation: Option<&Explanation>,
) -> Result<(), Problem> {
    if form.applies_to(read) {
        items.set_keyspace(call, &place.keyspace);
        items.push_document(&place.key, read, form)?;
        let expires_ms = deadline(call, place, &read.view).await?;
        return items.extend_last(&LeanRecordEnd { expires_ms, fields: explanation.map(explained_fields) });
    }
    let mut record = Record::of(call, place, read, explanation).await?;
    record.context.take_if(|_| !form.has_contexts);
    items.push(&ReadObject { record, document: read.into() })
}

fn explained_fields(explanation: &Explanation) -> Vec<ExplainedFieldObject> {
    explanation.fields.iter().map(ExplainedFieldObject::from).collect()
}

/// Read a key
///
/// With `Accept: application/octet-stream` the body is the value itself, and several different values give 409. An
/// absent key gives 404, whose body and `Polyarch-Context` have the context of a write that has seen nothing.
///
/// With `Accept: application/json; form=lean`, a document is in the lean form of a listing, and the response has no
/// `Polyarch-Context`. It has an `ETag` only if the request has `If-None-Match`.
#[utoipa::path(
    get, path = "/v1/keyspaces/{keyspace}/keys/{key}", tag = "keys",
    params(
        ("explain" = Option<bool>, Query, description = "Also return all live values of each field."),
        ("stale" = Option<bool>, Query, description = "Read a certified keyspace without contacting the leader."),
    ),
    responses(
        (status = 200, content((Record = "application/json"), (Raw = "application/octet-stream")), headers(
            ("ETag" = String, description = "The version, for `If-Match`."),
            ("Polyarch-Context" = String, description = "The context, if it has at most 4 KiB."),
            ("Polyarch-Conflicts" = u32, description = "The number of fields with an open conflict, unless it is 0."),
        )),
        (status = 304, description = "The values are unchanged."),
    ),
)]
async fn get_key(call: Call) -> Reply {
    let (place, explains) = (KeyspaceKey::of_path(&call)?, call.flag("explain")?);
    let read = get(&call, &place, call.flag("stale")?).await?;
    if read.view.siblings.is_empty() {
        let context = context_text(&read.view);
        let problem = Problem::not_found("the key does not exist on this node");
        let problem = problem.with_absent_key(context.clone(), RemnantObject::all_of(&read));
        return Ok((AppendHeaders(context.map(|text| (CONTEXT, text))), problem).into_response());
    }
    let form = Form::of(&call)?;
    let tags = call.header(IF_NONE_MATCH)?;
    let etag = (!form.is_lean || tags.is_some()).then(|| etag(&read)).flatten();
    let response = if tags.zip(etag.as_ref()).is_some_and(|(tags, etag)| matches(tags, etag)) {
        StatusCode::NOT_MODIFIED.into_response()
    } else if call.header("Accept")?.is_some_and(|accept| quality(accept, RAW) > quality(accept, JSON)) {
        raw(&read.view.siblings).into_response()
    } else {
        let explanation = if explains { Some(explain(&call, &place).await?) } else { None };
        let mut items = Items::for_documents([&read].into_iter());
        push_read(&mut items, (&call, form), &place, &read, explanation.as_ref()).await?;
        items.into_single()
    };
    let context = (!form.is_lean).then(|| context_text(&read.view)).flatten();
    let context = context.filter(|text| text.len() <= CONTEXT_HEADER_BYTES_MAX).map(|text| (CONTEXT, text));
    let conflicts = read.open_conflicts().len();
    let conflicts = (conflicts > 0).then(|| (CONFLICTS, conflicts.to_string()));
    let headers = etag.map(|etag| ("ETag", etag)).into_iter().chain(context).chain(conflicts);
    Ok((AppendHeaders(headers), response).into_response())
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct ReadInput {
    #[schema(max_items = 1000)]
    keys: Vec<KeyInput>,
    /// Also return all live values of each field.
    #[serde(default)]
    explain: bool,
    /// Read certified keyspaces without contacting the leader.
    #[serde(default)]
    stale: bool,
}

/// Read several keys
///
/// The node reads the keys until two passes agree, so the values existed together. `expires_ms` and `fields` are read
/// afterwards. `Accept` can request the lean form, as for one key.
#[utoipa::path(
    post, path = "/v1/read", tag = "keys",
    request_body(content = ReadInput, example = json!({"keys": [{"keyspace": "doc", "key": "ada"}], "explain": true})),
    responses((status = 200, body = List<Record>)),
)]
async fn read_keys(call: Call) -> Reply {
    let input: ReadInput = call.json()?;
    if input.keys.len() > READ_KEYS_MAX {
        return Err(Problem::too_large(format!("a read can have at most {READ_KEYS_MAX} keys")));
    }
    let places = input.keys.into_iter().map(KeyInput::parse).collect::<Result<Vec<_>, _>>()?;
    let form = Form::of(&call)?;
    let mut items = Items::default();
    let mut budget = Budget::of(&places);
    for (place, read) in places.iter().zip(get_stable(&call, &places, input.stale).await?) {
        let explanation = if input.explain { Some(explain(&call, place).await?) } else { None };
        for field in explanation.iter().flat_map(|all| &all.fields) {
            budget.spend(&field.siblings, field.path.as_str().len())?;
        }
        push_read(&mut items, (&call, form), place, &read, explanation.as_ref()).await?;
    }
    items.into_object(None::<&()>).map(json_text)
}

async fn get_stable(call: &Call, places: &[KeyspaceKey], is_stale: bool) -> Result<Vec<RecordRead>, Problem> {
    let mut views = get_all(call, places, is_stale).await?;
    if places.len() < 2 {
        return Ok(views);
    }
    for _ in 0..REREADS_MAX {
        // The first pass has caught up with the leader.
        match get_all(call, places, true).await? {
            again if again == views => return Ok(views),
            again => views = again,
        }
    }
    Err(Problem::busy("the keys kept changing during the read; retry, or read fewer keys"))
}

async fn get_all(call: &Call, places: &[KeyspaceKey], mut is_stale: bool) -> Result<Vec<RecordRead>, Problem> {
    let connector = call.connector();
    let (mut views, mut budget) = (Vec::new(), Budget::of(places));
    for place in places {
        let was_certified = connector.is_certified(&place.keyspace);
        let read = get(call, place, is_stale).await?;
        // One read barrier covers all certified keyspaces.
        is_stale |= was_certified && connector.is_certified(&place.keyspace);
        budget.spend(&read.view.siblings, read.view.context.as_ref().map_or(0, |context| context.as_bytes().len()))?;
        for conflict in read.open_conflicts() {
            budget.spend(&conflict.siblings, conflict.path.as_str().len())?;
        }
        budget.spend(&[], read.remnants.iter().map(|remnant| 2 * remnant.values.encoded_bytes()).sum())?;
        views.push(read);
    }
    Ok(views)
}

/// The bytes that a response may still grow by.
struct Budget(usize);

impl Budget {
    /// A single key is always readable.
    fn of(places: &[KeyspaceKey]) -> Self {
        Self(if places.len() == 1 { usize::MAX } else { READ_BYTES_MAX })
    }

    fn spend(&mut self, siblings: &[SiblingView], other_bytes: usize) -> Result<(), Problem> {
        let bytes: usize = siblings.iter().map(|sibling| size_of::<SiblingObject>() + sibling.value.len()).sum();
        let exceeded = || Problem::too_large(format!("the values exceed {READ_BYTES_MAX} bytes; read fewer keys"));
        self.0 = self.0.checked_sub(bytes + other_bytes).ok_or_else(exceeded)?;
        Ok(())
    }
}

pub(super) async fn get(call: &Call, place: &KeyspaceKey, is_stale: bool) -> Result<RecordRead, Problem> {
    let KeyspaceKey { keyspace, key } = place.clone();
    let request = Read::Get { keyspace, key, is_stale };
    call.send(request).await?.into_record().ok_or_else(Problem::unexpected)
}

pub(super) async fn explain(call: &Call, place: &KeyspaceKey) -> Result<Explanation, Problem> {
    let KeyspaceKey { keyspace, key } = place.clone();
    Ok(*fetch!(call, Read::Explain { keyspace, key }, Explained))
}

/// The deadline of a key that was just read.
pub(super) async fn deadline(call: &Call, place: &KeyspaceKey, view: &RecordView) -> Result<Option<u64>, Problem> {
    if view.siblings.is_empty() || matches!(call.connector().kind_and_expiry(&place.keyspace), Some((_, false))) {
        return Ok(None);
    }
    let KeyspaceKey { keyspace, key } = place.clone();
    // The read has caught up with the leader, or was meant to work without one.
    let response = if call.connector().is_certified(&keyspace) {
        call.connection()?.stale_lifetime(keyspace, key).await
    } else {
        call.send(Read::Lifetime { keyspace, key }).await
    };
    match response {
        Ok(Response::Lifetime { lifetime: Lifetime::Limited { deadline_ms, .. }, .. }) => Ok(Some(deadline_ms)),
        Ok(_) | Err(Refusal::WrongKind { .. }) => Ok(None),
        Err(refusal) => Err(refusal.into()),
    }
}

pub(super) fn context_text(view: &RecordView) -> Option<String> {
    view.context.as_ref().map(|context| BASE64.encode(context.as_bytes()))
}

/// The version of a key that exists. The context covers hidden values and the lifetime, and the values and conflicts
/// cover merge rules and counters.
pub(super) fn etag(read: &RecordRead) -> Option<String> {
    let view = &read.view;
    let mut hasher = blake3::Hasher::new();
    hasher.update(view.context.as_ref().map_or(&[], |context| context.as_bytes()));
    for SiblingView { dot, value, .. } in &view.siblings {
        hasher.update(format!("{dot} {} ", value.len()).as_bytes()).update(value);
    }
    for conflict in read.open_conflicts() {
        hasher.update(format!(" {:?}", conflict.path).as_bytes());
    }
    (!view.siblings.is_empty()).then(|| format!("\"{}\"", &hasher.finalize().to_hex()[..32]))
}

/// Whether the list in a conditional header includes an ETag.
///
/// A proxy that compresses a response marks its ETag as weak. The tag still names exactly one version of the key.
pub(super) fn matches(tags: &str, etag: &str) -> bool {
    tags == "*" || tags.split(',').any(|tag| tag.trim().trim_start_matches("W/") == etag)
}

/// The weight that an `Accept` header gives to a media type by name.
fn quality(accept: &str, media_type: &str) -> f32 {
    let weight = |range: &str| {
        let mut parts = range.split(';').map(str::trim);
        let is_named = parts.next()?.eq_ignore_ascii_case(media_type);
        is_named.then(|| parts.find_map(|part| part.strip_prefix("q=")?.parse().ok()).unwrap_or(1.0))
    };
    accept.split(',').find_map(weight).unwrap_or(0.0)
}

/// The type is fixed, so that a browser never renders a stored value.
fn raw(siblings: &[SiblingView]) -> Reply {
    match siblings {
        [first, others @ ..] if others.iter().all(|other| other.value == first.value) => {
            Ok(([(CONTENT_TYPE, RAW)], first.value.clone()).into_response())
        }
        _ => {
            let detail = format!("the key has {} values; read them with `Accept: {JSON}`", siblings.len());
            Err(Problem::new(StatusCode::CONFLICT, "multiple-values", detail))
        }
    }
}
