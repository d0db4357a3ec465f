//! The stored form of keys: record keys, fields, counters and deadlines.

pub(crate) mod cell;
pub(crate) mod conflicts;
pub(crate) mod draft;
pub(crate) mod ended;
mod expired;
pub(crate) mod head;
pub(crate) mod horizon;
pub(crate) mod hyperloglog;
mod kept;
pub(crate) mod name;
pub(crate) mod part;
pub(crate) mod place;
pub(crate) mod state;
pub(crate) mod stream;
pub(crate) mod stream_id;
pub(crate) mod sum;
pub(crate) mod timeline;
pub(crate) mod totals;
