//! The text of a document, in one pass over its stored leaves.
//!
//! It equals the [text](super::text) of what [`show`](super::show) assembles, which is the oracle of its test. Leaves are
//! stored as JSON in the order of their paths, so most are copied without being parsed.
//!
//! The same pass hashes the fields for the context. Only a field with several siblings is parsed and merged. A rare
//! record is assembled as a tree instead, by the code that is also the oracle in `tests/it/shortcuts.rs`.

mod arrays;
mod plain;

use std::borrow::Cow;
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use serde_json::Value;

use super::defaults::unmarked;
use super::elements::{self, ArrayForm, form_of};
use super::pointer::{escaped, outer_paths, shared_len, unescaped};
use super::text::{is_normal, write_name, write_text};
use super::{DOCUMENT_DEPTH_MAX, EMPTY_OBJECT, InPlace, contenders, has_whole_object, normalized, read, text};
use crate::merge::order::compare;
use crate::{Dot, Field, FieldPath, Hlc, Record, Sibling, seeded_bug};

/// A document as a read returns it.
#[derive(Debug)]
#[non_exhaustive]
pub struct Printed<'a> {
    /// Its JSON text.
    pub text: Vec<u8>,
    /// The timestamp and dot of its last write.
    pub last: (Hlc, Dot),
    /// As [`ShownDocument::leaves`](super::ShownDocument::leaves), in the order of their paths.
    pub(crate) leaves: Vec<Leaf<'a>>,
    /// The paths that have several shapes.
    mixed: BTreeSet<&'a str>,
}

/// A value that has a hash of its own in a context.
#[derive(Debug)]
pub(crate) struct Leaf<'a> {
    pub(crate) path: &'a str,
    /// The index of its first field among those that are printed.
    rank: usize,
    /// Its part of the text. An element of a set has none.
    range: Option<Range<usize>>,
    /// Whether its numbers are known to have their normal spelling.
    is_normal: bool,
    /// The form of an array that is stored by elements.
    pub(crate) form: Option<ArrayForm>,
}

impl Printed<'_> {
    /// Whether a field can be in a conflict. It is false for most fields, which then need no closer look.
    pub fn may_conflict(&self, field: &Field) -> bool {
        let path = field.path().as_str();
        field.siblings().len() > 1
            || (!self.mixed.is_empty() && outer_paths(path).chain([path]).any(|outer| self.mixed.contains(outer)))
    }

    pub(crate) fn text_of(&self, leaf: &Leaf<'_>) -> Cow<'_, [u8]> {
        let printed = leaf.range.clone().map_or(&b"true"[..], |range| &self.text[range]);
        if leaf.is_normal { Cow::Borrowed(printed) } else { Cow::Owned(text(&normalized(read(printed))).into()) }
    }
}

/// Prints what [`show`](super::show) returns. `merge` is called only for fields with several siblings.
///
/// Returns `None` if no value is live, and for the rare records that need `show`: those with an element whose id was
/// removed, or with paths that no writer creates.
pub fn print(record: &Record, mut merge: impl FnMut(&FieldPath, &[Sibling]) -> Value) -> Option<Printed<'_>> {
    let mut entries = Vec::with_capacity(record.fields().len());
    let fields = record.fields().iter().filter(|field| field.path().is_of_the_application());
    entries.extend(fields.filter_map(|field| Entry::of(field, &mut merge)));
    print_entries(entries, elements::positions(record))
}

impl<'a> InPlace<'a> {
    /// Like [`print()`], if the document has no conflicting values or shapes, no changed sums and no unusual lists. A
    /// position counts as a write.
    pub fn print(&self) -> Option<Printed<'a>> {
        let has_positions = self.record.fields.last()?.path.starts_with(b"@");
        let plain = if has_positions { None } else { plain::print(&self.record) };
        if let Some(printed) = plain.or_else(|| arrays::print(&self.record)) {
            return Some(printed);
        }
        let mut entries = Vec::with_capacity(self.record.fields.len());
        let mut stamps = self.record.stamps();
        for field in &self.record.fields {
            let path = str::from_utf8(field.path).ok().filter(|path| path.starts_with('/'))?;
            let (dot, hlc) = stamps.next()?;
            entries.push(Entry::of_only(path, field.value?, (hlc, dot)));
        }
        print_entries(entries, BTreeMap::new()).filter(|printed| printed.mixed.is_empty())
    }
}

