//! Views of a key for clients that do not use Redis commands.

use std::ops::ControlFlow::{Break, Continue};

use bytes::Bytes;
use polyarch_crdt::expiry::NEVER;
use polyarch_crdt::{Dot, FieldPath, Record, Sibling};
use serde_json::json;

use crate::database::elements::Elements;
use crate::database::{Database, PAGE_RECORDS};
use crate::records::draft::Draft;
use crate::records::head::Head;
use crate::records::horizon::hides;
use crate::records::part::Part;
use crate::records::scores::{ScoreRule, winning_string};
use crate::types::as_text;
use crate::{Aborted, COLLECTIONS, CollectionType, KeyType, as_listed};

/// A view of a collection ends after this many elements or bytes.
const ELEMENTS_MAX: usize = 1_000;
const ELEMENT_BYTES_MAX: usize = 256 << 10;

/// A key as one value.
#[derive(Debug, Clone)]
pub struct Summary {
    /// The type, or `None` if the key is absent.
    pub of: Option<KeyType>,
    /// A record as an `lww` keyspace would have it. The value of a collection is JSON with the keys `type` and
    /// `truncated`, and one of `fields`, `members`, `elements` and `entries`.
    pub record: Record,
    /// Whether the head has concurrent values that differ.
    pub is_conflicting: bool,
    /// The write sets of the deadlines that apply to the key.
    pub expiry_dots: Vec<Dot>,
}

/// Stored values that contribute to a key.
#[derive(Debug, Clone)]
pub struct Component {
    /// Empty for the string, an [element](crate::Collection::path_of), `type` or `deadline`.
    pub path: FieldPath,
    /// How the values combine: `lww`, `sum`, `max` or `min`.
    pub rule: &'static str,
    /// The values, as text.
    pub siblings: Vec<Sibling>,
    /// The result, or `None` if another type hides it.
    pub result: Option<Bytes>,
}

impl Component {
    /// The path under which clients see the type markers of a key.
    pub const TYPE_PATH: &str = "type";

    fn shown_as(self, of: CollectionType) -> Self {
        let siblings = self.siblings.iter().map(|one| with_value(one, of.shown_value(one.value.clone()))).collect();
        Self { siblings, result: self.result.map(|value| of.shown_value(value)), ..self }
    }
}

