//! The encoding of a context of version 4. Elements have long paths and share few dots, so each path is stored as its
//! difference from the previous one, and each dot once.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::structure::Part;
use super::{CausalContext, ShownHash, shown_hash};
use crate::{Dot, FieldPath};

#[derive(Serialize, Deserialize)]
pub(super) struct Compact {
    dots: Vec<Dot>,
    entries: Vec<Entry>,
    remnants: BTreeSet<FieldPath>,
    renewals: Vec<Dot>,
}

#[derive(Serialize, Deserialize)]
struct Entry {
    /// The length of the start that the path shares with the previous one, and its rest.
    shared: usize,
    rest: String,
    /// Indexes into [`Compact::dots`].
    dots: Vec<usize>,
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

impl Compact {
    pub(super) fn of(context: &CausalContext) -> Self {
        let CausalContext { fields, shown, renewals, structure } = context;
        let dots: Vec<Dot> = context.iter().collect::<BTreeSet<Dot>>().into_iter().collect();
        let paths: BTreeSet<&FieldPath> = fields.keys().chain(shown.keys()).chain(structure.parts.keys()).collect();
        let of_true = shown_hash(b"true");
        let mut previous = "";
        let mut entries = Vec::with_capacity(paths.len());
        for path in paths {
            let text = path.as_str();
            let shared =
                text.floor_char_boundary(text.bytes().zip(previous.bytes()).take_while(|(a, b)| a == b).count());
            entries.push(Entry {
                shared,
                rest: text[shared..].to_owned(),
                dots: context.dots(path).iter().filter_map(|dot| dots.binary_search(dot).ok()).collect(),
                shown: match shown.get(path) {
                    None => Shown::Nothing,
                    Some(hash) if *hash == of_true => Shown::True,
                    Some(hash) => Shown::Hash(*hash),
                },
                part: structure.parts.get(path).cloned(),
            });
            previous = text;
        }
        Self { dots, entries, remnants: structure.remnants.clone(), renewals: renewals.clone() }
    }

    /// `None` if a length or an index is out of range.
    pub(super) fn expand(self) -> Option<CausalContext> {
        let mut context = CausalContext { renewals: self.renewals, ..CausalContext::default() };
        context.structure.remnants = self.remnants;
        let of_true = shown_hash(b"true");
        let mut text = String::new();
        for Entry { shared, rest, dots, shown, part } in self.entries {
            text = [text.get(..shared)?, &rest].concat();
            let path = FieldPath::from(&*text);
            if !dots.is_empty() {
                let dots = dots.into_iter().map(|index| self.dots.get(index).copied()).collect::<Option<_>>()?;
                context.fields.insert(path.clone(), dots);
            }
            match shown {
                Shown::Nothing => {}
                Shown::True => _ = context.shown.insert(path.clone(), of_true),
                Shown::Hash(hash) => _ = context.shown.insert(path.clone(), hash),
            }
            context.structure.parts.extend(part.map(|part| (path, part)));
        }
        Some(context)
    }
}
