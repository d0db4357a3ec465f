//! The work of one request on one document. Many conditions share its parsed values and its long order keys.
//!
//! Paths borrow values and defaults instead of copying them. After 16 lookups, or a large value, the document is parsed
//! once for all remaining paths. Expensive order keys, such as that of a long text, are kept.
//!
//! `tests/it/bounds.rs` of `polyarch-query` combines the limits at their maxima, and allows 200 MiB. Most of that is
//! the parsed document, if it consists of tiny objects.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::sync::LazyLock;

use serde_json::Value;

use super::steps::{self, BYTES_PER_STEP};
use super::{Document, DocumentSource, QueryPath, Steps};
use crate::Record;
use crate::document::ValueType;

/// After this many lookups of single members, or this many steps, the complete document is parsed once.
const LOOKUPS_MAX: usize = 16;
const LOOKUP_STEPS_MAX: usize = 4_096;
/// An order key is kept if it took this many steps.
const KEPT_STEPS_MIN: usize = 128;

/// The address of a value, and the type as which it is compared.
type KeyId = (*const Value, Option<ValueType>);

/// A document, and the steps that were spent on it. Once those exceed their limit, all results are invalid.
pub struct Evaluation<'a> {
    document: DocumentSource<'a>,
    steps: Steps,
    lookups: Cell<usize>,
    complete: OnceCell<Option<Value>>,
    keys: RefCell<BTreeMap<KeyId, Vec<u8>>>,
}

impl<'a> Evaluation<'a> {
    /// An evaluation that has read nothing yet.
    pub fn new(document: DocumentSource<'a>, steps_max: usize) -> Self {
        let steps = Steps::up_to(steps_max);
        Self { document, steps, lookups: Cell::new(0), complete: OnceCell::new(), keys: RefCell::default() }
    }

    /// The evaluation of a document as a read has returned it. Its steps have no limit.
    pub fn of_value(document: Value) -> Self {
        static EMPTY: LazyLock<Record> = LazyLock::new(Record::default);
        let source = DocumentSource::Decoded(Document { kept: &EMPTY, merge: &|_, _| Value::Null });
        Self { lookups: Cell::new(LOOKUPS_MAX), complete: Some(document).into(), ..Self::new(source, usize::MAX) }
    }

    /// Its steps.
    pub fn steps(&self) -> &Steps {
        &self.steps
    }

    /// Whether a read returns the document.
    pub fn exists(&self) -> bool {
        self.document.exists() || self.complete.get().is_some_and(Option::is_some)
    }

    /// Whether the document has a value at a path.
    pub fn has(&self, path: &QueryPath) -> bool {
        self.any(path, None, &mut |_| true)
    }

    /// Visits the values at a path until `is_found`. `element` restricts it to one visited value of a shorter path.
    pub fn any(
        &self,
        path: &QueryPath,
        element: Option<(&QueryPath, &Value)>,
        is_found: &mut dyn FnMut(&Value) -> bool,
    ) -> bool {
        if !self.steps.take(1 + path.as_str().len() / BYTES_PER_STEP) {
            return true;
        }
        if let Some((above, value)) = element {
            return path.any_from(above.names().len(), Some(value), &self.steps, is_found);
        }
        if self.lookups.get() == LOOKUPS_MAX || self.steps.taken() > LOOKUP_STEPS_MAX {
            let complete = self.complete.get_or_init(|| self.look_up(&QueryPath::root()).1);
            return path.any_from(0, complete.as_ref(), &self.steps, is_found);
        }
        self.lookups.set(self.lookups.get() + 1);
        let (depth, value) = self.look_up(path);
        let result = path.any_from(depth, value.as_ref(), &self.steps, is_found);
        // Other values will have these addresses.
        self.keys.borrow_mut().clear();
        result
    }

    /// Like [`Evaluation::any`], with the order key of each value. The path's defaults must outlive the evaluation.
    pub fn any_keyed(
        &self,
        path: &QueryPath,
        element: Option<(&QueryPath, &Value)>,
        is_found: &mut dyn FnMut(&Value, &[u8]) -> bool,
    ) -> bool {
        self.any(path, element, &mut |value| {
            let mut visit = |key: &[u8]| {
                !self.steps.take(2 + (key.len() + path.as_str().len()) / BYTES_PER_STEP) || is_found(value, key)
            };
            let id = (std::ptr::from_ref(value), path.value_type());
            if let Some(key) = self.keys.borrow().get(&id) {
                return visit(key);
            }
            let cost = steps::of_key(path.value_type(), value);
            if !self.steps.take(cost) {
                return true;
            }
            let key = path.key(value);
            let result = visit(&key);
            if cost >= KEPT_STEPS_MIN {
                self.steps.take(key.len() / 2);
                self.keys.borrow_mut().insert(id, key);
            }
            result
        })
    }

    fn look_up(&self, path: &QueryPath) -> (usize, Option<Value>) {
        let (depth, value) = self.document.stem_value(path);
        self.steps.take(value.as_ref().map_or(0, steps::of_value));
        (depth, value)
    }
}