impl Database<'_> {
    /// The deadline of a key, which may be [`NEVER`]. `None` if the key is absent.
    ///
    /// # Errors
    /// If the source fails.
    pub fn deadline(&mut self, key: &[u8]) -> Result<Option<u64>, Aborted> {
        self.head(key).map(|head| head.of.map(|_| head.deadline_ms))
    }

    /// When a deadline next removes the key or a part of it, which may be [`NEVER`]. `None` if the key is absent.
    ///
    /// # Errors
    /// If the source fails.
    pub fn next_expiry(&mut self, key: &[u8]) -> Result<Option<u64>, Aborted> {
        let head = self.head(key)?;
        let partial_ms = head.timeline.next_horizon_ms(self.now_ms());
        Ok(head.of.map(|_| head.deadline_ms.min(partial_ms.unwrap_or(NEVER))))
    }

    /// A stored record without its expired values. It is empty if the key is absent.
    ///
    /// # Errors
    /// If the source fails.
    pub fn unexpired(&mut self, key: &[u8], record: &Record) -> Result<Record, Aborted> {
        let head = self.head(key)?;
        Ok(if head.of.is_some() { unexpired(&head, record) } else { Record::default() })
    }

    /// Reads a key of any type as one value.
    ///
    /// # Errors
    /// If the source fails.
    pub fn summary(&mut self, key: &[u8]) -> Result<Summary, Aborted> {
        let (head, mut record) = (self.head(key)?, Record::default());
        if let Some(of) = head.of {
            let value = match of {
                KeyType::String => head.string().unwrap_or_default(),
                KeyType::Collection(of) => self.json(head.elements(of))?,
            };
            let writes = [of.part()].into_iter().chain(Part::INCREMENTS).flat_map(|part| head.draft.get(part));
            record.add_siblings(&FieldPath::opaque(), writes.map(|one| with_value(one, value.clone())));
        }
        let is_conflicting = as_listed(&unexpired(&head, head.draft.record())).contested().next().is_some();
        let expiry_dots = head.deadlines().map(|(sibling, _)| sibling.dot).collect();
        Ok(Summary { of: head.of, record, is_conflicting, expiry_dots })
    }

    /// Lists what is stored of a key, including hidden values. Of elements with values, it lists the first.
    ///
    /// # Errors
    /// If the source fails.
    pub fn explain(&mut self, key: &[u8]) -> Result<Vec<Component>, Aborted> {
        let head = self.head(key)?;
        let Some(of) = head.of else { return Ok(Vec::new()) };
        let mut components = cell(&FieldPath::opaque(), &head.draft, of == KeyType::String).to_vec();
        let siblings =
            COLLECTIONS.into_iter().flat_map(|of| head.draft.markers(of, head.timeline.horizon())).cloned().collect();
        let result = (of != KeyType::String).then(|| of.name().into());
        components.push(Component { path: Component::TYPE_PATH.into(), rule: "lww", siblings, result });
        let time = |ms: u64| Bytes::from(if ms == NEVER { "never".to_owned() } else { ms.to_string() });
        let siblings = head.deadlines().map(|(one, ms)| with_value(one, time(ms))).collect();
        components.push(Component {
            path: "deadline".into(),
            rule: "max",
            siblings,
            result: Some(time(head.deadline_ms)),
        });
        for collection in head.draft.collections().filter(|collection| collection.has_values()) {
            let (elements, _) = self.first_elements(head.elements(collection))?;
            let is_visible = of == KeyType::Collection(collection);
            let cells =
                elements.iter().flat_map(|(element, draft)| cell(&collection.path_of(element), draft, is_visible));
            components.extend(cells.map(|component| component.shown_as(collection)));
        }
        components.retain(|component| !component.siblings.is_empty());
        Ok(components)
    }

    fn json(&mut self, all: Elements<'_>) -> Result<Bytes, Aborted> {
        let of = all.of;
        let (elements, is_truncated) = self.first_elements(all)?;
        let texts = elements.iter().map(|(element, draft)| {
            (as_text(&of.shown_name(element)), as_text(&of.shown_value(draft.value().unwrap_or_default())))
        });
        let (name, content) = of.to_json(texts.collect());
        Ok(json!({ "type": of.name(), name: content, "truncated": is_truncated }).to_string().into())
    }

    /// The first elements with their stored names, and whether more follow.
    fn first_elements(&mut self, all: Elements<'_>) -> Result<(Vec<Element>, bool), Aborted> {
        let (mut elements, mut bytes, mut is_truncated) = (Vec::new(), 0, false);
        let prefix = all.of.shown_prefix();
        self.visit_elements(all, None, PAGE_RECORDS, |_, element, draft| {
            if !element.starts_with(prefix) {
                return Ok(if element < prefix { Continue(()) } else { Break(()) });
            }
            is_truncated = elements.len() >= ELEMENTS_MAX || bytes >= ELEMENT_BYTES_MAX;
            if is_truncated {
                return Ok(Break(()));
            }
            bytes += element.len() + draft.record().encoded_bytes();
            elements.push((all.stored_name(&element).into_owned().into(), draft.clone()));
            Ok(Continue(()))
        })?;
        Ok((elements, is_truncated))
    }
}

fn unexpired(head: &Head, record: &Record) -> Record {
    let is_written = |part: Part| part.is_content() || matches!(part, Part::Marker(_));
    let mut record = record.clone();
    record
        .retain_siblings(|path, one| !(Part::of(path).is_some_and(is_written) && hides(head.timeline.horizon(), one)));
    record
}

type Element = (Bytes, Draft);

/// The strings and the increments of a cell.
fn cell(path: &FieldPath, draft: &Draft, is_visible: bool) -> [Component; 2] {
    let strings = draft.get(Part::Value).to_vec();
    let string_rule = ScoreRule::of(draft.record()).map_or("lww", ScoreRule::name);
    let winner = winning_string(draft.record()).map(|winner| winner.value.clone());
    let increments = draft.increments(|added| format!("{added:+}"));
    let rule = if draft.has(Part::Registers) { "max" } else { "sum" };
    [(string_rule, strings, winner), (rule, increments, draft.value())].map(|(rule, siblings, result)| Component {
        path: path.clone(),
        rule,
        siblings,
        result: result.filter(|_| is_visible),
    })
}

fn with_value(sibling: &Sibling, value: Bytes) -> Sibling {
    Sibling { dot: sibling.dot, hlc: sibling.hlc, value }
}