fn print_entries<'a>(mut entries: Vec<Entry<'a>>, positions: BTreeMap<&'a str, &'a [u8]>) -> Option<Printed<'a>> {
    let is_plain = |byte: u8| byte >= b'/' && byte != b'~' && byte != b'\\';
    let has_plain_names = entries.iter().all(|entry| entry.path.bytes().all(is_plain));
    let bytes = entries.iter().fold(2, |bytes, entry| bytes + entry.path.len() + entry.text.len() + 4);
    let last = last_of(&entries)?;
    if !has_plain_names {
        entries.iter_mut().enumerate().for_each(|(rank, entry)| entry.rank = rank);
        // Some characters of names sort before the separator.
        entries.sort_by(|one, other| compare_parts(one.path, other.path));
    }
    let leaves = Vec::with_capacity(entries.len());
    let printed = Printed { text: Vec::with_capacity(bytes), last, leaves, mixed: BTreeSet::new() };
    let mut printer = Printer { printed, positions, has_plain_names };
    printer.value(Node { path: "", entries: &entries, depth: 0 })?;
    if !has_plain_names {
        // The first sort leaves few paths for the second to compare twice.
        printer.printed.leaves.sort_by_key(|leaf| (leaf.rank, leaf.path.len()));
        printer.printed.leaves.sort_by_key(|leaf| leaf.path);
    }
    Some(printer.printed)
}

/// A field with the text that a read returns for it.
struct Entry<'a> {
    path: &'a str,
    /// As [`Leaf::rank`].
    rank: usize,
    text: Cow<'a, [u8]>,
    is_normal: bool,
    /// Whether the field has a whole object, so that no field below it is returned.
    is_whole: bool,
    last: (Hlc, Dot),
}

impl<'a> Entry<'a> {
    fn of(field: &'a Field, merge: &mut impl FnMut(&FieldPath, &[Sibling]) -> Value) -> Option<Self> {
        let siblings = field.siblings();
        let last = siblings.iter().map(|sibling| (sibling.hlc, sibling.dot)).max()?;
        let path = field.path().as_str();
        if let [only] = siblings {
            return Some(Self::of_only(path, &only.value, last));
        }
        let is_whole = has_whole_object(siblings) && !seeded_bug("leaves-hide-whole");
        let value = merge(field.path(), &contenders(siblings));
        Some(Self { path, rank: 0, text: Cow::Owned(text(&value).into()), is_normal: false, is_whole, last })
    }

    fn of_only(path: &'a str, stored: &'a [u8], last: (Hlc, Dot)) -> Self {
        let is_whole = stored.starts_with(b"{\"") && !seeded_bug("leaves-hide-whole");
        let is_normal = is_normal(unmarked(stored));
        let text = if is_normal { Cow::Borrowed(unmarked(stored)) } else { Cow::Owned(text(&read(stored)).into()) };
        Self { path, rank: 0, text, is_normal, is_whole, last }
    }
}

/// Compares paths by their parts, without splitting them.
fn compare_parts(one: &str, other: &str) -> Ordering {
    let shared = shared_len(one, other);
    let rank = |path: &str| path.as_bytes().get(shared).map(|byte| (*byte != b'/', *byte));
    rank(one).cmp(&rank(other))
}

fn has_no_escapes(outer: &str, entries: &[Entry<'_>]) -> bool {
    entries.iter().all(|entry| entry.path.as_bytes()[outer.len()..].iter().all(|byte| *byte != b'~'))
}

fn last_of(entries: &[Entry<'_>]) -> Option<(Hlc, Dot)> {
    entries.iter().map(|entry| entry.last).max()
}

/// The entries at a path and below it. There is at least one, and the path's own is the first.
#[derive(Clone, Copy)]
struct Node<'a, 'e> {
    path: &'a str,
    entries: &'e [Entry<'a>],
    depth: usize,
}

impl<'a, 'e> Node<'a, 'e> {
    /// Its own entry, and those below it.
    fn split(self) -> (Option<&'e Entry<'a>>, &'e [Entry<'a>]) {
        match self.entries {
            [first, rest @ ..] if first.path.len() == self.path.len() => (Some(first), rest),
            entries => (None, entries),
        }
    }

    /// Its entry, if it has no others.
    fn only_leaf(self) -> Option<&'e Entry<'a>> {
        self.split().0.filter(|_| self.entries.len() == 1)
    }

    /// Its members or elements, each with its part of the path.
    fn children(self) -> impl Iterator<Item = (&'a str, Self)> {
        let start = self.path.len() + 1;
        let (_, mut rest) = self.split();
        std::iter::from_fn(move || {
            let first = rest.first()?.path;
            let end =
                first.as_bytes()[start..].iter().position(|byte| *byte == b'/').map_or(first.len(), |len| start + len);
            let path = &first[..end];
            let is_below =
                |entry: &&Entry<'_>| entry.path.as_bytes().get(end) == Some(&b'/') && entry.path.starts_with(path);
            let (entries, after) = rest.split_at(1 + rest[1..].iter().take_while(is_below).count());
            rest = after;
            Some((&path[start..], Self { path, entries, depth: self.depth + 1 }))
        })
    }
}

struct Printer<'a> {
    printed: Printed<'a>,
    positions: BTreeMap<&'a str, &'a [u8]>,
    /// Whether paths sort like their names, and have neither escapes nor elements.
    has_plain_names: bool,
}

