//! The declarations of a keyspace as a tree of names, which the [one-pass parser](super::flatten) follows.

use std::collections::BTreeMap;

use super::pointer::{parts, unescaped};
use super::text::SCANNED_DEPTH_MAX;
use super::{Declarations, Form, ValueType, read};
use crate::query::instant;

/// Patterns with `*` are repeated below each name beside them. Beyond this many repetitions, there is no layout.
const RULES_MAX: usize = 20_000;

/// The compiled form of [`Declarations`].
#[derive(Debug, PartialEq, Eq)]
pub struct Layout {
    pub(super) root: Place,
}

/// What is declared for the values at one path.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Place {
    pub(super) form: Option<Form>,
    value_type: Option<ValueType>,
    pub(super) is_required: bool,
    /// The number of required members.
    pub(super) required: usize,
    /// Whether a pattern can name an element by its index.
    has_indexes: bool,
    /// In the order of their names.
    members: Vec<(String, Place)>,
    /// That of all elements, and of the other members.
    others: Option<Box<Place>>,
}

/// The place of a value for which nothing is declared.
pub(super) static FREE: Place = Place {
    form: None,
    value_type: None,
    is_required: false,
    required: 0,
    has_indexes: false,
    members: Vec::new(),
    others: None,
};

/// A declaration, with the part of its pattern below a place.
#[derive(Clone, Copy)]
struct Rule<'a> {
    rest: &'a str,
    /// The first rule that matches applies.
    rank: usize,
    effect: Effect<'a>,
}

#[derive(Clone, Copy)]
enum Effect<'a> {
    Form(&'a Form),
    Type(ValueType),
    Required,
}

impl Layout {
    /// `None` if a pattern ends with `**`, or the tree would be large. Writes then consult the declarations.
    pub fn of(declarations: &Declarations) -> Option<Self> {
        let forms = declarations.forms.iter().map(|(pattern, form)| (pattern.as_str(), Effect::Form(form)));
        let types = declarations.types.iter().map(|(pattern, declared)| (pattern.as_str(), Effect::Type(declared)));
        let required = declarations.required.patterns().iter().map(|pattern| (pattern.as_str(), Effect::Required));
        let all = forms.chain(types).chain(required).enumerate();
        let rules: Vec<Rule<'_>> = all.map(|(rank, (rest, effect))| Rule { rest, rank, effect }).collect();
        if rules.iter().any(|rule| rule.rest.ends_with("/**") || parts(rule.rest).count() > SCANNED_DEPTH_MAX) {
            return None;
        }
        let mut budget = RULES_MAX;
        Some(Self { root: Place::of(rules, &mut budget)? })
    }
}

impl Place {
    fn of(mut rules: Vec<Rule<'_>>, budget: &mut usize) -> Option<Self> {
        *budget = budget.checked_sub(rules.len())?;
        rules.sort_by_key(|rule| rule.rank);
        let mut place = Self::default();
        let mut named: BTreeMap<String, Vec<Rule<'_>>> = BTreeMap::new();
        let mut others = Vec::new();
        for rule in rules {
            let Some(name) = parts(rule.rest).next() else {
                place.declare(rule.effect);
                continue;
            };
            let below = Rule { rest: &rule.rest[1 + name.len()..], ..rule };
            if name == "*" {
                others.push(below);
            } else {
                named.entry(unescaped(name)).or_default().push(below);
            }
        }
        for (name, mut own) in named {
            own.extend(&others);
            let member = Self::of(own, budget)?;
            place.required += usize::from(member.is_required);
            place.has_indexes |= name.parse::<usize>().is_ok();
            place.members.push((name, member));
        }
        if !others.is_empty() {
            place.others = Some(Box::new(Self::of(others, budget)?));
        }
        Some(place)
    }

    fn declare(&mut self, effect: Effect<'_>) {
        match effect {
            Effect::Form(form) => _ = self.form.get_or_insert_with(|| form.clone()),
            Effect::Type(declared) => _ = self.value_type.get_or_insert(declared),
            Effect::Required => self.is_required = true,
        }
    }

    #[inline]
    pub(super) fn member(&self, name: &str) -> &Self {
        match self.members.binary_search_by(|(own, _)| super::flatten::compare(own, name)) {
            Ok(at) => &self.members[at].1,
            Err(_) => self.others.as_deref().unwrap_or(&FREE),
        }
    }

    /// The place of the elements of an array. `None` if that depends on their indexes, or an array does not fit.
    pub(super) fn element(&self) -> Option<&Self> {
        (self.takes_objects() && !self.has_indexes).then(|| self.others.as_deref().unwrap_or(&FREE))
    }

    pub(super) fn takes_objects(&self) -> bool {
        self.value_type.is_none()
    }

    /// Whether the stored text of a scalar has the declared type.
    #[inline]
    pub(super) fn takes(&self, text: &[u8]) -> bool {
        let Some(declared) = self.value_type else { return true };
        match (declared, text) {
            (ValueType::String | ValueType::Text, [b'"', ..])
            | (ValueType::Number, [b'-' | b'0'..=b'9', ..])
            | (ValueType::Boolean, [b't' | b'f', ..]) => true,
            (ValueType::Integer, _) if text.iter().all(u8::is_ascii_digit) => true,
            (ValueType::Time, [b'"', time @ .., b'"']) => str::from_utf8(time).ok().and_then(instant::parse).is_some(),
            _ => declared.fits(&read(text)),
        }
    }
}
