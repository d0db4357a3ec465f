//! The context of a [printed](Printed) document.

use serde::{Serialize, Serializer};

use super::compact::{AtPath, Compact};
use super::structure::{Part, SeenTotals};
use super::{CausalContext, ClusterKey, DOCUMENT, MAC_BYTES, STRUCTURED, SealedContext, ShownHash, shown_hash};
use crate::document::print::Leaf;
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
    /// Whether the hashes are those of [normalized](document::normalized) values.
    pub is_normalized: bool,
}

impl<'a> ContextSource<'a> {
    /// The context for a document that was [assembled](document::show) from the split.
    pub fn context(&self, mut shown: Option<document::ShownDocument>) -> CausalContext {
        if let Some(shown) = shown.as_mut().filter(|_| self.is_normalized) {
            shown.value = document::normalized(shown.value.take());
        }
        let context = CausalContext::of(self.record).with_expiries(self.expiry_dots);
        context.with_read(self.declarations, self.record, self.split, shown.as_ref())
    }

    /// The same context, [sealed](CausalContext::seal), for a document that was printed from the split.
    pub fn seal(&self, printed: &Printed<'_>, key: &ClusterKey, scope: &[&[u8]]) -> SealedContext {
        let mut hashes: Vec<(&str, ShownHash)> = Vec::with_capacity(printed.leaves.len());
        let mut parts = Vec::new();
        for leaf in &printed.leaves {
            let text = printed.text_of(leaf, self.is_normalized);
            hashes.push((leaf.path, shown_hash(&text)));
            parts.extend(self.part(leaf, &text).map(|part| (leaf.path, part)));
        }
        if !parts.is_empty() && self.split.remnants.is_empty() && self.expiry_dots.is_empty() {
            let mut bytes = key.header(STRUCTURED);
            append_encoded(&Compact::of_paths(self.paths(hashes, parts)), &mut bytes);
            return key.signed(scope, bytes);
        }
        let fields = self.record.fields();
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

    /// Merges the record's fields with the hashes of its leaves, and the parts that some of those have. All are in order.
    fn paths(&self, hashes: Vec<(&'a str, ShownHash)>, parts: Vec<(&str, Part)>) -> Vec<AtPath<'a>> {
        let mut paths = Vec::with_capacity(self.record.fields().len() + parts.len());
        let mut parts = parts.into_iter().peekable();
        let mut fields = self.record.fields().iter().filter_map(|field| self.at_field(field)).peekable();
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
        paths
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

    fn part(&self, leaf: &Leaf<'_>, text: &[u8]) -> Option<Part> {
        match (&leaf.form, text) {
            (Some(form), _) => Some(Part::Array(form.clone())),
            (None, [b'{', b'"', ..]) => Some(Part::Whole),
            (None, [b'"' | b'-' | b'0'..=b'9', ..]) if self.declarations.is_sum(leaf.path) => {
                self.split.exact_sum(self.declarations, leaf.path, &document::read(text)).map(Part::Number)
            }
            _ => None,
        }
    }
}

impl InPlace<'_> {
    /// Like [`ContextSource::seal`], for the result of [`InPlace::print`]. Returns `None` if that has declared forms.
    pub fn seal(
        &self,
        printed: &Printed<'_>,
        declarations: &Declarations,
        is_normalized: bool,
        key: &ClusterKey,
        scope: &[&[u8]],
    ) -> Option<SealedContext> {
        let mut dots = Vec::with_capacity(printed.leaves.len());
        let mut hashes = Vec::with_capacity(printed.leaves.len());
        for (leaf, (dot, _)) in printed.leaves.iter().zip(self.record.stamps()) {
            let text = printed.text_of(leaf, is_normalized);
            if leaf.form.is_some() || text.starts_with(b"{\"") || declarations.is_sum(leaf.path) {
                return None;
            }
            // An option has the encoding of a list with one item.
            dots.push((leaf.path, Some(dot)));
            hashes.push((leaf.path, shown_hash(&text)));
        }
        Some(seal_leaves(&dots, &hashes, key, scope))
    }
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
