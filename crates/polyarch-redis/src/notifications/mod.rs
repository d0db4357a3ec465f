//! Keyspace notifications: the events of commands and of write sets, and the channels that carry them.

mod channels;
mod flags;
mod nearest;
mod recorder;

use std::borrow::Cow;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

pub use channels::EventChannel;
pub use flags::{EventClass, EventFlags};
pub use nearest::{KeyChanges, KeyState};
pub(crate) use recorder::Recorder;

/// A change of one key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct KeyEvent {
    /// The number of the database.
    pub database: u8,
    /// The flag that enables the event.
    pub class: EventClass,
    /// The name that Redis gives the event, such as `set` or `expired`.
    pub name: Cow<'static, str>,
    /// The key.
    pub key: Bytes,
}

/// The class and the name of an event.
pub type EventKind = (EventClass, &'static str);

impl KeyEvent {
    /// A key was deleted.
    pub const DEL: EventKind = (EventClass::Generic, "del");
    /// The deadline of a key has passed.
    pub const EXPIRED: EventKind = (EventClass::Expired, "expired");
    /// A key was deleted for the size limit of its database.
    pub const EVICTED: EventKind = (EventClass::Evicted, "evicted");
    /// A key was created.
    pub const NEW: EventKind = (EventClass::New, "new");
    const EXPIRE: EventKind = (EventClass::Generic, "expire");
    const PERSIST: EventKind = (EventClass::Generic, "persist");
    const SET: EventKind = (EventClass::String, "set");

    /// An event of a key.
    pub fn new(database: u8, (class, name): EventKind, key: Bytes) -> Self {
        Self { database, class, name: name.into(), key }
    }

    /// At least the size of its encoding.
    pub fn bytes(&self) -> usize {
        size_of::<Self>() + self.key.len()
    }
}
