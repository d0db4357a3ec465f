//! The encoding of a context of version 4. Elements have long paths and share few dots, so each path is stored as its
//! difference from the previous one, and each dot once.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::structure::{Part, Structure};
use super::{CausalContext, ShownHash, shown_hash};
use crate::document::shared_len;
use crate::few::{self, Few};
use crate::{Dot, FieldPath};

#[derive(Serialize, Deserialize)]
pub(super) struct Compact<'a> {
    dots: Vec<Dot>,
    #[serde(borrow)]
    entries: Vec<Entry<'a>>,
    remnants: BTreeSet<FieldPath>,
    renewals: Vec<Dot>,
}

#[derive(Serialize, Deserialize)]
struct Entry<'a> {
    /// The length of the start that the path shares with the previous one, and its rest.
    shared: usize,
    rest: &'a str,
    /// Indexes into [`Compact::dots`].
    #[serde(with = "few")]
    dots: Few<usize>,
    shown: Shown,
    part: Option<Part>,
}

#[derive(Serialize, Deserialize)]
enum Shown {
    Nothing,
    /// The value of every element of a set.
    True,
    Hash(ShownHash),
}

/// All that a context has at one path.
pub(super) struct AtPath<'a> {
    pub(super) path: &'a str,
    pub(super) dots: Few<Dot>,
    pub(super) hash: Option<ShownHash>,
    pub(super) part: Option<Part>,
}

impl<'a> Compact<'a> {
    pub(super) fn of(context: &'a CausalContext) -> Self {
        let CausalContext { fields, shown, renewals, structure, .. } = context;
        let paths: BTreeSet<&FieldPath> = fields.keys().chain(shown.keys()).chain(structure.parts.keys()).collect();
        let at_path = |path: &'a FieldPath| AtPath {
            path: path.as_str(),
            dots: context.dots(path).into(),
            hash: shown.get(path).copied(),
            part: structure.parts.get(path).cloned(),
        };
        let compact = Self::of_paths(paths.into_iter().map(at_path).collect());
        Self { remnants: structure.remnants.clone(), renewals: renewals.clone(), ..compact }
    }

    /// A context without remnants and renewals. The paths are in order.
    pub(super) fn of_paths(paths: Vec<AtPath<'a>>) -> Self {
        debug_assert!(paths.is_sorted_by(|one, next| one.path < next.path));
        let mut all_dots: Vec<Dot> = paths.iter().flat_map(|one| &one.dots).copied().collect();
        all_dots.dedup();
        all_dots.sort_unstable();
        all_dots.dedup();
        let of_true = shown_hash(b"true");
        let mut previous = "";
        let mut entries = Vec::with_capacity(paths.len());
        for AtPath { path, dots, hash, part } in paths {
            let shared = path.floor_char_boundary(shared_len(path, previous));
            entries.push(Entry {
                shared,
                rest: &path[shared..],
                dots: dots.iter().filter_map(|dot| all_dots.binary_search(dot).ok()).collect(),
                shown: match hash {
                    None => Shown::Nothing,
                    Some(hash) if hash == of_true => Shown::True,
                    Some(hash) => Shown::Hash(hash),
                },
                part,
            });
            previous = path;
        }
        Self { dots: all_dots, entries, remnants: BTreeSet::new(), renewals: Vec::new() }
    }

    /// `None` if a length or an index is out of range.
    pub(super) fn expand(self) -> Option<CausalContext> {
        let of_true = shown_hash(b"true");
        // A map is built fastest from a sorted list.
        let mut fields = Vec::new();
        let mut hashes = Vec::new();
        let mut parts = Vec::new();
        let mut text = String::new();
        for Entry { shared, rest, dots, shown, part } in self.entries {
            text.truncate(text.get(..shared)?.len());
            text.push_str(rest);
            let path = || FieldPath::from(&*text);
            if !dots.is_empty() {
                let dots = dots.into_iter().map(|index| self.dots.get(index).copied()).collect::<Option<_>>()?;
                fields.push((path(), dots));
            }
            match shown {
                Shown::Nothing => {}
                Shown::True => hashes.push((path(), of_true)),
                Shown::Hash(hash) => hashes.push((path(), hash)),
            }
            parts.extend(part.map(|part| (path(), part)));
        }
        Some(CausalContext {
            fields: fields.into_iter().collect(),
            shown: hashes.into_iter().collect(),
            renewals: self.renewals,
            structure: Structure { parts: parts.into_iter().collect(), remnants: self.remnants },
            ..CausalContext::default()
        })
    }
}
