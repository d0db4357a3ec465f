//! Listings of keys and of set elements.

use std::num::NonZeroU32;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use polyarch_model::api::documents::{PageRead, RecordRead};
use polyarch_model::api::query::Query;
use polyarch_model::api::{Read, ScanRequest, SiblingView};
use polyarch_model::cluster::catalog::KeyspaceKind;
use polyarch_model::model::keyspace::element_key;
use serde::Serialize;
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::edits::KeyspaceKey;
use super::lean::{Form, Items};
use super::{Reply, json, json_text, keyspaces, queries, reads};
use crate::call::{Call, invalid};
use crate::json::{DeleteObject, DocumentObject, KeyText, SiblingObject};
use crate::problem::Problem;

const LIMIT_DEFAULT: u32 = 100;
pub(super) const LIMIT_MAX: u32 = 1_000;
/// How many pages of the node one listing without values may read.
const SCANS_MAX: usize = 16;
/// Appended to a prefix to skip its keys. A key that sorts even later only makes the next page repeat the prefix.
const LAST_SUFFIX: [u8; 64] = [0xff; 64];

pub(super) fn router() -> OpenApiRouter {
    OpenApiRouter::new().routes(routes!(list_keys)).routes(routes!(list_elements))
}

#[derive(Default, Serialize, ToSchema)]
struct KeyPage {
    items: Vec<ListedKey>,
    /// With `separator`: the common prefixes of the keys that are not listed.
    prefixes: Vec<KeyText>,
    /// The `after` of the next page; null at the end. A page can be empty before the end.
    next: Option<String>,
}

/// The members of a [`KeyPage`] that follow its items.
#[derive(Serialize)]
struct KeyPageEnd {
    prefixes: Vec<KeyText>,
    next: Option<String>,
}

#[derive(Serialize, ToSchema)]
pub(super) struct ListedKey {
    #[serde(flatten)]
    key: KeyText,
    /// With `values`. The elements of a set can continue on the next page.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    siblings: Vec<SiblingObject>,
    /// With `values`: the deletes that are concurrent with the values of an `mv` key.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    deletes: Vec<DeleteObject>,
    #[serde(skip_serializing_if = "Option::is_none")]
    context: Option<String>,
    #[serde(flatten)]
    document: DocumentObject,
}

impl ListedKey {
    /// A key, with its values if `read` is given.
    pub(super) fn of(key: &[u8], read: Option<&RecordRead>, form: Form) -> Self {
        Self {
            key: KeyText::of(key),
            siblings: read.map(SiblingObject::all).unwrap_or_default(),
            deletes: read.into_iter().flat_map(|read| &read.deletes).map(DeleteObject::from).collect(),
            context: read.filter(|_| form.has_contexts).and_then(|read| reads::context_text(&read.view)),
            document: read.map(DocumentObject::from).unwrap_or_default(),
        }
    }
}

/// A page of keys in the making.
struct Listing {
    prefix_len: usize,
    separator: Option<Bytes>,
    has_values: bool,
    is_set: bool,
    is_reverse: bool,
    start: Bytes,
    end: Option<Bytes>,
    form: Form,
    page: KeyPage,
    /// Instead of the page's items, for documents in the lean form.
    documents: Items,
}

