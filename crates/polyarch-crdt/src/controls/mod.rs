//! What a write does to a document, as guards and history see it.

mod changes;
mod guard;
mod transition;

pub use changes::{LargeValue, PathChange};
pub use guard::{Guard, ParsedGuard};
pub use transition::Transition;
