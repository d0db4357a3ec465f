//! The records of a keyspace as queries and indexes see them.

use polyarch_crdt::document::InPlace;
use polyarch_crdt::query::{Document, DocumentSource, Evaluation, STEPS_MAX, Steps};
use polyarch_crdt::{FieldPath, Record, Sibling, expiry};
use polyarch_model::api::Refusal;
use polyarch_model::api::query::QueryFault;
use polyarch_model::stored::StoredRecord;
use serde_json::Value;

use crate::source::Source;

/// The documents in the records of a source.
#[derive(Clone, Copy)]
pub struct Documents<'a> {
    source: &'a dyn Source,
}

impl<'a> Documents<'a> {
    /// The documents of a source.
    pub fn of(source: &'a dyn Source) -> Self {
        Self { source }
    }

    /// Inspects a record that has no expired values.
    ///
    /// # Errors
    /// If that takes too many steps.
    pub fn inspect<T>(
        self,
        key: &[u8],
        visible: &Record,
        inspect: impl FnOnce(&Evaluation<'_>) -> T,
    ) -> Result<T, Refusal> {
        self.decoded(visible, |document| evaluate(key, document, inspect))
    }

    fn decoded<T>(self, visible: &Record, inspect: impl FnOnce(DocumentSource<'_>) -> T) -> T {
        let kept = &self.source.declarations().required.split(visible).kept;
        inspect(DocumentSource::Decoded(Document { kept, merge: &self.merge() }))
    }

    /// Inspects a record as it is at `now_ms`. If that decodes it, it stays decoded.
    pub(crate) fn inspect_stored<T>(
        self,
        key: &[u8],
        stored: &mut StoredRecord,
        now_ms: u64,
        inspect: impl FnOnce(&Evaluation<'_>) -> T,
    ) -> Result<T, Refusal> {
        if let Some(document) = self.in_place(stored) {
            return evaluate(key, DocumentSource::InPlace(&document, &self.merge()), inspect);
        }
        let record = self.source.decode(key, stored)?;
        let result = self.inspect(key, &record.visible(now_ms), inspect);
        *stored = StoredRecord::Decoded(record);
        result
    }

    /// Inspects a record before and after each of its deadlines, and returns whether it has any.
    pub(crate) fn inspect_always(
        self,
        key: &[u8],
        stored: &StoredRecord,
        mut inspect: impl FnMut(DocumentSource<'_>),
    ) -> Result<bool, Refusal> {
        if let Some(document) = self.in_place(stored) {
            inspect(DocumentSource::InPlace(&document, &self.merge()));
            return Ok(false);
        }
        let record = self.source.decode(key, stored)?;
        let mut time_ms = 0;
        while time_ms != expiry::NEVER {
            self.decoded(&record.visible(time_ms), &mut inspect);
            time_ms = if record.has_expiry() { expiry::next_deadline(&record, time_ms) } else { expiry::NEVER };
        }
        Ok(record.has_expiry())
    }

    fn in_place<'r>(self, stored: &'r StoredRecord) -> Option<InPlace<'r>> {
        InPlace::new(stored.postcard()?, &self.source.declarations().required)
    }

    fn merge(self) -> impl Fn(&FieldPath, &[Sibling]) -> Value {
        move |path, siblings| self.source.merge(path, siblings)
    }
}

fn evaluate<T>(
    key: &[u8],
    document: DocumentSource<'_>,
    inspect: impl FnOnce(&Evaluation<'_>) -> T,
) -> Result<T, Refusal> {
    let evaluation = Evaluation::new(document, STEPS_MAX);
    let result = inspect(&evaluation);
    check_steps(key, evaluation.steps()).map(|()| result)
}

/// Fails if the work on the document with this key was cut short.
pub(crate) fn check_steps(key: &[u8], steps: &Steps) -> Result<(), Refusal> {
    if !steps.is_exceeded() {
        return Ok(());
    }
    Err(QueryFault::Limit.refusal(format_args!(
        "the query needs more than {STEPS_MAX} steps for the document `{:.200}`; use fewer conditions, fields or \
         defaults below `*`, or split the document",
        String::from_utf8_lossy(key).escape_debug().to_string()
    )))
}
