//! A stored record at the time of a read.

use std::borrow::Cow;

use polyarch_crdt::register::{Kind, Register};
use polyarch_crdt::{Dot, Field, Record, document, expiry};
use polyarch_model::api::response_size::bytes_of;
use polyarch_model::cluster::catalog::KeyspaceKind;

/// What a [`Renderer`](super::render::Renderer) needs of a record.
pub(crate) enum Readable<'r> {
    Register(Kind, Register<'r>),
    /// The visible part of any other record, and the write sets of its deadlines.
    Fields(Cow<'r, Record>, Vec<Dot>),
}

impl<'r> Readable<'r> {
    #[inline]
    pub(crate) fn new(kind: KeyspaceKind, stored: &'r Record, now_ms: u64) -> Self {
        match kind.of_register() {
            Some(kind) => Self::Register(kind, Register::at(stored, now_ms)),
            None => Self::Fields(stored.visible(now_ms), stored.expiry_dots()),
        }
    }

    /// Its size in a response.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Register(kind, register) => register.shown(*kind).map(|value| value.value.len()).sum(),
            Self::Fields(visible, _) => bytes_of(visible),
        }
    }

    /// Whether it has no value. A document that has only remnants is not absent.
    pub(crate) fn is_absent(&self) -> bool {
        match self {
            Self::Register(_, register) => register.is_absent(),
            Self::Fields(visible, _) => expiry::deadline(visible, 0).is_none(),
        }
    }

    /// Whether a field has different values.
    pub(crate) fn is_contested(&self) -> bool {
        match self {
            Self::Register(_, register) => {
                let mut values = register.values();
                values.next().is_some_and(|first| values.any(|other| other.value != first.value))
            }
            Self::Fields(visible, _) => {
                let differs = |field: &Field| field.is_in_conflict() && !document::have_one_value(field.siblings());
                visible.fields().iter().any(differs)
            }
        }
    }
}
