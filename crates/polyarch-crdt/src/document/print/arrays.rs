//! The text of a stored document that has sets or lists, and is otherwise as simple as a [plain](super::plain) one.

use std::collections::BTreeSet;
use std::ops::Range;

use super::{Leaf, Printed};
use crate::document::elements::{self, ArrayForm};
use crate::document::text::is_normal;
use crate::document::{DOCUMENT_DEPTH_MAX, read};
use crate::encoded::{EncodedField, EncodedRecord};
use crate::merge::order::compare;

/// `None` also for a list with whole elements, and for positions that are missing, equal or unused.
pub(super) fn print<'a>(record: &EncodedRecord<'a>) -> Option<Printed<'a>> {
    let (fields, positions) = record.fields.split_at(record.fields.partition_point(|field| field.path < &b"@"[..]));
    let lens = fields.iter().map(|field| field.path.len() + field.value.map_or(0, <[u8]>::len) + 4);
    let text = Vec::with_capacity(lens.sum::<usize>() + 2);
    let leaves = Vec::with_capacity(fields.len());
    let mut printer = Printer { fields, positions, placed: 0, text, leaves };
    if fields.first()?.path.first() != Some(&b'/') || fields.last()?.path.first() != Some(&b'/') {
        return None;
    }
    printer.object(0, 0..fields.len(), 0)?;
    let Printer { text, mut leaves, placed, .. } = printer;
    // An array has the rank of its anchor, which is no leaf.
    leaves.sort_unstable_by_key(|leaf| leaf.rank);
    (placed == positions.len()).then_some(Printed { text, last: record.last_stamp()?, leaves, mixed: BTreeSet::new() })
}

struct Printer<'a, 'r> {
    fields: &'r [EncodedField<'a>],
    positions: &'r [EncodedField<'a>],
    /// The number of positions that were used.
    placed: usize,
    text: Vec<u8>,
    leaves: Vec<Leaf<'a>>,
}

