//! The check whether new types affect a copy. A type changes only the reads of documents that have its field.

use bytes::Bytes;
use polyarch_crdt::Field;
use polyarch_model::api::Refusal;

use super::reader::KeyReader;
use super::scan::Scan;
use super::selection::Selection;

/// A search of the selected documents for the names of newly typed members, at any depth.
#[derive(Default)]
pub(super) struct NewTypes {
    names: Vec<String>,
    scan: Scan,
}

impl NewTypes {
    pub(super) fn is_empty(&self) -> bool {
        self.names.is_empty()
    }

    /// Adds a pattern, and starts the search again. Returns false if its type may affect the copy in any case.
    pub(super) fn add(&mut self, pattern: &str, selection: &Selection) -> bool {
        let Some(name) = pattern.rsplit('/').find(|name| is_searchable(name)) else { return false };
        self.names.push(name.to_owned());
        self.scan = Scan::default();
        let is_tested =
            selection.filter().is_some_and(|filter| filter.has_test(&|path, _| has_name(path.as_str(), name)));
        !is_tested && selection.limited.is_none()
    }

    /// Searches the next documents, except for those that the client receives again anyway.
    ///
    /// # Errors
    /// [`Refusal::WatchGap`] if a document has one of the names.
    pub(super) fn step(&mut self, reader: &KeyReader<'_>, is_pending: impl Fn(&Bytes) -> bool) -> Result<(), Refusal> {
        for key in self.scan.step(reader)? {
            if !is_pending(&key) && reader.record(&key)?.fields().iter().any(|field| self.is_in(field)) {
                return Err(Refusal::WatchGap);
            }
        }
        if self.scan.is_done(reader.selection) {
            self.names.clear();
        }
        Ok(())
    }

    fn is_in(&self, field: &Field) -> bool {
        let is_name = |text: &[u8]| self.names.iter().any(|name| name.as_bytes() == text);
        let mut containers = field.siblings().iter().filter(|sibling| !sibling.value.starts_with(b"\""));
        self.names.iter().any(|name| has_name(field.path().as_str(), name))
            || containers.any(|sibling| sibling.value.split(|byte| *byte == b'"').any(is_name))
    }
}

fn has_name(path: &str, name: &str) -> bool {
    path.split('/').any(|part| part == name)
}

/// Whether a part of a pattern can only be a member, and has the same spelling in a path and in JSON.
fn is_searchable(name: &str) -> bool {
    !name.bytes().all(|byte| byte.is_ascii_digit())
        && !name.bytes().any(|byte| matches!(byte, ..b' ' | b'*' | b'~' | b'"' | b'\\'))
}