impl Listing {
    fn common_prefix<'a>(&self, key: &'a [u8]) -> Option<&'a [u8]> {
        let separator = self.separator.as_deref()?;
        let at = key.get(self.prefix_len..)?.windows(separator.len()).position(|window| window == separator)?;
        Some(&key[..self.prefix_len + at + separator.len()])
    }

    fn add(&mut self, key: &[u8], read: &RecordRead) -> Result<(), Problem> {
        if let Some(prefix) = self.common_prefix(key).map(KeyText::of) {
            if self.page.prefixes.last() != Some(&prefix) {
                self.page.prefixes.push(prefix);
            }
            return Ok(());
        }
        if self.has_values && self.form.applies_to(read) {
            return self.documents.push_document(key, read, self.form);
        }
        let listed = ListedKey::of(key, self.has_values.then_some(read), self.form);
        match self.page.items.last_mut() {
            // The node returns each element of a set as a record.
            Some(last) if last.key == listed.key => last.siblings.extend(listed.siblings),
            _ => self.page.items.push(listed),
        }
        Ok(())
    }

    /// The position of the first record that a key can have.
    fn position_of(&self, key: &[u8]) -> Bytes {
        if self.is_set { element_key(key, b"") } else { Bytes::copy_from_slice(key) }
    }

    /// A position shortly before a key; `None` for the empty key.
    fn position_before(&self, key: &[u8]) -> Option<Bytes> {
        shortly_before(key).map(|earlier| self.position_of(&earlier))
    }

    /// The position at which a page begins, if the previous page ended at `after`.
    fn first_position(&self, after: Option<Bytes>) -> Option<Bytes> {
        if self.is_reverse {
            after.into_iter().chain(self.end.as_ref().map(|end| self.position_of(end))).min()
        } else {
            after.max(self.position_before(&self.start))
        }
    }

    /// The position at which the listing continues after the node's `next`; `None` at its end.
    fn next_position(&self, next: Bytes, last_key: Option<&Bytes>) -> Option<Bytes> {
        if self.is_reverse {
            let next = last_key.and_then(|key| self.start_of_entry(key)).into_iter().fold(next, Bytes::min);
            Some(next).filter(|next| *next > self.position_of(&self.start))
        } else {
            let next = last_key.and_then(|key| self.end_of_entry(key)).into_iter().fold(next, Bytes::max);
            Some(next).filter(|next| self.end.as_ref().is_none_or(|end| *next < self.position_of(end)))
        }
    }

    fn includes(&self, key: &Bytes) -> bool {
        *key >= self.start && self.end.as_ref().is_none_or(|end| key < end)
    }

    /// The position before the records that would add nothing to the entry of this key.
    fn start_of_entry(&self, key: &[u8]) -> Option<Bytes> {
        let entry = self.common_prefix(key).or((!self.has_values).then_some(key))?;
        Some(self.position_of(entry))
    }

    /// The position after the records that would add nothing to the entry of this key.
    fn end_of_entry(&self, key: &[u8]) -> Option<Bytes> {
        match self.common_prefix(key).map(|prefix| [prefix, &LAST_SUFFIX].concat()) {
            Some(last_key) => Some(self.position_of(&last_key)),
            None => (self.is_set && !self.has_values).then(|| element_key(key, &LAST_SUFFIX)),
        }
    }
}

/// List keys in order
///
/// With `Accept: application/json; form=lean`, a document has no `siblings`, and `conflicts` only if it has any. The
/// further parameter `context=false` omits contexts, which makes a listing of documents much cheaper.
#[utoipa::path(
    get, path = "/v1/keyspaces/{keyspace}/keys", tag = "keys",
    params(
        ("prefix" = Option<String>, Query, description = "Only keys that begin with these bytes."),
        ("start" = Option<String>, Query, description = "Only keys from this one on."),
        ("end" = Option<String>, Query, description = "Only keys before this one. Empty means no limit."),
        ("separator" = Option<String>, Query, description = "Group the keys that contain this after the prefix."),
        ("after" = Option<String>, Query, description = "`next` of the previous page."),
        ("limit" = Option<u32>, Query, minimum = 1, maximum = 1000, description = "Default: 100."),
        ("reverse" = Option<bool>, Query, description = "List in descending order. Not for Redis databases."),
        ("values" = Option<bool>, Query, description = "Also return values, contexts and open conflicts."),
        ("stale" = Option<bool>, Query, description = "Read a certified keyspace without contacting the leader."),
    ),
    responses((status = 200, body = KeyPage)),
)]
async fn list_keys(call: Call) -> Reply {
    let mut request = scan_request(&call, call.query_bytes("prefix").unwrap_or_default())?;
    let (limit, is_stale) = (request.limit, call.flag("stale")?);
    let mut listing = Listing {
        prefix_len: request.prefix.len(),
        separator: call.query_bytes("separator").filter(|separator| !separator.is_empty()),
        has_values: call.flag("values")?,
        is_set: is_set(&call).await?,
        is_reverse: call.flag("reverse")?,
        start: call.query_bytes("start").unwrap_or_default(),
        end: call.query_bytes("end").filter(|end| !end.is_empty()),
        form: Form::of(&call)?,
        page: KeyPage::default(),
        documents: Items::default(),
    };
    let is_bare = !listing.form.has_contexts
        && matches!(call.connector().kind_and_expiry(&request.keyspace), Some((KeyspaceKind::Doc, _)));
    request.after = listing.first_position(request.after);
    for _ in 0..SCANS_MAX {
        let (mut records, next) = if is_bare {
            bare_scan(&call, request.clone(), listing.is_reverse, is_stale).await?
        } else if listing.is_reverse {
            reverse_scan(&call, request.clone(), is_stale).await?
        } else {
            scan(&call, request.clone(), is_stale).await?
        };
        records.retain(|(key, _)| listing.includes(key));
        if listing.has_values && listing.form.is_lean {
            listing.documents = Items::for_documents(records.iter().map(|(_, read)| read));
            listing.documents.set_keyspace(&call, &request.keyspace);
        }
        records.iter().try_for_each(|(key, read)| listing.add(key, read))?;
        request.after = next.and_then(|next| listing.next_position(next, records.last().map(|(key, _)| key)));
        request.limit = limit.saturating_sub((listing.page.items.len() + listing.page.prefixes.len()) as u32);
        if request.after.is_none() || request.limit == 0 || listing.has_values {
            break;
        }
    }
    listing.page.next = request.after.map(|next| URL_SAFE_NO_PAD.encode(next));
    if listing.documents.len() > 0 {
        let KeyPage { prefixes, next, .. } = listing.page;
        return listing.documents.into_object(Some(&KeyPageEnd { prefixes, next })).map(json_text);
    }
    json(&listing.page)
}

