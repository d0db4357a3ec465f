//! Conditions on the content of documents, and the order of their values.

mod calendar;
mod comparison;
mod condition;
mod evaluation;
mod filter;
pub(crate) mod instant;
mod order;
mod parser;
mod path;
mod period;
mod screen;
mod source;
mod spelling;
mod steps;
pub(crate) mod text;
mod unlike;

pub use calendar::{Period, TIME_BYTES_MAX, Zone, unix_nanos};
pub use comparison::Test;
pub use condition::{Condition, Operator};
pub use evaluation::Evaluation;
pub use filter::{Filter, QueryError};
pub use order::typed_key;
pub use order::{ABSENT, key_len, kind, order_key, string_of_key, successor};
pub use parser::{CONDITIONS_MAX, Parser};
pub use path::{Document, Element, QueryPath};
pub use period::{Periods, is_period};
pub use screen::Screen;
pub use source::DocumentSource;
pub use spelling::{Spelling, amount_of_key, millionths_of_key};
pub use steps::{STEPS_MAX, Steps};
pub use text::{Argument, Expression, StringReading, json_or_string, split_quoted_path};
