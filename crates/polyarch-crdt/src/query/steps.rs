//! The limit of a request's work on one document. It counts steps instead of time, so all nodes agree.

use std::cell::Cell;

use serde_json::Value;

use crate::document::ValueType;

/// The most steps of one request on one document. A step is about the visit of one value.
pub const STEPS_MAX: usize = 20_000_000;
/// The bytes that one step copies, compares or searches.
pub(super) const BYTES_PER_STEP: usize = 32;

/// The steps so far, and their limit.
#[derive(Debug)]
pub struct Steps {
    taken: Cell<usize>,
    max: usize,
}

impl Steps {
    /// No steps yet.
    pub fn up_to(max: usize) -> Self {
        Self { taken: Cell::new(0), max }
    }

    /// Counts steps, and returns whether the work can continue.
    pub fn take(&self, count: usize) -> bool {
        self.taken.set(self.taken.get().saturating_add(count));
        !self.is_exceeded()
    }

    /// The steps so far.
    pub fn taken(&self) -> usize {
        self.taken.get()
    }

    /// Whether work was left out, so that its result is invalid.
    pub fn is_exceeded(&self) -> bool {
        self.taken.get() > self.max
    }
}

/// The steps that parse or copy a value.
pub(super) fn of_value(value: &Value) -> usize {
    match value {
        Value::String(text) => 1 + text.len() / BYTES_PER_STEP,
        Value::Array(items) => 2 + items.iter().map(of_value).sum::<usize>(),
        Value::Object(members) => {
            6 + members.iter().map(|(name, member)| 1 + name.len() / BYTES_PER_STEP + of_value(member)).sum::<usize>()
        }
        _ => 1,
    }
}

/// The steps that compute the order key of a value.
pub(super) fn of_key(declared: Option<ValueType>, value: &Value) -> usize {
    match (declared, value) {
        (Some(ValueType::Text), Value::String(text)) if !text.is_ascii() => 8 + 3 * text.len(),
        (Some(ValueType::Number | ValueType::Integer), Value::Number(_)) => 12,
        (Some(ValueType::Number | ValueType::Integer | ValueType::Time), Value::String(text)) => 12 + text.len(),
        _ => 4 * of_value(value),
    }
}
