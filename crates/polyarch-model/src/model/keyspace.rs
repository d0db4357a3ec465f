//! Keyspace ids and record keys.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::str::FromStr;
use std::sync::Arc;

use bytes::Bytes;
use polyarch_crdt::{Dot, Origin};
use polyarch_redis::Place;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// A keyspace's identity, which a rename does not change.
///
/// It is derived from the name and kind, so that concurrent creations yield one keyspace, and is printed as
/// `0-00000000:HASH.0`. A keyspace from before 0.3 has the GTID of its creation: `3-9f2c01ab:42.0`.
///
/// An id that is the GTID of the creation has the index 0. In a derived id, the server id and the epoch are 0. Its seq
/// is the first 8 bytes, little-endian, of the BLAKE3 hash of `NAME/KIND/GENERATION`, or 1 if those bytes are 0:
///
/// - `KIND` is `lww`, `mv`, `doc`, `set`, `counter` or `redis`. If the sequence settings are not the default,
///   `,INCREMENT,SPAN` follows. In a certified keyspace, `certified,` comes first.
/// - `GENERATION` is the smallest decimal number, from 0, whose id is neither defined nor dropped.
///
/// The index of a derived id is 0, except that a `redis` keyspace has 1. The definition of that keyspace has the kind
/// `lww`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct KeyspaceId {
    /// The write set that created it, or a hash under server id 0.
    pub dot: Dot,
    /// The index of the defining change within that write set. In a derived id, 1 marks the kind `redis`.
    pub index: u16,
}

impl KeyspaceId {
    /// The built-in system keyspace: members, keyspace definitions and cluster keys.
    pub const SYSTEM: Self = Self { dot: Dot::new(Origin::new(0, 0), 0), index: 0 };

    /// Claims and resolutions of conflicts ([`crate::ledger::review::Review`]).
    pub const REVIEWS: Self = Self { index: 1, ..Self::SYSTEM };
    /// How far each server has reserved ids.
    pub const IDS: Self = Self { index: 2, ..Self::SYSTEM };
    /// The receipts of writes with an idempotency key.
    pub const RECEIPTS: Self = Self { index: 3, ..Self::SYSTEM };

    /// The conflict ledger's index of open conflicts. It sorts after all client keyspaces.
    pub const OPEN: Self = Self::of_the_ledger(0xfffe);

    /// The conflict ledger's resolved conflicts.
    pub const SETTLED: Self = Self::of_the_ledger(0xffff);

    /// The id's size at the start of a [`RecordKey`].
    pub const BYTES: usize = 18;

    /// The id of a keyspace with this name and these settings. `generation` counts the earlier ones.
    pub fn derived(name: &str, settings: &str, generation: u64) -> Self {
        let hash = blake3::hash(format!("{name}/{settings}/{generation}").as_bytes());
        let seq = u64::from_le_bytes(*hash.as_bytes().first_chunk().expect("a BLAKE3 hash has 32 bytes"));
        Self { dot: Dot::new(Self::SYSTEM.dot.origin, seq.max(1)), index: 0 }
    }

    /// The id of a Redis database.
    pub fn derived_redis(name: &str, generation: u64) -> Self {
        Self { index: 1, ..Self::derived(name, "redis", generation) }
    }

    /// The id of a certified Redis database.
    pub fn derived_certified_redis(name: &str, generation: u64) -> Self {
        Self { index: 1, ..Self::derived(name, "certified,redis", generation) }
    }

    /// Whether the keyspace is of the kind `redis`. That kind is part of the id, because the ledger is written without
    /// the catalog.
    pub fn is_redis(self) -> bool {
        self.index == 1 && self.is_derived()
    }

    /// Whether the id is derived from a name.
    #[inline]
    pub fn is_derived(self) -> bool {
        self.dot.origin == Self::SYSTEM.dot.origin && self.is_of_clients()
    }

    const fn of_the_ledger(index: u16) -> Self {
        Self { dot: Dot::new(Origin::new(u32::MAX, u32::MAX), u64::MAX), index }
    }

    pub(crate) fn is_of_the_ledger(self) -> bool {
        self.dot == Self::OPEN.dot
    }

    /// Whether this is a keyspace that clients write to.
    #[inline]
    pub fn is_of_clients(self) -> bool {
        self.dot != Self::SYSTEM.dot && !self.is_of_the_ledger()
    }

    /// The prefix of the keyspace's record keys.
    pub fn to_bytes(self) -> [u8; Self::BYTES] {
        let mut bytes = [0; Self::BYTES];
        bytes[..4].copy_from_slice(&self.dot.origin.server_id.to_be_bytes());
        bytes[4..8].copy_from_slice(&self.dot.origin.epoch.to_be_bytes());
        bytes[8..16].copy_from_slice(&self.dot.seq.to_be_bytes());
        bytes[16..].copy_from_slice(&self.index.to_be_bytes());
        bytes
    }

