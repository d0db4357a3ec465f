//! The evaluation of conditions.

use serde_json::Value;

use super::order::ABSENT;
use super::parser::{
    ASSUMED_MAX, CONDITIONS_MAX, DEFAULTS_BYTES_MAX, DEPTH_MAX, ELEMENT_DEFAULT_BYTES_MAX, NESTED_MAX, VALUES_BYTES_MAX,
};
use super::steps::BYTES_PER_STEP;
use super::{Condition, Document, DocumentSource, Element, Evaluation, Parser, QueryPath, Test};
use crate::document::{Declarations, printable};

/// Why a query or an index is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, serde::Serialize, serde::Deserialize)]
#[non_exhaustive]
pub enum QueryError {
    /// The text is not a path.
    #[error(
        "`{}` is not a path; expected a JSON Pointer such as `/customer`, `/address/city` or `/items/*/price`, \
         with at most 4,096 bytes and 127 levels",
        printable(.0)
    )]
    Path(String),
    /// The value of a condition does not suit its operator.
    #[error("the condition on `{}` is invalid: {reason}", printable(path))]
    Value {
        /// The condition's path.
        path: String,
        /// What is wrong.
        reason: String,
    },
    /// The conditions exceed a limit.
    #[error("a query can have at most {CONDITIONS_MAX} conditions, with at most {VALUES_BYTES_MAX} bytes of values")]
    TooLarge,
    /// The groups of conditions exceed a limit.
    #[error("groups of conditions can be nested {DEPTH_MAX} deep, and have {NESTED_MAX} conditions together")]
    TooNested,
    /// The defaults exceed a limit.
    #[error(
        "a query can have {NESTED_MAX} defaults with {DEFAULTS_BYTES_MAX} bytes together. One below `*` can have \
         {ELEMENT_DEFAULT_BYTES_MAX} bytes, and those above it {ASSUMED_MAX} values"
    )]
    DefaultsTooLarge,
    /// A condition names a time zone, and its path has no type.
    #[error("the condition on `{}` names a time zone, so its path needs the type time; run `polyarch keyspace type`", printable(.0))]
    UntypedZone(String),
}

/// Checked conditions, all of which must hold.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Filter {
    pub(super) tests: Vec<(QueryPath, Test)>,
    /// One filter of each list must hold.
    pub(super) choices: Vec<Vec<Filter>>,
    /// Each filter must hold for one of the values at its path. Its own paths begin with that path.
    pub(super) elements: Vec<(QueryPath, Filter)>,
}

/// Receives each comparison, with the document's value and its key.
type Observer<'a> = dyn FnMut(&QueryPath, &Test, Option<&Value>, &[u8]) + 'a;

impl Filter {
    /// # Errors
    /// If a condition is invalid, or there are too many.
    pub fn new(conditions: &[Condition]) -> Result<Self, QueryError> {
        Parser::new(&Declarations::NONE, &[])?.filter(conditions)
    }

    /// The conditions on single paths, in their order.
    pub fn tests(&self) -> &[(QueryPath, Test)] {
        &self.tests
    }

    /// The alternatives of each OR.
    pub fn choices(&self) -> &[Vec<Self>] {
        &self.choices
    }

    /// Whether it has no conditions.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Whether any condition, also in a group, has a path for which `holds`.
    pub fn has_test(&self, holds: &dyn Fn(&QueryPath, &Test) -> bool) -> bool {
        let mut groups = self.choices.iter().flatten().chain(self.elements.iter().map(|(_, inner)| inner));
        self.tests.iter().any(|(path, test)| holds(path, test)) || groups.any(|group| group.has_test(holds))
    }

    /// Whether a document exists, and all conditions hold for it. The work has no limit.
    pub fn matches(&self, document: Document<'_>) -> bool {
        self.matches_observed(&Evaluation::new(DocumentSource::Decoded(document), usize::MAX), &mut |_, _, _, _| {})
    }

    /// Like [`Filter::matches`], within the steps of an evaluation. `observe` receives each comparison.
    pub fn matches_observed(&self, document: &Evaluation<'_>, observe: &mut Observer<'_>) -> bool {
        document.exists() && self.holds(document, &[], None, observe)
    }

    /// The first value that meets a condition although it is [unlike](Test::is_unlike) the condition's value, with its
    /// path. `None` also if the document does not match.
    pub fn unlike_match(&self, document: &Evaluation<'_>) -> Option<(String, Value)> {
        let mut found = None;
        let is_match = self.matches_observed(document, &mut |path, test, value, key| {
            let is_unlike = || test.is_unlike(path, key) || test.divides_period(path, key);
            let Some(value) = value.filter(|_| found.is_none() && is_unlike()) else { return };
            if test.holds_for(value, key) && !test.excludes_misfit(path, key) {
                found = Some((path.as_str().to_owned(), value.clone()));
            }
        });
        found.filter(|_| is_match)
    }

