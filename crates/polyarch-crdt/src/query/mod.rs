//! Conditions on the content of documents, and the order of their values.

mod filter;
mod order;
mod path;

pub use filter::{CONDITIONS_MAX, Condition, Filter, Operator, QueryError, Test};
pub use order::{ABSENT, key_len, order_key, successor};
pub use path::{Document, QueryPath};
