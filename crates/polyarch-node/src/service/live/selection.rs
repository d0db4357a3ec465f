//! The keys that a request for live state selects, and everything other than their records that determines their reads.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use bytes::Bytes;
use polyarch_crdt::AppliedSet;
use polyarch_crdt::query::Filter;
use polyarch_protocol::KeyspaceId;
use polyarch_protocol::catalog::Catalog;
use polyarch_protocol::client::{Refusal, StateRequest};
use polyarch_protocol::users::Access;

use crate::service::Service;
use crate::service::access::principal::CachedPermissions;
use crate::service::query::{parse_filter, within};
use crate::service::reads::Found;
use crate::service::render::hash_rendering;
use crate::view::Published;

/// What a request selects at one moment.
pub(super) struct Selection {
    pub(super) found: Found,
    /// The prefix of the request.
    pub(super) prefix: Bytes,
    /// The parts of that prefix that the client may read, in order and without overlaps.
    pub(super) granted: Vec<Bytes>,
    /// The conditions of the request, if it has any.
    pub(super) filter: Option<Filter>,
    /// It changes if any read may have changed without a write to its key or a deadline. Releases can compute different
    /// hashes, which costs a reset.
    pub(super) hash: u64,
    pub(super) applied: Arc<AppliedSet>,
    /// The time by which values are hidden as expired.
    pub(super) now_ms: u64,
}

impl Selection {
    /// Authorizes a request. Its keyspace is the one that has the name now, as for a scan. If none has, it is `followed`,
    /// which may have been renamed.
    pub(super) fn of(
        service: &Service,
        request: &StateRequest,
        followed: Option<KeyspaceId>,
        permissions: &mut CachedPermissions,
    ) -> Result<Self, Refusal> {
        if let Some(refusal) = service.view.availability.get().refusal() {
            return Err(refusal);
        }
        let Published { applied, catalog, .. } = service.view.published();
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
        let mut filter = None;
        if !request.conditions.is_empty() {
            request.conditions.hash(&mut hasher);
            filter = Some(parse_filter(&found, &request.keyspace, &request.conditions)?);
        }
        Ok(Self {
            found,
            filter,
            prefix: request.prefix.clone(),
            granted,
            hash: hasher.finish(),
            applied,
            now_ms: service.view.expiry_clock(),
        })
    }

    pub(super) fn contains(&self, key: &[u8]) -> bool {
        self.granted.iter().any(|prefix| key.starts_with(prefix))
    }

    /// Whether keys can have deadlines.
    pub(super) fn is_expiring(&self) -> bool {
        self.found.catalog.schema().expiring().contains(&self.found.keyspace)
    }
}

fn missing_keyspace(catalog: &Catalog, name: &str, followed: Option<KeyspaceId>) -> Refusal {
    match followed {
        None => Refusal::UnknownKeyspace(name.to_owned()),
        Some(id) if catalog.schema().dropped_name(id).is_some() => Refusal::KeyspaceDropped(name.to_owned()),
        Some(id) => Refusal::Behind { missing: format!("the creation of keyspace {id}") },
    }
}
