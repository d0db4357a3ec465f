//! The values that a key had before its first reverted write.

use polyarch_crdt::document::{Required, sums};
use polyarch_crdt::expiry::NEVER;
use polyarch_crdt::{FieldPath, Record, Sibling, counter, document, lww};
use polyarch_model::api::{RecordView, SiblingView};
use polyarch_model::model::keyspace::split_element;
use polyarch_redis::{Invocation, Transaction, Value};

use crate::cell::Form;
use crate::key::{KeyHistory, Records};

impl KeyHistory {
    /// Runs reads on a Redis database that has only the old value of this key.
    pub fn read_old(&self, commands: Vec<Invocation>) -> Vec<Value> {
        let mut transaction = Transaction::read_only(self.mistake_ms.unwrap_or(0));
        let run = |mut command| {
            let Ok(reply) = transaction.run(Records { history: self, version: |cell| &cell.old }, &mut command);
            reply
        };
        commands.into_iter().map(run).collect()
    }

    /// The old value of any other key, with its deadline in Unix milliseconds. A set has one for each element.
    pub fn old_values(&self, required: &Required) -> impl Iterator<Item = (RecordView, Option<u64>)> {
        let at_ms = self.mistake_ms.unwrap_or(0);
        self.cells.iter().filter_map(move |(record_key, cell)| {
            let siblings = shown(self.form, record_key, &cell.old.visible(at_ms), required)?;
            let siblings =
                siblings.into_iter().map(|Sibling { dot, hlc, value }| SiblingView { dot, hlc, value }).collect();
            let deadline_ms = self.form.deadline(&cell.old, at_ms).filter(|deadline_ms| *deadline_ms != NEVER);
            Some((RecordView { siblings, context: None }, deadline_ms))
        })
    }
}

fn shown(form: Form, record_key: &[u8], record: &Record, required: &Required) -> Option<Vec<Sibling>> {
    let siblings = record.siblings(&FieldPath::opaque());
    let sibling = match form {
        Form::Mv => return (!siblings.is_empty()).then(|| siblings.to_vec()),
        Form::Counter => counter::shown(record)?,
        Form::Set => Sibling { value: split_element(record_key)?.1.to_vec().into(), ..lww(siblings)?.clone() },
        Form::Doc => {
            let show = |record: &Record| document::show(record, |_, siblings| document::latest(siblings));
            // A document that was only a remnant has no other old value.
            let shown = show(&required.split(record).kept).or_else(|| show(&sums::folded(record).0))?;
            Sibling { hlc: shown.last.0, dot: shown.last.1, value: document::text(&shown.value) }
        }
        Form::Lww | Form::Redis => lww(siblings)?.clone(),
    };
    Some(vec![sibling])
}
