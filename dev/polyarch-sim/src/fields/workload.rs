//! The actions of a history. Each seed enables other kinds.

use polyarch_crdt::decimal::Decimal;
use polyarch_crdt::totals::Amount;
use serde_json::{Map, Value, json};

use crate::rng::Rng;

#[derive(Debug, Clone)]
pub(super) enum Action {
    /// Changes a member of the root.
    Edit(&'static str, Edit),
    /// Writes a member of the root again in a resolution, as `merge convert` does.
    Rewrite(&'static str),
    /// Patches a member of the root, or a member of that, with the value that was read.
    Patch(&'static str, Option<&'static str>),
    Delete,
    /// Removes the first remnant in a resolution.
    Discard,
    Expire,
    PassDeadline,
    Declare(usize),
    Sweep,
    Restart,
    Deliver(usize),
    Snapshot(usize),
}

#[derive(Debug, Clone)]
pub(super) enum Edit {
    Put(Option<Value>),
    Add(Value),
    Member(&'static str, Option<Value>),
    /// Adds a tag, or removes it if it is there.
    Tag(&'static str),
    Item(&'static str, ItemEdit),
}

#[derive(Debug, Clone, Copy)]
pub(super) enum ItemEdit {
    /// Inserts the item, or removes it if it is there.
    Toggle(usize),
    /// Inserts the item even if it is there.
    Twin(usize),
    Move(usize),
    Quantity(u64),
    Note(u64),
    /// Removes all members except the id.
    Strip,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Add,
    Set,
    Order,
    Item,
    Shape,
    Tag,
    Delete,
    Sweep,
    Restart,
    Declare,
    Rewrite,
    Review,
    Deadline,
    AddressMember,
    Address,
}

pub(super) struct Workload {
    kinds: Vec<Kind>,
    schemas: &'static [usize],
    pub(super) has_deadline: bool,
}

impl Workload {
    pub(super) fn draw(seed: u64, rng: &mut Rng) -> Self {
        use Kind::{
            Add, Address, AddressMember, Deadline, Declare, Delete, Item, Order, Restart, Review, Rewrite, Set, Shape,
            Sweep, Tag,
        };
        let all: [&[usize]; 6] =
            [&[1, 0, 1, 2], &[3, 0, 1, 3, 6], &[4, 1, 2, 4, 5], &[5, 0, 4, 5, 6], &[1, 0, 1, 2], &[6, 0, 3, 5]];
        let schemas = all[(seed % 6) as usize];
        let mut kinds =
            vec![Add, Set, Order, Item, Shape, Tag, Delete, Sweep, Restart, Declare, Rewrite, Review, Deadline];
        kinds.retain(|_| rng.chance(400));
        kinds.extend([one_of(rng, [Add, Order, Item]); 2]);
        if schemas[0] != 1 {
            kinds.extend([AddressMember, Address][..one_of(rng, [0, 1, 2, 2])].repeat(2));
        }
        Self { has_deadline: kinds.contains(&Deadline), kinds, schemas }
    }

    pub(super) fn first_schema(&self) -> usize {
        self.schemas[0]
    }

    pub(super) fn action(&self, rng: &mut Rng) -> Action {
        if rng.chance(400) {
            return if rng.chance(500) { Action::Deliver(rng.index(9)) } else { Action::Snapshot(rng.index(5)) };
        }
        let number = rng.below(99);
        let at = rng.index(4);
        let small = rng.between((1, 3));
        let name = one_of(rng, ["a", "b", "c", "d"]);
        let member = one_of(rng, ["n", "tags", "items"]);
        match self.kinds[rng.index(self.kinds.len())] {
            Kind::Add => Action::Edit("n", Edit::Add(one_of(rng, [json!(-1), json!(3), json!(0.1)]))),
            Kind::Set => Action::Edit("n", Edit::Put(Some(json!(number)))),
            Kind::Order => {
                let (toggle, moved) = (ItemEdit::Toggle(at), ItemEdit::Move(at));
                Action::Edit(
                    "items",
                    Edit::Item(name, one_of(rng, [toggle, toggle, moved, moved, moved, ItemEdit::Twin(at)])),
                )
            }
            Kind::Item => {
                let quantity = ItemEdit::Quantity(small);
                let edit =
                    one_of(rng, [ItemEdit::Toggle(at), quantity, quantity, ItemEdit::Note(small), ItemEdit::Strip]);
                Action::Edit("items", Edit::Item(one_of(rng, ["a", "b"]), edit))
            }
            Kind::Shape => {
                Action::Edit(member, Edit::Put(one_of(rng, [None, None, Some(json!("text")), Some(json!({"x": 1}))])))
            }
            Kind::Tag => Action::Edit("tags", Edit::Tag(name)),
            Kind::Delete => Action::Delete,
            Kind::Sweep => Action::Sweep,
            Kind::Restart => Action::Restart,
            Kind::Declare => Action::Declare(self.schemas[rng.index(self.schemas.len())]),
            Kind::Rewrite => Action::Rewrite(one_of(rng, [member, "addr"])),
            Kind::Review => {
                one_of(rng, [Action::Discard, Action::Patch(member, None), Action::Patch("addr", Some("city"))])
            }
            Kind::Deadline => one_of(rng, [Action::Expire, Action::Expire, Action::PassDeadline]),
            Kind::AddressMember => Action::Edit(
                "addr",
                Edit::Member(one_of(rng, ["street", "city"]), one_of(rng, [None, Some(json!(number))])),
            ),
            Kind::Address => {
                let values = [Some(paris()), Some(json!({"street": 1})), Some(json!({})), Some(json!("text")), None];
                let put = Edit::Put(one_of(rng, values));
                Action::Edit(
                    "addr",
                    one_of(
                        rng,
                        [Edit::Member("street", Some(json!("Appia"))), Edit::Member("city", Some(json!("Rome"))), put],
                    ),
                )
            }
        }
    }
}

pub(super) fn paris() -> Value {
    json!({"street": "Cler", "city": "Paris"})
}

impl Edit {
    /// The member that the application writes.
    pub(super) fn perform(&self, old: Option<&Value>) -> Option<Value> {
        let mut items = old.and_then(Value::as_array).cloned().unwrap_or_default();
        match self {
            Self::Put(value) => return value.clone(),
            Self::Add(amount) => return Some(Value::Number(decimal(old).plus(&decimal(Some(amount))).to_json())),
            Self::Member(name, value) => {
                let mut members: Map<String, Value> = old.and_then(Value::as_object).cloned().unwrap_or_default();
                members.remove(*name);
                members.extend(value.clone().map(|value| ((*name).to_owned(), value)));
                return Some(Value::Object(members));
            }
            Self::Tag(tag) if items.contains(&json!(tag)) => items.retain(|other| other != tag),
            Self::Tag(tag) => items.push(json!(tag)),
            Self::Item(id, edit) => {
                let found = items.iter().position(|item| item_id(item) == *id);
                match (*edit, found) {
                    (ItemEdit::Twin(at), _) | (ItemEdit::Toggle(at), None) => {
                        items.insert(at.min(items.len()), json!({"id": id, "sku": id, "qty": 1, "note": "new"}));
                    }
                    (_, None) => return old.cloned(),
                    (ItemEdit::Toggle(_), Some(found)) => _ = items.remove(found),
                    (ItemEdit::Move(at), Some(found)) => {
                        let item = items.remove(found);
                        items.insert(at.min(items.len()), item);
                    }
                    (ItemEdit::Quantity(amount), Some(found)) => {
                        items[found]["qty"] = Self::Add(json!(amount)).perform(items[found].get("qty"))?;
                    }
                    (ItemEdit::Note(note), Some(found)) => items[found]["note"] = json!(note),
                    (ItemEdit::Strip, Some(found)) => items[found] = json!({"id": id}),
                }
            }
        }
        Some(Value::Array(items))
    }
}

/// 0 for anything that is not a number.
pub(super) fn decimal(value: Option<&Value>) -> Decimal {
    value.and_then(Value::as_number).map(Decimal::of_json).unwrap_or_default()
}

fn item_id(item: &Value) -> &str {
    item["id"].as_str().or(item["sku"].as_str()).unwrap_or_default()
}

/// The ids of a document's items, in order.
pub(super) fn item_ids(document: Option<&Value>) -> Vec<String> {
    let items = document.and_then(|document| document["items"].as_array());
    items.into_iter().flatten().map(|item| item_id(item).to_owned()).collect()
}

fn one_of<T, const N: usize>(rng: &mut Rng, choices: [T; N]) -> T {
    choices.into_iter().nth(rng.index(N)).expect("the index is in range")
}
