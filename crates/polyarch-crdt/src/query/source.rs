//! The two forms in which queries read a document.

use serde_json::Value;

use super::{Document, QueryPath, Steps};
use crate::document::{InPlace, Required};
use crate::{FieldPath, Sibling};

/// A document as reads see it.
#[derive(Clone, Copy)]
#[non_exhaustive]
pub enum DocumentSource<'a> {
    /// A decoded record.
    Decoded(Document<'a>),
    /// Stored bytes, and a function as in [`Document::merge`]. Only a member that needs merging or assembly is decoded.
    InPlace(&'a InPlace<'a>, &'a dyn Fn(&FieldPath, &[Sibling]) -> Value),
}

impl DocumentSource<'_> {
    /// Whether a read returns the document.
    pub fn exists(self) -> bool {
        match self {
            Self::Decoded(document) => document.exists(),
            Self::InPlace(..) => true,
        }
    }

    /// As [`QueryPath::values`].
    pub fn values(self, path: &QueryPath) -> Vec<Value> {
        let (depth, value) = self.stem_value(path);
        let mut values = Vec::new();
        path.any_from(depth, value.as_ref(), &Steps::up_to(usize::MAX), &mut |value| {
            values.push(value.clone());
            false
        });
        values
    }

    /// As [`QueryPath::stem_value`].
    pub(super) fn stem_value(self, path: &QueryPath) -> (usize, Option<Value>) {
        match self {
            Self::Decoded(document) => path.stem_value(document),
            Self::InPlace(stored, merge) => path.stem_value_of_leaf(stored).unwrap_or_else(|| {
                let member = stored.decode_member(path.first_member());
                path.stem_value(Document { kept: &Required::NONE.split(&member).kept, merge })
            }),
        }
    }
}