    /// Whether a matching document still matches if each of some nested lists has only its chosen element.
    pub fn matches_elements(&self, document: &Evaluation<'_>, chosen: &[Element<'_>]) -> bool {
        let still_passes = self.tests.iter().all(|(path, test)| {
            let element = path.innermost(chosen, None);
            element.is_none() || passes(path, test, document, element, &mut |_, _, _, _| {})
        });
        document.steps().take(1) && still_passes && self.groups_hold(document, chosen, None, &mut |_, _, _, _| {})
    }

    /// Whether all conditions hold for an element that contains their paths.
    pub(crate) fn matches_element(&self, element: Element<'_>, observe: &mut Observer<'_>) -> bool {
        self.holds(&Evaluation::of_value(Value::Null), &[], Some(element), observe)
    }

    fn holds(
        &self,
        document: &Evaluation<'_>,
        chosen: &[Element<'_>],
        element: Option<(&QueryPath, &Value)>,
        observe: &mut Observer<'_>,
    ) -> bool {
        document.steps().take(1)
            && self
                .tests
                .iter()
                .all(|(path, test)| passes(path, test, document, path.innermost(chosen, element), observe))
            && self.groups_hold(document, chosen, element, observe)
    }

    fn groups_hold(
        &self,
        document: &Evaluation<'_>,
        chosen: &[Element<'_>],
        element: Option<(&QueryPath, &Value)>,
        observe: &mut Observer<'_>,
    ) -> bool {
        self.choices.iter().all(|choice| choice.iter().any(|one| one.holds(document, chosen, element, observe)))
            && self.elements.iter().all(|(above, inner)| {
                let mut is_absent = true;
                let is_found = document.any(above, above.innermost(chosen, element), &mut |value| {
                    is_absent = false;
                    inner.holds(document, chosen, Some((above, value)), observe)
                });
                for (path, test) in inner.tests.iter().take_while(|_| is_absent) {
                    document.steps().take(1 + path.as_str().len() / BYTES_PER_STEP);
                    observe(path, test, None, ABSENT);
                }
                is_found
            })
    }

    /// The result for an existing document, if the known results of single tests determine it.
    pub fn decide(&self, known: &mut dyn FnMut(&QueryPath, &Test) -> Option<bool>) -> Option<bool> {
        let mut is_certain = self.elements.is_empty();
        for (path, test) in &self.tests {
            match known(path, test) {
                Some(false) => return Some(false),
                result => is_certain &= result.is_some(),
            }
        }
        for choice in &self.choices {
            let results: Vec<Option<bool>> = choice.iter().map(|one| one.decide(known)).collect();
            if results.iter().all(|result| *result == Some(false)) {
                return Some(false);
            }
            is_certain &= results.contains(&Some(true));
        }
        is_certain.then_some(true)
    }

    /// Conditions on stored values that each matching document meets, and whether no other document does. They have neither
    /// defaults nor elements, so an index can serve them.
    pub fn implied(&self) -> (Self, bool) {
        let mut implied = Self::default();
        let is_exact = self.imply(&mut implied, false);
        (implied, is_exact)
    }

    fn imply(&self, implied: &mut Self, is_of_element: bool) -> bool {
        let mut is_exact = self.elements.is_empty();
        for (path, test) in &self.tests {
            // Other elements can have what this one does not.
            if is_of_element && test.holds(ABSENT) {
                continue;
            }
            let stored = path.without_defaults();
            let mut options = vec![Self::of_test(&stored, test.clone())];
            let holds_by_default = path.may_assume(|value| test.holds_for(value, &path.key(value)));
            if test.holds(ABSENT) {
                is_exact &= stored == *path;
            } else if holds_by_default {
                is_exact = false;
                if path.has_wildcard() {
                    continue;
                }
                options.push(Self::of_test(&stored, Test::OneOf(vec![ABSENT.to_vec()])));
            }
            implied.add_choice(options);
        }
        for choice in &self.choices {
            let mut options = vec![Self::default(); choice.len()];
            for (one, option) in choice.iter().zip(&mut options) {
                is_exact &= one.imply(option, is_of_element);
            }
            implied.add_choice(options);
        }
        let of_stored = self.elements.iter().filter(|(above, _)| !above.may_assume(|_| true));
        of_stored.for_each(|(_, inner)| _ = inner.imply(implied, true));
        is_exact
    }

    fn of_test(path: &QueryPath, test: Test) -> Self {
        Self { tests: vec![(path.clone(), test)], ..Self::default() }
    }

    /// Adds an OR of implied filters in its simplest form.
    fn add_choice(&mut self, mut options: Vec<Self>) {
        if let [only] = &mut options[..] {
            self.tests.append(&mut only.tests);
            self.choices.append(&mut only.choices);
        } else if let Some(test) = joined_equalities(&options) {
            self.tests.push(test);
        } else {
            self.choices.push(options);
        }
    }
}

/// One test for alternatives that are all equalities on the same path.
fn joined_equalities(options: &[Filter]) -> Option<(QueryPath, Test)> {
    let (path, _) = options.first()?.tests.first()?;
    let mut all = Vec::new();
    for option in options {
        match &option.tests[..] {
            [(own, Test::OneOf(keys))] if own == path && option.choices.is_empty() => all.extend_from_slice(keys),
            _ => return None,
        }
    }
    all.sort_unstable();
    all.dedup();
    Some((path.clone(), Test::OneOf(all)))
}

fn passes(
    path: &QueryPath,
    test: &Test,
    document: &Evaluation<'_>,
    element: Option<(&QueryPath, &Value)>,
    observe: &mut Observer<'_>,
) -> bool {
    // One value with this result decides.
    let decisive = !test.is_about_all();
    let mut is_absent = true;
    let is_decided = document.any_keyed(path, element, &mut |value, key| {
        is_absent = false;
        if let Test::During(periods) = test {
            document.steps().take(periods.steps());
        }
        observe(path, test, Some(value), key);
        (test.holds_for(value, key) && !test.excludes_misfit(path, key)) == decisive
    });
    if is_absent {
        observe(path, test, None, ABSENT);
        return test.holds(ABSENT);
    }
    is_decided == decisive
}

impl Document<'_> {
    /// Whether a read returns the document.
    pub fn exists(self) -> bool {
        self.kept.fields().iter().any(|field| !field.siblings().is_empty() && field.path().is_of_the_application())
    }
}
