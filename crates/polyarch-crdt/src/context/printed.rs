//! The context of a [printed](Printed) document.

use serde::{Serialize, Serializer};

use super::compact::{AtPath, Compact};
use super::structure::{Part, SeenTotals};
use super::{CausalContext, ClusterKey, DOCUMENT, MAC_BYTES, STRUCTURED, SealedContext, ShownHash, shown_hash};
use crate::document::{self, Declarations, InPlace, Printed, Split, elements, sums};
use crate::{Dot, Field, Record, Sibling, append_encoded};

/// What the context of a document is made from.
#[derive(Debug, Clone, Copy)]
pub struct ContextSource<'a> {
    /// The keyspace's declarations.
    pub declarations: &'a Declarations,
    /// The record without its expired values.
    pub record: &'a Record,
    /// Its split.
    pub split: &'a Split<'a>,
    /// The write sets of its deadlines, for [`CausalContext::with_expiries`].
    pub expiry_dots: &'a [Dot],
}

impl<'a> ContextSource<'a> {
    /// The context for a document that was [assembled](document::show) from the split.
    pub fn context(&self, mut shown: Option<document::ShownDocument>) -> CausalContext {
        if let Some(shown) = shown.as_mut() {
            shown.value = document::normalized(shown.value.take());
        }
        let context = CausalContext::of(self.record).with_expiries(self.expiry_dots);
        context.with_read(self.declarations, self.record, self.split, shown.as_ref())
    }

    /// The same context, [sealed](CausalContext::seal), for a document that was printed from the split.
    pub fn seal(&self, printed: &Printed<'_>, key: &ClusterKey, scope: &[&[u8]]) -> SealedContext {
        let (hashes, parts) = hashes_and_parts(printed, self.declarations, self.split);
        let fields = self.record.fields();
        if !parts.is_empty() && self.split.remnants.is_empty() && self.expiry_dots.is_empty() {
            return seal_structure(fields.iter().filter_map(|field| self.at_field(field)), hashes, parts, key, scope);
        }
        let has_only_leaves = parts.is_empty()
            && self.split.remnants.is_empty()
            && fields.iter().all(|field| field.path().is_of_the_application());
        if !has_only_leaves || !self.expiry_dots.is_empty() {
            let mut context = self.context(None);
            context.shown = hashes.into_iter().map(|(path, hash)| (path.into(), hash)).collect();
            context.structure.parts.extend(parts.into_iter().map(|(path, part)| (path.into(), part)));
            return context.seal(key, scope);
        }
        let mut dots = Vec::with_capacity(fields.len());
        for field in fields.iter().filter(|field| !field.siblings().is_empty()) {
            debug_assert!(sums::number_of_marks(field.path()).is_none());
            dots.push((field.path(), Dots(field.siblings())));
        }
        seal_leaves(&dots, &hashes, key, scope)
    }

    fn at_field(&self, field: &'a Field) -> Option<AtPath<'a>> {
        if field.siblings().is_empty() || sums::number_of_marks(field.path()).is_some() {
            return None;
        }
        let part = match sums::number_of_totals(field.path()) {
            Some(number) => Some(Part::Totals(SeenTotals::of(self.record, self.split, number))),
            None => elements::position_in(field).map(|(_, position)| Part::Position(position.to_vec())),
        };
        let dots = field.siblings().iter().map(|sibling| sibling.dot).collect();
        Some(AtPath { path: field.path().as_str(), dots, hash: None, part })
    }
}

impl InPlace<'_> {
    /// Like [`ContextSource::seal`], for the result of [`InPlace::print`]. Returns `None` if the record is malformed.
    pub fn seal(
        &self,
        printed: &Printed<'_>,
        declarations: &Declarations,
        key: &ClusterKey,
        scope: &[&[u8]],
    ) -> Option<SealedContext> {
        // Only the changes of a sum can make its exact value differ from the printed one.
        let empty = Record::default();
        let (hashes, parts) = hashes_and_parts(printed, declarations, &Split::of_leaves(&empty));
        if parts.is_empty() {
            // An option has the encoding of a list with one item.
            let dots = hashes.iter().zip(self.record.stamps()).map(|((path, _), (dot, _))| (*path, Some(dot)));
            return Some(seal_leaves(&dots.collect::<Vec<_>>(), &hashes, key, scope));
        }
        let mut fields = Vec::with_capacity(self.record.fields.len());
        for (field, (dot, _)) in self.record.fields.iter().zip(self.record.stamps()) {
            let position = field.value.filter(|_| field.path.starts_with(b"@")).and_then(elements::decode_position);
            let part = position.map(|position| Part::Position(position.to_vec()));
            fields.push(AtPath { path: str::from_utf8(field.path).ok()?, dots: [dot][..].into(), hash: None, part });
        }
        Some(seal_structure(fields.into_iter(), hashes, parts, key, scope))
    }
}

