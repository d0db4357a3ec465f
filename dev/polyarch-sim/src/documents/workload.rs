//! The reads and requests of the clients.

use polyarch_crdt::document::{self, Directive, FieldEdit, sums};
use polyarch_crdt::{CausalContext, FieldPath, Record, SealedContext, Sibling};
use polyarch_model::api::Supersede;
use polyarch_model::api::admin::Command;
use polyarch_model::api::conflict::{ReviewAction, ReviewRequest};
use polyarch_model::api::edit::{Action, Edit};
use polyarch_model::cluster::catalog::{Catalog, FieldRule};
use polyarch_model::model::keyspace::RecordKey;
use polyarch_protocol::{Input, RequestTag, context_scope};
use serde_json::{Value, json};

use super::no_write_is_lost_silently::Contested;
use crate::client_history::DOC;
use crate::registers::{FieldKey, Registers, Shown};
use crate::rng::Rng;

pub(crate) const KEYS: [&str; 2] = ["k0", "k1"];
const FORMS: [(&str, &str); 5] =
    [("/n", "@sum"), ("/tags", "@set"), ("/items", "@list:id"), ("/items/*/qty", "@sum"), ("/address", "@whole")];
/// How long a command may wait for other members.
const TIMEOUT_MS: u32 = 2_000;

/// What a client has read.
#[derive(Clone)]
pub(crate) struct Read {
    key: &'static str,
    context: SealedContext,
    document: Value,
    pub(crate) contested: Contested,
}

pub(super) fn record_of(registers: &Registers, key: &RecordKey) -> Record {
    let mut record = Record::default();
    for place in registers.live_places().filter(|place| place.key == *key) {
        let siblings = registers.live(place).into_iter().map(|Shown { dot, hlc, value }| Sibling { dot, hlc, value });
        record.add_siblings(&place.field, siblings);
    }
    record
}

pub(crate) fn command(tag: RequestTag, rng: &mut Rng) -> Input {
    let keyspace = DOC.to_owned();
    let (pattern, form) = FORMS[rng.index(FORMS.len())];
    let command = match rng.below(10) {
        0 => Command::UnassignRule { keyspace, pattern: pattern.to_owned() },
        1 => Command::Require { keyspace, members: vec!["/items/*/id".to_owned()] },
        _ => Command::AssignRule { keyspace, assignment: FieldRule::new(pattern.to_owned(), form.to_owned()) },
    };
    Input::Administer(tag, command, TIMEOUT_MS)
}

impl Read {
    pub(crate) fn of(
        cluster_id: [u8; 16],
        catalog: &Catalog,
        registers: &Registers,
        key: &'static str,
    ) -> Option<Self> {
        let (keyspace, _) = catalog.keyspace(DOC)?;
        let record_key = RecordKey::new(keyspace, key.as_bytes());
        let record = record_of(registers, &record_key);
        let declarations = catalog.declarations(keyspace);
        let split = declarations.required.split(&record);
        let shown = document::show(&split.kept, |_, siblings| document::latest(siblings));
        let context = CausalContext::of(&record).with_read(declarations, &record, &split, shown.as_ref());
        let context = context.seal(catalog.cluster_keys().sealing()?, &context_scope(&cluster_id, &record_key));
        let mut contested = Contested::new();
        let omitted = split.remnants.iter().flat_map(|remnant| remnant.values.fields());
        for field in document::conflicting(&split.kept).chain(omitted) {
            let place = FieldKey { key: record_key.clone(), field: field.path().clone() };
            contested.extend(field.siblings().iter().map(|sibling| (place.clone(), sibling.dot)));
        }
        Some(Self { key, context, document: shown.map_or(json!({}), |shown| shown.value), contested })
    }

    /// A write with the context of this read.
    pub(crate) fn request(&self, tag: RequestTag, rng: &mut Rng) -> Input {
        let conflicts: Vec<&FieldPath> = self.contested.iter().map(|(place, _)| &place.field).collect();
        let (name, value) = member(rng);
        let action = match rng.below(100) {
            0..25 if !conflicts.is_empty() => {
                let put = rng.chance(400).then(|| rng.below(9).to_string().into());
                return self.review(tag, FieldEdit { path: conflicts[rng.index(conflicts.len())].clone(), put });
            }
            25..30 => return self.review(tag, Directive::Convert { is_forced: true }.into()),
            30..33 => Action::Delete,
            33..43 => {
                let addition = FieldEdit { path: sums::totals_field("/n"), put: Some("1".into()) };
                Action::SetFields(vec![addition, Directive::Default { path: "/n", text: b"10" }.into()])
            }
            43..65 => Action::Patch(document::text(&json!({name: value}))),
            _ => {
                let mut members = self.document.as_object().cloned().unwrap_or_default();
                members.insert(name.to_owned(), value);
                Action::Put(document::text(&members.into()))
            }
        };
        let supersede = Supersede::Shown(self.context.clone());
        Input::Edit(tag, vec![Edit { keyspace: DOC.to_owned(), key: self.key.into(), action, supersede }], None)
    }

    fn review(&self, tag: RequestTag, edit: FieldEdit) -> Input {
        let supersede = Supersede::Shown(self.context.clone());
        let action = ReviewAction::Resolve { action: Action::SetFields(vec![edit]), supersede };
        Input::Review(
            tag,
            "reviewer".to_owned(),
            ReviewRequest { keyspace: DOC.to_owned(), key: self.key.into(), action },
        )
    }
}

/// A member, mostly in the shape that its declaration expects.
fn member(rng: &mut Rng) -> (&'static str, Value) {
    let name = ["n", "tags", "items", "address", "phone", "phone"][rng.index(6)];
    let value = match name {
        _ if rng.chance(200) => shape(rng, 2),
        "n" => json!(rng.below(100)),
        "tags" => json!([rng.below(3), rng.below(3)]),
        "items" => json!([{"id": rng.below(2), "qty": rng.below(5)}, {"id": 2 + rng.below(2), "note": shape(rng, 1)}]),
        _ => shape(rng, 2),
    };
    (name, value)
}

fn shape(rng: &mut Rng, depth: u32) -> Value {
    match rng.below(8) {
        0..3 if depth > 0 => json!({["home", "work"][rng.index(2)]: shape(rng, depth - 1)}),
        3 if depth > 0 => json!({"home": shape(rng, depth - 1), "work": shape(rng, depth - 1)}),
        4 => Value::Null,
        _ => json!(format!("555-{}", rng.below(100))),
    }
}
