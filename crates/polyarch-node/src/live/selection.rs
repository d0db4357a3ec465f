//! The keys that a request for live state selects, and everything other than their records that determines their reads.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use bytes::Bytes;
use polyarch_crdt::AppliedSet;
use polyarch_crdt::query::Filter;
use polyarch_model::api::Refusal;
use polyarch_model::api::query::{Query, QueryFault};
use polyarch_model::api::state::{StateOptions, StateRequest};
use polyarch_model::api::users::Access;
use polyarch_model::api::watch::{Cursor, WatchRequest};
use polyarch_model::cluster::catalog::Catalog;
use polyarch_model::model::keyspace::KeyspaceId;
use polyarch_model::watch::Watcher;
use polyarch_query::within;

use crate::access::credential::CachedPermissions;
use crate::query;
use crate::reads::Reads;
use crate::reads::render::{declared_types, hash_rendering};
use crate::view::{Found, Published, View};

/// What a request selects at one moment.
pub(super) struct Selection {
    pub(super) found: Found,
    /// The prefix of the request.
    pub(super) prefix: Bytes,
    /// The parts of that prefix that the client may read, in order and without overlaps.
    pub(super) granted: Vec<Bytes>,
    /// Whether the prefix is the only key.
    pub(super) is_one_key: bool,
    /// The conditions and the order of the request, if it has any.
    pub(super) checked: Option<polyarch_query::Selection>,
    /// With a limit: the query that the copy equals.
    pub(super) limited: Option<Query>,
    /// It changes if any read may have changed without a write to its key or a deadline. Releases can compute different
    /// hashes, which costs a reset.
    pub(super) hash: u64,
    /// The state of that hash before the types, which come last.
    untyped: DefaultHasher,
    /// Whether large differences may arrive in several pages.
    pub(super) is_in_parts: bool,
    pub(super) applied: Arc<AppliedSet>,
    /// The time by which values are hidden as expired.
    pub(super) now_ms: u64,
}

impl Selection {
    /// Authorizes a request. Its keyspace is the one that has the name now, as for a scan. If none has, it is `followed`,
    /// which may have been renamed.
    pub(super) fn of(
        view: &View,
        request: &StateRequest,
        followed: Option<KeyspaceId>,
        permissions: &mut CachedPermissions,
    ) -> Result<Self, Refusal> {
        if let Some(refusal) = view.availability.get().refusal() {
            return Err(refusal);
        }
        let Published { applied, catalog, .. } = view.published();
        let permissions = permissions.current();
        let found = catalog.keyspace(&request.keyspace).or_else(|| catalog.keyspace(&followed?.to_string()));
        let Some((keyspace, definition)) = found else {
            permissions.require_some(&request.keyspace, Access::Read)?;
            return Err(missing_keyspace(&catalog, &request.keyspace, followed));
        };
        permissions.require_some(&definition.name, Access::Read)?;
        let granted = within(permissions.prefixes(&definition.name, Access::Read), &request.prefix);
        let mut hasher = DefaultHasher::new();
        (keyspace, &granted).hash(&mut hasher);
        hash_rendering(&catalog, keyspace, &mut hasher);
        let found = Found { keyspace, kind: definition.kind, catalog };
        let options = &request.options;
        if options.is_one_key {
            permissions.require(&found.catalog.name_of(keyspace), &request.prefix, Access::Read)?;
        }
        if !request.conditions.is_empty() {
            request.conditions.hash(&mut hasher);
        }
        if *options != StateOptions::default() {
            options.hash(&mut hasher);
        }
        let untyped = hasher.clone();
        declared_types(&found.catalog, keyspace).for_each(|declared| declared.hash(&mut hasher));
        let query = query_of(request)?;
        let check = |query| query::select(&found, query, granted.clone());
        Ok(Self {
            checked: query.as_ref().map(check).transpose()?,
            limited: query.filter(|_| options.limit.is_some()),
            is_one_key: options.is_one_key,
            found,
            prefix: request.prefix.clone(),
            granted,
            hash: hasher.finish(),
            untyped,
            is_in_parts: request.is_in_parts,
            applied,
            now_ms: view.expiry_clock(),
        })
    }

    /// The patterns whose types were declared since the selection had this hash. `None` if anything else has changed.
    pub(super) fn typed_since(&self, hash: u64) -> Option<Vec<&str>> {
        let mut hasher = self.untyped.clone();
        let mut types = declared_types(&self.found.catalog, self.found.keyspace);
        while hasher.finish() != hash {
            types.next()?.hash(&mut hasher);
        }
        Some(types.map(|(pattern, _)| pattern).collect())
    }

    /// A watcher of the prefix, from a cursor or from now on.
    pub(super) fn watcher(&self, reads: &Reads, after: Option<Cursor>) -> Result<Watcher, Refusal> {
        let mut request = WatchRequest::default();
        request.keyspace = self.found.keyspace.to_string();
        request.prefix = self.prefix.clone();
        request.after = after;
        Watcher::new(&request, reads.cluster_id, &self.found.catalog, &self.applied)
    }

    pub(super) fn contains(&self, key: &[u8]) -> bool {
        self.granted.iter().any(|prefix| key.starts_with(prefix)) && (!self.is_one_key || self.prefix == key)
    }

    pub(super) fn filter(&self) -> Option<&Filter> {
        self.checked.as_ref().map(polyarch_query::Selection::filter)
    }

    /// Whether keys can have deadlines.
    pub(super) fn is_expiring(&self) -> bool {
        self.found.catalog.schema().expiring().contains(&self.found.keyspace)
    }
}

/// The query of a request that has conditions or a limit.
fn query_of(request: &StateRequest) -> Result<Option<Query>, Refusal> {
    let options = &request.options;
    if options.limit.is_none() && (options.is_reverse || !options.sort.is_empty()) {
        return Err(QueryFault::Invalid.refusal("a live view with an order needs a limit"));
    }
    if options.is_one_key && (options.limit.is_some() || request.prefix.is_empty()) {
        return Err(QueryFault::Invalid.refusal("a live view of one key needs that key, and has no limit"));
    }
    if options.limit.is_none() && request.conditions.is_empty() {
        return Ok(None);
    }
    let mut query = Query::new(&request.keyspace);
    query.conditions.clone_from(&request.conditions);
    query.options.defaults.clone_from(&options.defaults);
    options.sort.iter().for_each(|path| query.add_sort(path.clone()));
    query.is_reverse = options.is_reverse;
    query.limit = options.limit.unwrap_or(query.limit);
    Ok(Some(query))
}

fn missing_keyspace(catalog: &Catalog, name: &str, followed: Option<KeyspaceId>) -> Refusal {
    match followed {
        None => Refusal::UnknownKeyspace(name.to_owned()),
        Some(id) if catalog.schema().dropped_name(id).is_some() => Refusal::KeyspaceDropped(name.to_owned()),
        Some(id) => Refusal::Behind { missing: format!("the creation of keyspace {id}") },
    }
}