type Hashes<'a> = Vec<(&'a str, ShownHash)>;
type Parts<'a> = Vec<(&'a str, Part)>;

/// The hash of each leaf, and the parts that some leaves have.
fn hashes_and_parts<'a>(
    printed: &Printed<'a>,
    declarations: &Declarations,
    split: &Split<'_>,
) -> (Hashes<'a>, Parts<'a>) {
    let mut hashes = Vec::with_capacity(printed.leaves.len());
    let mut parts = Vec::new();
    for leaf in &printed.leaves {
        let text = printed.text_of(leaf);
        hashes.push((leaf.path, shown_hash(&text)));
        let part = match (&leaf.form, &*text) {
            (Some(form), _) => Some(Part::Array(form.clone())),
            (None, [b'{', b'"', ..]) => Some(Part::Whole),
            (None, [b'"' | b'-' | b'0'..=b'9', ..]) if declarations.is_sum(leaf.path) => {
                split.exact_sum(leaf.path, &document::read(&text)).map(Part::Number)
            }
            _ => None,
        };
        parts.extend(part.map(|part| (leaf.path, part)));
    }
    (hashes, parts)
}

/// Merges the fields of a record with the hashes and the parts of its leaves. All are in order.
fn seal_structure<'a>(
    fields: impl Iterator<Item = AtPath<'a>>,
    hashes: Hashes<'a>,
    parts: Parts<'_>,
    key: &ClusterKey,
    scope: &[&[u8]],
) -> SealedContext {
    let mut paths = Vec::with_capacity(hashes.len() + 4 * parts.len());
    let mut parts = parts.into_iter().peekable();
    let mut fields = fields.peekable();
    for (path, hash) in hashes {
        while let Some(before) = fields.next_if(|field| field.path < path) {
            paths.push(before);
        }
        let dots = fields.next_if(|field| field.path == path).map(|field| field.dots).unwrap_or_default();
        let part = parts.next_if(|(own, _)| *own == path).map(|(_, part)| part);
        paths.push(AtPath { path, dots, hash: Some(hash), part });
    }
    debug_assert!(parts.peek().is_none(), "each part belongs to a leaf");
    paths.extend(fields);
    let mut bytes = key.header(STRUCTURED);
    bytes.reserve(32 * paths.len() + MAC_BYTES);
    append_encoded(&Compact::of_paths(paths), &mut bytes);
    key.signed(scope, bytes)
}

/// The context of a document that has only leaves. A sequence of pairs has the encoding of a map.
fn seal_leaves(
    dots: &[impl Serialize],
    hashes: &[(&str, ShownHash)],
    key: &ClusterKey,
    scope: &[&[u8]],
) -> SealedContext {
    let mut bytes = key.header(DOCUMENT);
    bytes.reserve(64 * hashes.len() + MAC_BYTES);
    append_encoded(&(dots, hashes), &mut bytes);
    key.signed(scope, bytes)
}

/// Serializes as a list of the siblings' dots.
struct Dots<'a>(&'a [Sibling]);

impl Serialize for Dots<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0.iter().map(|sibling| sibling.dot))
    }
}
