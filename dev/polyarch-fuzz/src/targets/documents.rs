//! Documents and their edits, as JSON text.

use polyarch_crdt::document::{self, DocumentError, FieldEdit, field_writes, latest};
use polyarch_crdt::merge::{MergeRules, Merged};
use polyarch_crdt::{AppliedSet, CausalContext, Dot, FieldChange, Hlc, Origin, Record};
use serde_json::{Map, Value};

/// The maximum number of changes to a document. Each adds state that the next one has to examine.
const CHANGES_MAX: usize = 64;

/// Each line of an input is a byte that selects the operation, followed by JSON. A put that replaces all held values
/// reads back equal, whatever other writers left. A patch follows RFC 7396. Every built-in rule gives a result for
/// concurrent writes.
pub fn documents(data: &[u8]) {
    let mut writer = Writer::default();
    for line in data.split(|byte| *byte == b'\n').take(CHANGES_MAX) {
        let Some((how, text)) = line.split_first() else { continue };
        let Ok(value) = document::parse(text) else { continue };
        match how % 4 {
            0 => writer.put(&value),
            1 => writer.patch(&value),
            2 => writer.put_over_what_was_shown(&value),
            _ => writer.look(),
        }
    }
    let rules = MergeRules::default();
    for field in writer.record.fields() {
        for rule in rules.names().filter_map(|name| rules.rule(name)) {
            let _ = Merged::of(field.path(), field.siblings(), Some(&**rule));
        }
    }
}

#[derive(Default)]
struct Writer {
    record: Record,
    applied: AppliedSet,
    /// The context that a client has read and retained.
    seen: CausalContext,
    /// Whether the last writer had seen all values.
    is_settled: bool,
}

impl Writer {
    fn shown(&self) -> Option<Value> {
        document::show(&self.record, |_, siblings| latest(siblings)).map(|shown| shown.value)
    }

    fn put(&mut self, value: &Value) {
        let edits = document::replacing_held(&self.record, value);
        if self.write(edits, &CausalContext::of(&self.record)) {
            assert_eq!(self.shown().map(document::normalized), Some(document::normalized(value.clone())));
            self.is_settled = true;
        }
    }

    fn patch(&mut self, patch: &Value) {
        let before = self.shown().unwrap_or_default();
        let edits = document::patching(&self.record, patch);
        if self.write(edits, &CausalContext::of(&self.record)) && self.is_settled {
            assert_eq!(self.shown(), Some(patched(before, patch)));
        }
    }

    fn put_over_what_was_shown(&mut self, value: &Value) {
        let seen = self.seen.clone();
        self.write(document::replacing_shown(&seen, value), &seen);
        self.is_settled = false;
    }

    fn look(&mut self) {
        let context = CausalContext::of(&self.record);
        self.seen = match self.shown() {
            Some(shown) => context.with_document(&shown).expect("it was taken as a document"),
            None => context,
        };
    }

    /// Applies the edits if they are within the limits, and returns whether they were.
    fn write(&mut self, edits: Result<Vec<FieldEdit>, DocumentError>, seen: &CausalContext) -> bool {
        let Ok(edits) = edits else { return false };
        let origin = Origin::new(1, 1);
        let dot = Dot::new(origin, self.applied.seq(origin) + 1);
        for write in field_writes(edits, seen.fields()) {
            let change = FieldChange { path: &write.path, supersedes: &write.supersedes, put: write.put.as_ref() };
            let _outcome = self.record.apply(dot, Hlc::new(dot.seq, 0), &change, &self.applied);
        }
        self.applied.add(dot);
        assert_eq!(self.record.validate(), Ok(()));
        true
    }
}

/// The algorithm of RFC 7396, section 2.
fn patched(target: Value, patch: &Value) -> Value {
    let Value::Object(patch) = patch else { return patch.clone() };
    let mut target = if let Value::Object(target) = target { target } else { Map::new() };
    for (name, value) in patch {
        match value {
            Value::Null => drop(target.remove(name)),
            _ => {
                let of = target.get(name).cloned().unwrap_or_default();
                target.insert(name.clone(), patched(of, value));
            }
        }
    }
    Value::Object(target)
}