    fn from_bytes(bytes: [u8; Self::BYTES]) -> Self {
        let [a, b, c, d, e, f, g, h, i, j, k, l, m, n, o, p, q, r] = bytes;
        let origin = Origin::new(u32::from_be_bytes([a, b, c, d]), u32::from_be_bytes([e, f, g, h]));
        Self { dot: Dot::new(origin, u64::from_be_bytes([i, j, k, l, m, n, o, p])), index: u16::from_be_bytes([q, r]) }
    }
}

impl fmt::Display for KeyspaceId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.dot, self.index)
    }
}

impl fmt::Debug for KeyspaceId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for KeyspaceId {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (dot, index) = text.rsplit_once('.').ok_or(())?;
        let dot = match dot.strip_prefix("0-00000000:") {
            Some(hash) => Dot::new(Self::SYSTEM.dot.origin, hash.parse().ok().filter(|hash| *hash > 0).ok_or(())?),
            None => dot.parse().map_err(|_| ())?,
        };
        let id = Self { dot, index: index.parse().map_err(|_| ())? };
        // Only the canonical form is an id; otherwise one keyspace would have many ids.
        if id.is_of_clients() && id.to_string() == text { Ok(id) } else { Err(()) }
    }
}

/// A record's storage key: the keyspace id in 18 big-endian bytes, then the key. Every store orders records by these
/// bytes. A short key needs no allocation, and clones of a long key share memory.
#[derive(Clone)]
pub struct RecordKey(KeyBytes);

/// A keyspace's id, and a UUID as text.
const SHORT_KEY_BYTES_MAX: usize = KeyspaceId::BYTES + 36;

#[derive(Clone)]
enum KeyBytes {
    Short { len: u8, bytes: [u8; SHORT_KEY_BYTES_MAX] },
    Long(Arc<[u8]>),
}

impl PartialEq for RecordKey {
    #[inline]
    fn eq(&self, other: &Self) -> bool {
        self.as_bytes() == other.as_bytes()
    }
}

impl Eq for RecordKey {}

impl PartialOrd for RecordKey {
    #[inline]
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for RecordKey {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        self.as_bytes().cmp(other.as_bytes())
    }
}

impl Hash for RecordKey {
    /// In one write, without the length that a slice's hash begins with.
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write(self.as_bytes());
    }
}

impl RecordKey {
    /// The storage key of `key` in `keyspace`.
    pub fn new(keyspace: KeyspaceId, key: &[u8]) -> Self {
        Self::joined([&keyspace.to_bytes(), key])
    }

    fn joined<const PARTS: usize>(parts: [&[u8]; PARTS]) -> Self {
        let len: usize = parts.iter().map(|part| part.len()).sum();
        if len > SHORT_KEY_BYTES_MAX {
            return Self(KeyBytes::Long(match parts.as_slice() {
                [whole] => Arc::from(*whole),
                parts => parts.concat().into(),
            }));
        }
        let (mut bytes, mut end) = ([0; SHORT_KEY_BYTES_MAX], 0);
        for part in parts {
            bytes[end..][..part.len()].copy_from_slice(part);
            end += part.len();
        }
        Self(KeyBytes::Short { len: len as u8, bytes })
    }

    /// Parses the output of [`RecordKey::as_bytes`]; `None` if it is too short.
    pub fn from_bytes(bytes: impl AsRef<[u8]>) -> Option<Self> {
        let bytes = bytes.as_ref();
        (bytes.len() >= KeyspaceId::BYTES).then(|| Self::joined([bytes]))
    }

    /// The keyspace.
    #[inline]
    pub fn keyspace(&self) -> KeyspaceId {
        let prefix = self.as_bytes().first_chunk().expect("both constructors see to 18 bytes");
        KeyspaceId::from_bytes(*prefix)
    }

    /// The key within the keyspace.
    #[inline]
    pub fn key(&self) -> &[u8] {
        &self.as_bytes()[KeyspaceId::BYTES..]
    }

    /// The key that clients use. It differs from [`RecordKey::key`] in a `redis` keyspace.
    pub fn logical_key(&self) -> Cow<'_, [u8]> {
        let place = self.keyspace().is_redis().then(|| Place::parse(self.key())).flatten();
        place.map_or(self.key().into(), |place| place.key)
    }

    /// A copy of the key within the keyspace.
    #[inline]
    pub fn key_bytes(&self) -> Bytes {
        Bytes::copy_from_slice(self.key())
    }

    /// All bytes, in sort order.
    #[inline]
    pub fn as_bytes(&self) -> &[u8] {
        match &self.0 {
            KeyBytes::Short { len, bytes } => &bytes[..usize::from(*len)],
            KeyBytes::Long(bytes) => bytes,
        }
    }

    /// The approximate memory use, in bytes.
    pub fn memory_bytes(&self) -> usize {
        match &self.0 {
            KeyBytes::Short { .. } => size_of::<Self>(),
            KeyBytes::Long(bytes) => size_of::<Self>() + bytes.len(),
        }
    }
}