#[derive(Serialize, ToSchema)]
struct ElementPage {
    items: Vec<SiblingObject>,
    /// The `after` of the next page; null at the end.
    next: Option<String>,
}

/// List the elements of a set in order
#[utoipa::path(
    get, path = "/v1/keyspaces/{keyspace}/keys/{key}/elements", tag = "keys",
    params(
        ("after" = Option<String>, Query, description = "`next` of the previous page."),
        ("limit" = Option<u32>, Query, minimum = 1, maximum = 1000, description = "Default: 100."),
    ),
    responses((status = 200, body = ElementPage)),
)]
async fn list_elements(call: Call) -> Reply {
    let ScanRequest { after, limit, .. } = scan_request(&call, call.key())?;
    let (own, next) = elements(&call, &KeyspaceKey::of_path(&call)?, after, limit).await?;
    if !is_set(&call).await? {
        return Err(Problem::wrong_kind("only keys of a `set` keyspace have elements; read the key instead"));
    }
    let items = own.iter().map(SiblingObject::from).collect();
    json(&ElementPage { items, next: next.map(|next| URL_SAFE_NO_PAD.encode(next)) })
}

/// A page of a set's elements, and the position of the next page.
pub(super) async fn elements(
    call: &Call,
    set: &KeyspaceKey,
    after: Option<Bytes>,
    limit: u32,
) -> Result<(Vec<SiblingView>, Option<Bytes>), Problem> {
    let request =
        ScanRequest { keyspace: set.keyspace.clone(), prefix: set.key.clone(), after, limit, ..ScanRequest::default() };
    let (records, next) = scan(call, request, false).await?;
    // Sets with longer keys follow.
    let own = records.partition_point(|(key, _)| *key == set.key);
    let next = next.filter(|_| own == records.len());
    Ok((records.into_iter().take(own).flat_map(|(_, read)| read.view.siblings).collect(), next))
}

/// The size of a page, from a member `limit`.
pub(super) fn limit(given: Option<NonZeroU32>) -> Result<u32, Problem> {
    match given.map_or(LIMIT_DEFAULT, NonZeroU32::get) {
        limit @ ..=LIMIT_MAX => Ok(limit),
        _ => Err(invalid("limit", format_args!("expected an integer from 1 to {LIMIT_MAX}"))),
    }
}

/// A name that sorts shortly before another; `None` for the empty name.
pub(super) fn shortly_before(name: &[u8]) -> Option<Vec<u8>> {
    match name.split_last()? {
        (0, rest) => Some(rest.to_vec()),
        (last, rest) => Some([rest, &[last - 1], &LAST_SUFFIX].concat()),
    }
}

async fn is_set(call: &Call) -> Result<bool, Problem> {
    keyspaces::has_kind(call, &call.keyspace()?, KeyspaceKind::Set).await
}

fn scan_request(call: &Call, prefix: Bytes) -> Result<ScanRequest, Problem> {
    let limit = call.number("limit", 1..=LIMIT_MAX)?.unwrap_or(LIMIT_DEFAULT);
    Ok(ScanRequest { keyspace: call.keyspace()?, prefix, after: call.after()?, limit, ..ScanRequest::default() })
}

async fn scan(call: &Call, scan: ScanRequest, is_stale: bool) -> Result<PageRead, Problem> {
    call.send(Read::Scan(ScanRequest { is_stale, ..scan })).await?.into_page().ok_or_else(Problem::unexpected)
}

async fn reverse_scan(call: &Call, scan: ScanRequest, is_stale: bool) -> Result<PageRead, Problem> {
    self::scan(call, ScanRequest { is_reverse: true, ..scan }, is_stale).await
}

/// A scan of documents without their contexts.
async fn bare_scan(call: &Call, scan: ScanRequest, is_reverse: bool, is_stale: bool) -> Result<PageRead, Problem> {
    let mut query = Query::new(scan.keyspace);
    query.prefix = scan.prefix;
    query.after = scan.after;
    query.limit = scan.limit;
    query.is_reverse = is_reverse;
    query.is_stale = is_stale;
    query.has_contexts = false;
    let page = queries::send(call, query).await?;
    Ok((page.documents, page.next))
}
