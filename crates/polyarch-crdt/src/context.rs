//! Contexts, and the form in which clients receive them.
//!
//! ```text
//! version (1) | id of the cluster key (4, little-endian) | body, in postcard | MAC (16)
//! ```
//!
//! The MAC is the first 16 bytes of BLAKE3, keyed with the cluster key, over the cluster id, the keyspace id, the key
//! and the preceding bytes. Each of these inputs follows its length (8 bytes, little-endian). The body depends on the
//! version:
//!
//! - **Version 1** has the dots of each field.
//! - **Version 2** is for documents. The dots are followed by the first 8 bytes of the BLAKE3 hash of each returned
//!   field's JSON text. From upgrade level 5, that text has integers instead of floats with the same decimal value.
//! - **Version 3** has both, and then the *renewals*: the sorted dots of the key's deadlines that are not also dots of
//!   its values. Nodes issue it from level 4, and only for a key with renewals.
//! - **Version 4** is for documents with declared forms or remnants, from level 6. `context/compact.rs` has its types,
//!   and its entries are in the order of their paths.
//! - **Version 5** is for registers, from level 10. It has the dots, the renewals, the timestamp of an `lww` value with the
//!   index of its dot, and the deadline.

mod compact;
mod printed;
pub(crate) mod structure;

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

pub use self::printed::ContextSource;
use self::structure::Structure;
use crate::document::{self, DocumentError, elements, sums};
use crate::marker::Rank;
use crate::{Dot, FieldPath, Hlc, Record};

/// The version that has only dots.
const DOTS: u8 = 1;
/// The version that has dots and the returned values of a document's fields.
const DOCUMENT: u8 = 2;
/// The version that has both of these and the renewals.
const RENEWED: u8 = 3;
/// The version that has all of these and the [`Structure`].
const STRUCTURED: u8 = 4;
/// The version that has dots, renewals and a [`RegisterRead`].
const REGISTER: u8 = 5;
const MAC_BYTES: usize = 16;
const HEADER_BYTES: usize = 1 + 4;

/// The exact dots of one key that a read returned, per field. The client's next write replaces them.
///
/// Never a per-origin maximum, since a write may only remove what its writer saw.
///
/// The context of a document also has a hash of each field's returned value. A client that writes the whole document
/// back therefore changes only the fields that it modified.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CausalContext {
    fields: BTreeMap<FieldPath, Vec<Dot>>,
    /// Excludes fields that another shape of the document hid.
    shown: BTreeMap<FieldPath, ShownHash>,
    /// Sorted. Only a context of version 3 has them, after the other fields.
    #[serde(skip)]
    renewals: Vec<Dot>,
    #[serde(skip)]
    structure: Structure,
    #[serde(skip)]
    register: RegisterRead,
}

/// What a write needs of a register's values if its node does not have them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct RegisterRead {
    /// The rank of the value that an `lww` register returned.
    pub(crate) latest: Option<Rank>,
    /// The deadline of the key, if it had one.
    pub(crate) deadline_ms: Option<u64>,
}

/// The body of a context of version 5.
type RegisterBody<D> = (D, D, Option<(Hlc, usize)>, Option<u64>);

/// The first bytes of a value's BLAKE3.
type ShownHash = [u8; 8];

fn shown_hash(text: &[u8]) -> ShownHash {
    *blake3::hash(text).as_bytes().first_chunk().expect("a BLAKE3 hash has 32 bytes")
}

impl CausalContext {
    /// The context of a client that has read nothing: its write supersedes nothing.
    pub fn empty() -> Self {
        Self::default()
    }

    /// The context of a client that has read all of `record`.
    pub fn of(record: &Record) -> Self {
        // No write supersedes marks through a context.
        let live =
            record.fields().iter().filter(|f| !f.siblings().is_empty() && sums::number_of_marks(f.path()).is_none());
        let fields = live.map(|f| (f.path().clone(), f.siblings().iter().map(|s| s.dot).collect())).collect();
        Self { fields, ..Self::default() }
    }

    pub(crate) fn of_register(dots: Vec<Dot>) -> Self {
        let mut context = Self::default();
        context.fields.insert(FieldPath::opaque(), dots);
        context
    }

    pub(crate) fn with_register(self, register: RegisterRead) -> Self {
        Self { register, ..self }
    }

    pub(crate) fn register(&self) -> RegisterRead {
        self.register
    }

    fn register_body(&self) -> RegisterBody<&[Dot]> {
        let dots = self.dots(&FieldPath::opaque());
        let latest = self.register.latest.and_then(|(hlc, dot)| Some((hlc, dots.binary_search(&dot).ok()?)));
        (dots, &self.renewals, latest, self.register.deadline_ms)
    }

    fn of_register_body((dots, renewals, latest, deadline_ms): RegisterBody<Vec<Dot>>) -> Self {
        let latest = latest.and_then(|(hlc, index)| Some((hlc, *dots.get(index)?)));
        Self { renewals, register: RegisterRead { latest, deadline_ms }, ..Self::of_register(dots) }
    }

