//! Documents and their edits, as JSON text.

use polyarch_crdt::document::{self, Basis, Declarations, Directive, Draft, FieldEdit, Operation, WritingNode, latest};
use polyarch_crdt::merge::{MergeRules, Merged};
use polyarch_crdt::{AppliedSet, CausalContext, Dot, FieldChange, Hlc, Origin, Record};
use serde_json::{Map, Value};

/// The maximum number of changes to a document. Each adds state that the next one has to examine.
const CHANGES_MAX: usize = 64;

/// Each line of an input is a byte that selects the operation, followed by JSON. A put that replaces all held values
/// reads back equal, whatever other writers left. A patch follows RFC 7396. Every built-in rule gives a result for
/// concurrent writes.
pub fn documents(data: &[u8]) {
    run(data, Declarations::NONE);
}

/// The same operations with every declared form. Each printed document equals the assembled one, has its required
/// fields, and can be written back without a change.
pub fn declared_forms(data: &[u8]) {
    let mut declarations = Declarations::NONE;
    let forms = [("/n", "@sum"), ("/s", "@set"), ("/l", "@list:i"), ("/*/*/n", "@sum"), ("/w", "@whole")];
    declarations.forms = forms.iter().filter_map(|(path, form)| path.parse().ok().zip(form.parse().ok())).collect();
    declarations.required = std::iter::once("/r/i".to_owned()).collect();
    run(data, declarations);
}

fn run(data: &[u8], declarations: Declarations) {
    let mut writer = Writer { declarations, ..Writer::default() };
    for line in data.split(|byte| *byte == b'\n').take(CHANGES_MAX) {
        let Some((how, text)) = line.split_first() else { continue };
        let Ok(value) = document::parse(text) else { continue };
        match how % 8 {
            0 => writer.put(&value),
            1 => writer.patch(&value),
            2 => writer.write_over_what_was_shown(Operation::Put(&value)),
            3 => writer.look(),
            4 => writer.write_over_what_was_shown(Operation::Fields(&field_edits(&value))),
            5 => writer.write_over_what_was_shown(Operation::Resolve(&field_edits(&value))),
            6 => writer.write_over_what_was_shown(Operation::Patch(&value)),
            _ => _ = writer.write(Operation::Convert(&[Directive::Convert { is_forced: true }.into()]), Basis::Held),
        }
    }
    writer.look();
    let rules = MergeRules::default();
    for field in writer.record.fields() {
        for rule in rules.names().filter_map(|name| rules.rule(name)) {
            let _ = Merged::of(field.path(), field.siblings(), Some(&**rule));
        }
    }
}

#[derive(Default)]
struct Writer {
    declarations: Declarations,
    record: Record,
    applied: AppliedSet,
    /// The context that a client has read and retained.
    seen: CausalContext,
    /// Whether the last writer had seen all values.
    is_settled: bool,
}

impl Writer {
    fn shown(&self) -> Option<Value> {
        let kept = self.declarations.required.split(&self.record).kept;
        document::show(&kept, |_, siblings| latest(siblings)).map(|shown| shown.value)
    }

    fn put(&mut self, value: &Value) {
        if self.write(Operation::Put(value), Basis::Held) && self.declarations.is_empty() {
            assert_eq!(self.shown().map(document::normalized), Some(document::normalized(value.clone())));
            self.is_settled = true;
        }
    }

    fn patch(&mut self, patch: &Value) {
        let before = self.shown().unwrap_or_default();
        if self.write(Operation::Patch(patch), Basis::Held) && self.is_settled {
            assert_eq!(self.shown(), Some(patched(before, patch)));
        }
    }

    fn write_over_what_was_shown(&mut self, operation: Operation<'_>) {
        self.write(operation, Basis::Context(&self.seen.clone()));
        self.is_settled = false;
    }

    fn look(&mut self) {
        let split = self.declarations.required.split(&self.record);
        let shown = document::show(&split.kept, |_, siblings| latest(siblings));
        self.seen = CausalContext::of(&self.record).with_read(&self.declarations, &self.record, &split, shown.as_ref());
        let Some(shown) = shown else { return };
        if let Some(printed) = document::print(&split.kept, |_, siblings| latest(siblings)) {
            assert_eq!(printed.text, document::text(&shown.value));
        }
        assert_eq!(self.declarations.required.missing("", &shown.value), None);
        let before = self.record.clone();
        self.write(Operation::Put(&shown.value), Basis::Context(&self.seen.clone()));
        assert_eq!(self.record, before);
    }

    /// Applies the operation if it is valid, and returns whether it was.
    fn write(&mut self, operation: Operation<'_>, basis: Basis<'_>) -> bool {
        let origin = Origin::new(1, 1);
        let dot = Dot::new(origin, self.applied.seq(origin) + 1);
        let node = WritingNode { declarations: &self.declarations, applied: &self.applied, dot, now_ms: dot.seq };
        let draft = Draft::new(node, &self.record, basis);
        let Ok(edits) = draft.edits(operation, &|_| false) else { return false };
        for write in draft.complete(&edits, draft.field_writes(&edits)) {
            let change = FieldChange { path: &write.path, supersedes: &write.supersedes, put: write.put.as_ref() };
            let _outcome = self.record.apply(dot, Hlc::new(dot.seq, 0), &change, &self.applied);
        }
        self.applied.add(dot);
        assert_eq!(self.record.validate(), Ok(()));
        true
    }
}

/// The names of an object are paths, including those of additions and directives. `null` removes a field.
fn field_edits(value: &Value) -> Vec<FieldEdit> {
    let members = value.as_object().into_iter().flatten();
    members
        .map(|(path, value)| FieldEdit {
            path: path.as_str().into(),
            put: (!value.is_null()).then(|| document::text(value)),
        })
        .collect()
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
