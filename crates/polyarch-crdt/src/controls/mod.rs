//! What a write does to a document, as guards and history see it.
//!
//! - `transition` has the document before and after a write, and `difference` compares the two.
//! - `guard` is the language, with its `conditions`. `stored` is its encoding, and `mistakes` its checks.
//! - `verdict` decides a write, and evaluates conditions with `reading`.
//! - `changes` lists a write for a history.

mod changes;
mod conditions;
mod difference;
mod guard;
mod mistakes;
mod reading;
mod stored;
mod transition;
mod verdict;

pub use changes::{LargeValue, PathChange};
pub use guard::{Guard, ParsedGuard};
pub use mistakes::Probe;
pub use transition::{MergedValue, Transition};
