//! Conditions on the content of documents, and the order of their values.

mod comparison;
mod filter;
pub(crate) mod instant;
mod order;
mod path;

pub use comparison::Test;
pub use filter::{CONDITIONS_MAX, Condition, Filter, Operator, QueryError};
pub use order::{ABSENT, key_len, kind, order_key, string_of_key, successor};
pub use path::{Document, QueryPath};