    /// Adds the key's [renewals](Self::renewals), given the write sets of all its deadlines.
    #[must_use]
    pub fn with_expiries(mut self, expiry_dots: &[Dot]) -> Self {
        // The deadlines of an absent key are only waiting to be swept.
        let is_renewal = |dot: &Dot| !self.is_empty() && !self.iter().any(|value| value == *dot);
        self.renewals = expiry_dots.iter().copied().filter(is_renewal).collect();
        self.renewals.sort_unstable();
        self
    }

    /// The write sets that set the key's lifetime without writing any of its values. Conditions compare them, and no
    /// write supersedes them through a context.
    ///
    /// A deadline that was written with a value is implied by that value's dot. Leaving it out keeps the contexts of
    /// such keys equal to those of releases that have no renewals.
    pub fn renewals(&self) -> &[Dot] {
        &self.renewals
    }

    /// Adds the field values of the document that the client read.
    ///
    /// # Errors
    /// When it is nested more deeply than a document may be.
    pub fn with_document(mut self, shown: &serde_json::Value) -> Result<Self, DocumentError> {
        let leaves = document::stored_leaves(shown)?.into_iter();
        self.shown = leaves.map(|(path, value)| (path, shown_hash(&document::text(value)))).collect();
        Ok(self)
    }

    /// Whether the client read this value in a field of a document. If the context is that of a
    /// [normalized](document::normalized) document, the spelling of numbers is irrelevant.
    pub fn has_shown(&self, path: &FieldPath, value: &serde_json::Value) -> bool {
        let Some(shown) = self.shown.get(path) else { return false };
        let is_shown = |value: &serde_json::Value| shown_hash(&document::text(value)) == *shown;
        is_shown(value) || is_shown(&document::normalized(value.clone()))
    }

    /// The fields of a document that the client read.
    pub fn shown_fields(&self) -> impl Iterator<Item = &FieldPath> {
        self.shown.keys()
    }

    /// The returned dots, by field.
    pub fn fields(&self) -> &BTreeMap<FieldPath, Vec<Dot>> {
        &self.fields
    }

    /// The returned dots of one field.
    pub fn dots(&self, path: &FieldPath) -> &[Dot] {
        self.fields.get(path).map_or(&[], Vec::as_slice)
    }

    /// Whether the document had values above a field or below it, as [`Record::has_another_shape`] reported at the time
    /// of the read.
    pub fn has_another_shape(&self, path: &FieldPath) -> bool {
        let is_next_below = || {
            let next = self.fields.range(path.children_from()..).next();
            next.is_some_and(|(next, _)| next.is_below(path))
        };
        let has_another_form =
            || elements::containers(path.as_str()).any(|(at, form)| self.other_forms(at, form).next().is_some());
        self.fields.len() > 1
            && (path.ancestors().any(|above| self.fields.contains_key(above)) || is_next_below() || has_another_form())
    }

    /// How many dots the context names in all.
    pub fn len(&self) -> usize {
        self.fields.values().map(Vec::len).sum()
    }

    /// Whether the context names nothing.
    pub fn is_empty(&self) -> bool {
        self.fields.is_empty()
    }

    /// Every dot of every field.
    pub fn iter(&self) -> impl Iterator<Item = Dot> + '_ {
        self.fields.values().flatten().copied()
    }

    /// Seals the context for one record, so that a client can pass it on but cannot forge or alter it.
    ///
    /// `scope` names the cluster, keyspace and key; a context opens only under the same scope.
    pub fn seal(&self, key: &ClusterKey, scope: &[&[u8]]) -> SealedContext {
        let version = if self.register != RegisterRead::default() {
            REGISTER
        } else if !self.is_plain() {
            STRUCTURED
        } else if !self.renewals.is_empty() {
            RENEWED
        } else if !self.shown.is_empty() {
            DOCUMENT
        } else {
            DOTS
        };
        let mut bytes = key.header(version);
        match version {
            DOTS => crate::append_encoded(&self.fields, &mut bytes),
            DOCUMENT => crate::append_encoded(self, &mut bytes),
            RENEWED => crate::append_encoded(&(self, &self.renewals), &mut bytes),
            REGISTER => crate::append_encoded(&self.register_body(), &mut bytes),
            _ => crate::append_encoded(&compact::Compact::of(self), &mut bytes),
        }
        key.signed(scope, bytes)
    }
}

/// A [`CausalContext`] in the opaque form that clients receive. The bytes are a version (1 byte), a key id (4, little
/// endian), the context in postcard, and a keyed BLAKE3 MAC (16). Documents use version 2, keys with a renewed
/// lifetime version 3, documents with declared forms or remnants version 4, and registers version 5.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SealedContext(Vec<u8>);

