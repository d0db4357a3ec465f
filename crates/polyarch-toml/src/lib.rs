//! Reading of the TOML files that users edit: the node configuration and the client profile.
//!
//! The node and the client share this crate so that both accept the same encodings and give the same explanations.

mod encoding;
mod explain;

pub use encoding::{read, read_from};
pub use explain::{Explanation, explain, path_problem};