/// The key of a set element within its keyspace. Each element is a separate record, so the cost of adding one does not
/// depend on the size of the set. Layout: the set's key with each zero byte as `00 FF`, then `00 01`, then the element.
/// The elements of a set are therefore adjacent, and sets are in the order of their keys.
pub fn element_key(set: &[u8], element: &[u8]) -> Bytes {
    let mut key = elements_prefix(set);
    key.extend_from_slice(element);
    key.into()
}

/// The common key prefix of all elements of a set.
pub fn elements_prefix(set: &[u8]) -> Vec<u8> {
    let mut prefix = Vec::new();
    append_elements_prefix(set, &mut prefix);
    prefix
}

/// Appends an [`elements_prefix`]. Its length is at most twice that of the set's key, plus two bytes.
pub(crate) fn append_elements_prefix(set: &[u8], bytes: &mut Vec<u8>) {
    append_escaped(set, bytes);
    bytes.extend_from_slice(&SET_END);
}

/// The common key prefix of the elements of all sets whose keys begin with `prefix`.
pub fn sets_prefix(prefix: &[u8]) -> Vec<u8> {
    let mut escaped = Vec::new();
    append_escaped(prefix, &mut escaped);
    escaped
}

/// Splits an element's key into the set and the element; `None` for any other key.
pub fn split_element(key: &[u8]) -> Option<(Vec<u8>, &[u8])> {
    let (prefix, element) = key.split_at(elements_prefix_len(key)?);
    let mut runs = prefix[..prefix.len() - 2].split(|byte| *byte == 0);
    let mut set = runs.next()?.to_vec();
    for run in runs {
        set.push(0);
        // Without the escape byte that distinguishes this 0 from the terminator.
        set.extend_from_slice(&run[1..]);
    }
    Some((set, element))
}

/// The length of the [`elements_prefix`] in an element's key; `None` for any other key.
pub(crate) fn elements_prefix_len(key: &[u8]) -> Option<usize> {
    let mut end = 0;
    loop {
        end += key[end..].iter().position(|byte| *byte == 0)? + 2;
        match key.get(end - 1)? {
            1 => return Some(end),
            0xff => {}
            _ => return None,
        }
    }
}

/// Between a set's key and its element.
const SET_END: [u8; 2] = [0, 1];

fn append_escaped(set: &[u8], escaped: &mut Vec<u8>) {
    let mut end = escaped.len();
    escaped.resize(end + 2 * set.len(), 0xff);
    for byte in set {
        escaped[end] = *byte;
        // Without a branch: ids of keyspaces are full of zeros.
        end += 1 + usize::from(*byte == 0);
    }
    escaped.truncate(end);
}

impl Serialize for RecordKey {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self.as_bytes())
    }
}

impl<'de> Deserialize<'de> for RecordKey {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::from_bytes(Bytes::deserialize(deserializer)?)
            .ok_or_else(|| D::Error::custom("a record's key is too short"))
    }
}

impl fmt::Debug for RecordKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{:?}", self.keyspace(), Bytes::copy_from_slice(self.key()))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn elements_are_adjacent_and_in_the_order_of_their_sets(
            one in prop::collection::vec(0..3_u8, 1..5),
            two in prop::collection::vec(0..3_u8, 1..5),
            element in prop::collection::vec(any::<u8>(), 0..5),
        ) {
            let key = element_key(&one, &element);
            prop_assert_eq!(split_element(&key), Some((one.clone(), element.as_slice())));
            let other = element_key(&two, b"");
            prop_assert_eq!(key.starts_with(&elements_prefix(&two)), one == two);
            if one != two {
                prop_assert_eq!(key < other, one < two);
            }
            prop_assert_eq!(key.starts_with(&sets_prefix(&two)), one.starts_with(&two));
        }

        #[test]
        fn short_and_long_keys_compare_as_their_bytes(
            keys in prop::array::uniform2(prop::collection::vec(0..2_u8, 30..42)),
        ) {
            let [one, two] = keys.each_ref().map(|key| RecordKey::new(KeyspaceId::SYSTEM, key));
            prop_assert_eq!((one.key(), one.cmp(&two)), (&keys[0][..], keys[0].cmp(&keys[1])));
            prop_assert_eq!(RecordKey::from_bytes(one.as_bytes()), Some(one));
        }

        #[test]
        fn any_key_is_an_element_or_none(key in prop::collection::vec(0..3_u8, 0..8)) {
            let _ = split_element(&key);
        }
    }
}
