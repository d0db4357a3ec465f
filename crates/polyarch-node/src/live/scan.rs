//! A scan of the selected keys, in their order.

use bytes::Bytes;
use polyarch_model::api::Refusal;

use super::reader::KeyReader;
use super::selection::Selection;

#[derive(Default)]
pub(super) struct Scan {
    /// The index in [`Selection::granted`].
    prefix: usize,
    after: Option<Bytes>,
}

impl Scan {
    /// Begins after a key, which comes from the client and need not be granted.
    pub(super) fn after(selection: &Selection, key: &Bytes) -> Self {
        let prefix = selection.granted.partition_point(|prefix| prefix < key && !key.starts_with(prefix));
        Self { prefix, after: selection.contains(key).then(|| key.clone()) }
    }

    pub(super) fn is_done(&self, selection: &Selection) -> bool {
        self.prefix >= selection.granted.len()
    }

    /// Returns the next keys, which can be none before the end.
    pub(super) fn step(&mut self, reader: &KeyReader<'_>) -> Result<Vec<Bytes>, Refusal> {
        self.advance(reader.selection, |prefix, after| reader.keys(prefix, after))
    }

    /// Like [`Scan::step`], but it can omit absent keys.
    pub(super) fn step_over_absent(&mut self, reader: &KeyReader<'_>) -> Result<Vec<Bytes>, Refusal> {
        self.advance(reader.selection, |prefix, after| reader.present_keys(prefix, after))
    }

    fn advance(
        &mut self,
        selection: &Selection,
        read: impl FnOnce(&Bytes, Option<&[u8]>) -> Result<(Vec<Bytes>, Option<Bytes>), Refusal>,
    ) -> Result<Vec<Bytes>, Refusal> {
        let Some(prefix) = selection.granted.get(self.prefix) else { return Ok(Vec::new()) };
        let (keys, next) = read(prefix, self.after.as_deref())?;
        self.after = next;
        self.prefix += usize::from(self.after.is_none());
        Ok(keys)
    }
}
