//! The stored form of keys: record keys, fields, counters and deadlines.
//!
//! `place.rs` has the record keys, and `name.rs` their abbreviation, which exists from level 5. The records have these
//! fields:
//!
//! | record | fields |
//! |---|---|
//! | head | all that are described below |
//! | hash field | unnamed, `totals`, `marks`, `floats`, `float-marks` |
//! | list element | unnamed |
//! | set element | unnamed, with an empty value |
//! | sorted-set element | unnamed, with the score as text; `floats`, `float-marks`, `greatest`, `least` |
//! | stream element | unnamed, `state` |
//!
//! # Plain fields
//!
//! - The unnamed field holds a string.
//! - The markers `/type`, `/type/set`, `/type/set/list`, `/type/set/list/zset` and `/type/set/list/zset/stream` hold
//!   the texts `hash`, `set`, `list`, `zset` and `stream`. From level 5, the word `hidden` and a space precede the text
//!   of a dormant marker.
//! - `registers` holds HyperLogLogs in the string format of Redis.
//! - `name` holds the whole name of an abbreviated element. The record key has the name's BLAKE3 hash in lower case.
//! - `greatest` and `least` hold empty values, from level 10. Each has the dot of a score that `ZADD GT` or `ZADD LT` wrote.
//!
//! # Encoded fields
//!
//! Each sibling of these fields is a version (1 byte: 1) and a value in postcard:
//!
//! - `totals` has a `Total<i128>`.
//! - `marks` has a sequence of `Mark<i128>`. The newest mark of an origin applies if its seq is at least the `start` of
//!   the total.
//! - `floats` and `float-marks` have the same, but each sum is a string: a decimal number without an exponent.
//! - `ttl` has the `Ttl`, the `Details` and the `Writers` of `timeline.rs`. The greatest deadline stands for none, and
//!   `at_ms` is the time of the write. The writers include the write's own server since 0.9.
//! - `passed` has a sequence of `Passed`. Values up to the cutoff are hidden, unless the deadline is extended.
//! - `kept` has the deadline. Since 0.5, from level 4, the time of the write follows. From level 8, `true` follows if
//!   the server has reset greater timestamps.
//! - `ended` has an `Ended`, from level 9.
//!
//! # Streams
//!
//! `stream.rs` has the keys and the types of a stream's elements. In a key, an id is two big-endian `u64`, and the
//! length of a name is a big-endian `u32`. An entry has one item in the unnamed field. The other elements have the
//! field `state`, each of whose siblings is one or more items. Several items merge as follows:
//!
//! | element | result |
//! |---|---|
//! | metadata, consumer | the maximum of each field |
//! | entry | a conflict |
//! | start of a group | the least item |
//! | progress of a group | the maximum of each field, among the items whose start applies |
//! | pending entry | the greatest item |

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
pub(crate) mod scores;
pub(crate) mod state;
pub(crate) mod stream;
pub(crate) mod stream_id;
pub(crate) mod sum;
pub(crate) mod timeline;
pub(crate) mod totals;