/// Why a client's context was rejected. Nothing was written.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ContextError {
    /// The context was altered or truncated, or was issued for another key, keyspace or cluster.
    #[error(
        "this context was not issued by this cluster for this key; read the key again and use the context it returns"
    )]
    NotIssued,
    /// Sealed with a cluster key this node does not hold (yet).
    #[error(
        "this context is sealed with cluster key {key_id}, which this node does not have; retry, or read the key \
         again on this node"
    )]
    UnknownKey {
        /// The key's id.
        key_id: u32,
    },
    /// The context has a format that this version does not support.
    #[error(
        "this context has format version {version}, which this node does not support; read the key again on this node"
    )]
    UnknownVersion {
        /// The version found.
        version: u8,
    },
}

impl SealedContext {
    /// Wraps bytes from a client; [`SealedContext::open`] validates them.
    pub fn from_bytes(bytes: Vec<u8>) -> Self {
        Self(bytes)
    }

    /// Whether the read had declared forms or remnants.
    pub fn has_structure(&self) -> bool {
        self.0.first() == Some(&STRUCTURED)
    }

    /// The opaque bytes.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Opens a context that one of `keys` sealed for `scope`.
    ///
    /// # Errors
    /// If the context was not issued for this scope, or its key or version is unknown.
    pub fn open(&self, keys: &ClusterKeys, scope: &[&[u8]]) -> Result<CausalContext, ContextError> {
        let version = *self.0.first().ok_or(ContextError::NotIssued)?;
        if !matches!(version, DOTS | DOCUMENT | RENEWED | STRUCTURED | REGISTER) {
            return Err(ContextError::UnknownVersion { version });
        }
        let (signed, mac) = self.0.split_last_chunk::<MAC_BYTES>().ok_or(ContextError::NotIssued)?;
        let key_id = signed.get(1..HEADER_BYTES).and_then(|id| id.try_into().ok()).ok_or(ContextError::NotIssued)?;
        let key_id = u32::from_le_bytes(key_id);
        let key = keys.find(key_id).ok_or(ContextError::UnknownKey { key_id })?;
        // BLAKE3's own hash type compares in constant time; so does this fold.
        let differs = key.mac(scope, signed).iter().zip(mac).fold(0, |acc, (a, b)| acc | (a ^ b));
        if differs != 0 {
            return Err(ContextError::NotIssued);
        }
        let body = &signed[HEADER_BYTES..];
        let opened = match version {
            DOTS => postcard::take_from_bytes(body)
                .ok()
                .map(|(fields, rest)| (CausalContext { fields, ..CausalContext::default() }, rest)),
            DOCUMENT => postcard::take_from_bytes(body).ok(),
            RENEWED => postcard::take_from_bytes(body)
                .ok()
                .map(|((context, renewals), rest)| (CausalContext { renewals, ..context }, rest)),
            REGISTER => {
                postcard::take_from_bytes(body).ok().map(|(body, rest)| (CausalContext::of_register_body(body), rest))
            }
            _ => postcard::take_from_bytes::<compact::Compact<'_>>(body)
                .ok()
                .and_then(|(compact, rest)| Some((compact.expand()?, rest))),
        };
        match opened {
            Some((context, [])) => Ok(context),
            _ => Err(ContextError::NotIssued),
        }
    }
}

impl fmt::Debug for SealedContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SealedContext({} bytes)", self.0.len())
    }
}

/// A secret that all members of a cluster share and clients never see; contexts are sealed with it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterKey {
    /// The key's id. The key that the first node creates has id 1.
    pub id: u32,
    /// 256 random bits.
    pub secret: [u8; 32],
}

impl ClusterKey {
    fn header(&self, version: u8) -> Vec<u8> {
        [&[version][..], &self.id.to_le_bytes()].concat()
    }

    fn signed(&self, scope: &[&[u8]], mut bytes: Vec<u8>) -> SealedContext {
        let mac = self.mac(scope, &bytes);
        bytes.extend_from_slice(&mac);
        SealedContext(bytes)
    }

    fn mac(&self, scope: &[&[u8]], signed: &[u8]) -> [u8; MAC_BYTES] {
        let mut hasher = blake3::Hasher::new_keyed(&self.secret);
        for part in scope.iter().chain([&signed]) {
            // Lengths keep ("ab", "c") and ("a", "bc") apart.
            hasher.update(&(part.len() as u64).to_le_bytes());
            hasher.update(part);
        }
        let mut mac = [0; MAC_BYTES];
        hasher.finalize_xof().fill(&mut mac);
        mac
    }
}

impl fmt::Debug for ClusterKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ClusterKey({})", self.id)
    }
}

/// The cluster keys a node holds. The key with the greatest id seals new contexts, and every key can open contexts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClusterKeys {
    keys: BTreeMap<u32, ClusterKey>,
}

impl ClusterKeys {
    /// Adds a key, or replaces the one of its id.
    pub fn insert(&mut self, key: ClusterKey) {
        self.keys.insert(key.id, key);
    }

    /// The key that seals new contexts; `None` until the node has received a key from its cluster.
    pub fn sealing(&self) -> Option<&ClusterKey> {
        self.keys.last_key_value().map(|(_, key)| key)
    }

    fn find(&self, id: u32) -> Option<&ClusterKey> {
        self.keys.get(&id)
    }
}