impl<'a> Printer<'a> {
    /// Prints the shape that was written last. `{}` yields to any other, and a whole object to none.
    fn value(&mut self, node: Node<'a, '_>) -> Option<()> {
        let (leaf, below) = node.split();
        if let Some(leaf) = leaf {
            if !below.is_empty() {
                self.printed.mixed.insert(node.path);
            }
            if below.is_empty() || leaf.is_whole || (Some(leaf.last) > last_of(below) && *leaf.text != *EMPTY_OBJECT) {
                let start = self.printed.text.len();
                self.printed.text.extend_from_slice(&leaf.text);
                let range = Some(start..self.printed.text.len());
                self.printed.leaves.push(Leaf {
                    path: node.path,
                    rank: leaf.rank,
                    range,
                    is_normal: leaf.is_normal,
                    form: None,
                });
                return Some(());
            }
        }
        if node.depth + 1 >= DOCUMENT_DEPTH_MAX {
            return None;
        }
        if self.has_plain_names
            || has_no_escapes(node.path, below)
            || node.children().all(|(part, _)| !part.contains('~'))
        {
            return self.object(node.children());
        }
        let mut children: Vec<_> = node.children().collect();
        let (_, latest) = children.iter().map(|(part, child)| (last_of(child.entries), *part)).max()?;
        if children.iter().any(|(part, _)| form_of(part) != form_of(latest)) {
            self.printed.mixed.insert(node.path);
            children.retain(|(part, _)| form_of(part) == form_of(latest));
        }
        if let Some((form, _)) = elements::parse(latest) {
            return self.array(node.path, form, children);
        }
        let named = |(part, child)| Some((unescaped(part), child)).filter(|(name, _)| escaped(name) == part);
        let members: BTreeMap<String, Node<'_, '_>> = children.into_iter().map(named).collect::<Option<_>>()?;
        self.object(members.iter().map(|(name, child)| (name.as_str(), *child)))
    }

    fn object<'n, 'e>(&mut self, members: impl Iterator<Item = (&'n str, Node<'a, 'e>)>) -> Option<()>
    where
        'a: 'e,
    {
        let mut separator = b'{';
        for (name, member) in members {
            let text = &mut self.printed.text;
            text.push(std::mem::replace(&mut separator, b','));
            if self.has_plain_names {
                text.push(b'"');
                text.extend_from_slice(name.as_bytes());
                text.extend_from_slice(b"\":");
            } else {
                write_name(name, text);
            }
            self.value(member)?;
        }
        self.printed.text.push(b'}');
        Some(())
    }

    fn array(&mut self, path: &'a str, form: ArrayForm, children: Vec<(&str, Node<'a, '_>)>) -> Option<()> {
        let start = self.printed.text.len();
        let rank = children.first()?.1.entries[0].rank;
        let first_leaf = self.printed.leaves.len();
        let mut items = Vec::with_capacity(children.len());
        for (part, child) in children {
            match elements::parse(part) {
                Some((_, Some(id))) => items.push((id, child)),
                _ => _ = child.only_leaf()?,
            }
        }
        if form == ArrayForm::Set {
            items.sort_by(|(one, _), (other, _)| compare(one, other));
        } else {
            items.sort_by_cached_key(|(_, element)| {
                let position = self.positions.get(element.path).copied();
                (position.is_none(), position)
            });
        }
        self.printed.text.push(b'[');
        for (at, (id, element)) in items.into_iter().enumerate() {
            self.printed.text.extend((at > 0).then_some(b','));
            match &form {
                ArrayForm::Set => self.set_element(&id, element)?,
                ArrayForm::List(name) => self.list_element(name, element)?,
            }
        }
        self.printed.text.push(b']');
        let is_normal = self.printed.leaves[first_leaf..].iter().all(|leaf| leaf.is_normal);
        let range = Some(start..self.printed.text.len());
        self.printed.leaves.push(Leaf { path, rank, range, is_normal, form: Some(form) });
        Some(())
    }

    fn set_element(&mut self, id: &Value, element: Node<'a, '_>) -> Option<()> {
        element.only_leaf().filter(|leaf| !leaf.text.starts_with(b"{\""))?;
        let start = self.printed.text.len();
        write_text(id, &mut self.printed.text);
        let is_normal = is_normal(&self.printed.text[start..]);
        self.printed.leaves.push(Leaf {
            path: element.path,
            rank: element.entries[0].rank,
            range: None,
            is_normal,
            form: None,
        });
        Some(())
    }

    fn list_element(&mut self, name: &str, element: Node<'a, '_>) -> Option<()> {
        let has_id = match element.only_leaf() {
            Some(whole) => read(&whole.text).get(name).is_some(),
            None => {
                let id = escaped(name);
                element.children().any(|(part, _)| part == id)
            }
        };
        self.value(element)?;
        (has_id && !self.printed.mixed.contains(element.path)).then_some(())
    }
}
