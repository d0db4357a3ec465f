//! The JSON that `import` and `batch` read.
//!
//! The `scanner` splits a file into values. `input` parses a record or a change, and `batch` a file of changes.
//! `redis` and `redis_stream` parse and write the lines of Redis keys.

mod batch;
mod duplicates;
pub(crate) mod input;
pub(crate) mod redis;
pub(crate) mod redis_stream;
pub(crate) mod scanner;

pub use batch::{LocatedStep, read_batch};
pub use duplicates::check_unique_names;
pub use input::{BatchChange, BatchStep, ImportRecord, ImportValue, context_of};
pub use redis::{RedisLine, RedisPage};