impl<'a> Printer<'a, '_> {
    /// Prints some fields, which are all below the first `len` bytes of their paths.
    fn object(&mut self, len: usize, mut ranks: Range<usize>, depth: usize) -> Option<()> {
        if depth + 2 >= DOCUMENT_DEPTH_MAX {
            return None;
        }
        let mut separator = b'{';
        while !ranks.is_empty() {
            let path = self.fields[ranks.start].path;
            let rest = &path[len + 1..];
            let name_len = rest.iter().position(|byte| matches!(byte, 0..=b'/' | b'~' | b'\\')).unwrap_or(rest.len());
            let end = len + 1 + name_len;
            self.text.extend_from_slice(&[std::mem::replace(&mut separator, b','), b'"']);
            self.text.extend_from_slice(&rest[..name_len]);
            self.text.extend_from_slice(b"\":");
            let member = self.take_within(&mut ranks, end);
            match &path[end..] {
                [] if member.len() == 1 => self.leaf(member.start)?,
                [b'/', b'~', b'[', ..] => self.array(end, member, depth + 1)?,
                [b'/', ..] => self.object(end, member, depth + 1)?,
                _ => return None,
            }
        }
        self.text.push(b'}');
        Some(())
    }

    /// Takes the first field, and those below the first `len` bytes of its path.
    fn take_within(&self, ranks: &mut Range<usize>, len: usize) -> Range<usize> {
        let start = ranks.start;
        let outer = &self.fields[start].path[..len];
        let is_below = |field: &&EncodedField<'_>| field.path.get(len) == Some(&b'/') && field.path.starts_with(outer);
        ranks.start += 1 + self.fields[start + 1..ranks.end].iter().take_while(is_below).count();
        start..ranks.start
    }

    fn leaf(&mut self, rank: usize) -> Option<()> {
        let field = &self.fields[rank];
        let start = self.text.len();
        self.text.extend_from_slice(field.value.filter(|value| is_normal(value))?);
        self.add_leaf(field.path, rank, Some(start..self.text.len()), None)
    }

    fn add_leaf(
        &mut self,
        path: &'a [u8],
        rank: usize,
        range: Option<Range<usize>>,
        form: Option<ArrayForm>,
    ) -> Option<()> {
        self.leaves.push(Leaf { path: str::from_utf8(path).ok()?, rank, range, is_normal: true, form });
        Some(())
    }

    fn array(&mut self, len: usize, ranks: Range<usize>, depth: usize) -> Option<()> {
        let anchor = self.fields[ranks.start].path;
        let name = anchor[len..].strip_prefix(b"/~[")?.strip_suffix(b"]")?;
        let has_one_form = self.fields[ranks.end - 1].path.starts_with(anchor);
        let is_plain = !name.iter().any(|byte| matches!(byte, b'~' | b']' | b'/'));
        if !has_one_form || !is_plain || self.fields[ranks.start].value != Some(b"true") {
            return None;
        }
        let start = self.text.len();
        let elements = ranks.start + 1..ranks.end;
        self.text.push(b'[');
        let form = if name.is_empty() {
            self.set(anchor.len(), elements)?;
            ArrayForm::Set
        } else {
            self.list(anchor.len(), name, elements, depth)?;
            ArrayForm::List(str::from_utf8(name).ok()?.to_owned())
        };
        self.text.push(b']');
        self.add_leaf(&anchor[..len], ranks.start, Some(start..self.text.len()), Some(form))
    }

    fn set(&mut self, anchor_len: usize, ranks: Range<usize>) -> Option<()> {
        let mut ids = Vec::with_capacity(ranks.len());
        for rank in ranks {
            let field = &self.fields[rank];
            ids.push(plain_id(&field.path[anchor_len..]).filter(|_| field.value == Some(b"true"))?);
            self.add_leaf(field.path, rank, None, None)?;
        }
        if ids.iter().all(|id| id[0] == b'"' && !id.contains(&b'\\')) {
            ids.sort_unstable_by_key(|id| &id[..id.len() - 1]);
        } else {
            let mut values: Vec<_> = ids.iter().map(|id| (read(id), *id)).collect();
            values.sort_by(|(one, _), (other, _)| compare(one, other));
            ids = values.into_iter().map(|(_, id)| id).collect();
        }
        for (at, id) in ids.into_iter().enumerate() {
            self.text.extend((at > 0).then_some(b','));
            self.text.extend_from_slice(id);
        }
        Some(())
    }

    fn list(&mut self, anchor_len: usize, id_name: &[u8], mut ranks: Range<usize>, depth: usize) -> Option<()> {
        let mut elements = Vec::new();
        while !ranks.is_empty() {
            let path = self.fields[ranks.start].path;
            let len = anchor_len + path[anchor_len..].iter().position(|byte| *byte == b'/')?;
            plain_id(&path[anchor_len..len])?;
            let members = self.take_within(&mut ranks, len);
            self.fields[members.clone()].iter().find(|field| field.path[len + 1..] == *id_name)?;
            let at = self.positions.binary_search_by(|field| field.path[1..].cmp(&path[..len])).ok()?;
            elements.push((elements::decode_position(self.positions[at].value?)?, len, members));
        }
        elements.sort_unstable_by_key(|(position, ..)| *position);
        if elements.windows(2).any(|pair| pair[0].0 == pair[1].0) {
            return None;
        }
        self.placed += elements.len();
        for (at, (_, len, members)) in elements.into_iter().enumerate() {
            self.text.extend((at > 0).then_some(b','));
            self.object(len, members, depth + 1)?;
        }
        Some(())
    }
}

/// The id in a path, if it is also its printed text.
fn plain_id(id: &[u8]) -> Option<&[u8]> {
    (is_normal(id) && !id.iter().any(|byte| matches!(byte, b'~' | b'/'))).then_some(id)
}
