//! The values that one request could not compare or add. They are recognized by their order keys, so the entries of an
//! index serve as well as documents.

use std::collections::BTreeMap;

use polyarch_crdt::document::ValueType;
use polyarch_crdt::query::{ABSENT, DocumentSource, QueryPath, Test, kind, string_of_key};
use polyarch_model::query::{QueryWarning, WarningCause};
use serde_json::Value;

/// What a query does with the values at a path.
#[derive(Clone, Copy)]
pub(crate) enum Usage<'a> {
    Test(&'a Test),
    Sort,
    Sum,
    Group,
}

#[derive(Default)]
pub(crate) struct Warnings {
    paths: Vec<Observed>,
}

struct Observed {
    path: QueryPath,
    absent: u64,
    is_present: bool,
    causes: BTreeMap<WarningCause, u64>,
}

impl Warnings {
    /// Records one value, or its absence.
    pub(crate) fn observe(&mut self, path: &QueryPath, usage: Usage<'_>, key: &[u8]) {
        // Such a condition expects that documents differ.
        if matches!(usage, Usage::Test(test) if test.is_about_presence()) {
            return;
        }
        let at = self.paths.iter().position(|one| one.path.as_str() == path.as_str()).unwrap_or_else(|| {
            self.paths.push(Observed { path: path.clone(), absent: 0, is_present: false, causes: BTreeMap::new() });
            self.paths.len() - 1
        });
        let observed = &mut self.paths[at];
        if key == ABSENT {
            observed.absent +=
                u64::from(!matches!(usage, Usage::Test(test) if test.holds(ABSENT) && !test.is_about_all()));
            return;
        }
        observed.is_present = true;
        if let Some(cause) = cause(path, usage, key) {
            *observed.causes.entry(cause).or_default() += 1;
        }
    }

    /// Records which of the selected fields a result has.
    pub(crate) fn observe_selected(&mut self, fields: &[QueryPath], document: DocumentSource<'_>) {
        for path in fields {
            if !self.paths.iter().any(|one| one.is_present && one.path.as_str() == path.as_str()) {
                let key = if document.values(path).is_empty() { ABSENT } else { &[kind::NULL] };
                self.observe(path, Usage::Group, key);
            }
        }
    }

    /// The paths at which no value was found.
    pub(crate) fn missing_paths(&self) -> Vec<QueryPath> {
        self.paths.iter().filter(|one| one.is_missing()).map(|one| one.path.clone()).collect()
    }

    /// Records that a document outside the result has a path.
    pub(crate) fn confirm(&mut self, path: &QueryPath) {
        self.paths.iter_mut().filter(|one| one.path == *path).for_each(|one| one.is_present = true);
    }

    pub(crate) fn into_list(self) -> Vec<QueryWarning> {
        let mut warnings = Vec::new();
        for one in self.paths {
            let missing = one.is_missing().then_some((WarningCause::MissingPath, one.absent));
            let causes = one.causes.into_iter().chain(missing);
            warnings.extend(causes.map(|(cause, count)| QueryWarning::new(one.path.as_str(), cause, count)));
        }
        warnings
    }
}

impl Observed {
    fn is_missing(&self) -> bool {
        self.absent > 0 && !self.is_present
    }
}

fn cause(path: &QueryPath, usage: Usage<'_>, key: &[u8]) -> Option<WarningCause> {
    let own = key[0];
    if own == kind::NULL || matches!(usage, Usage::Group) {
        return None;
    }
    let is_untyped = path.value_type().is_none();
    let wants = |wanted: u8| match usage {
        Usage::Test(test) => test.compares(wanted),
        Usage::Sum => wanted == kind::NUMBER,
        Usage::Sort | Usage::Group => wanted <= kind::STRING,
    };
    match own {
        _ if !path.fits_key(key) => Some(WarningCause::Mistyped),
        kind::STRING if is_untyped && let Some(cause) = string_cause(usage, key, wants(kind::NUMBER)) => Some(cause),
        _ if wants(own) => None,
        kind::ARRAY => Some(WarningCause::Array),
        ..=kind::STRING if wants(kind::ARRAY) || wants(kind::OBJECT) => Some(WarningCause::NestedOperand),
        _ => Some(WarningCause::OtherType),
    }
}

/// Why the text of a string does not have the order of what it stands for.
fn string_cause(usage: Usage<'_>, key: &[u8], wants_number: bool) -> Option<WarningCause> {
    // A key has each byte of its string plus 1.
    if !matches!(key.get(1)?.wrapping_sub(1), b'0'..=b'9' | b'-' | b'P') {
        return None;
    }
    let text = string_of_key(key)?;
    let (is_ordered, operands) = match usage {
        Usage::Test(test) => (test.is_range(), test.bounds()),
        _ => (true, Vec::new()),
    };
    if ValueType::Number.fits(&Value::from(&*text)) {
        // Leading zeros give codes their order.
        let is_code = matches!(text.as_bytes(), [b'0', b'0'..=b'9', ..]);
        let is_computed = wants_number && !matches!(usage, Usage::Sort);
        return (is_computed || (is_ordered && !is_code)).then_some(WarningCause::NumberAsString);
    }
    let is_time = |text: &str| text.contains(':') && ValueType::Time.fits(&text.into());
    let has_offset = |text: &str| !text.ends_with('Z') && is_time(text);
    if has_offset(&text)
        || (operands.into_iter().filter_map(string_of_key).any(|one| has_offset(&one)) && is_time(&text))
    {
        return Some(WarningCause::TimeAsString);
    }
    let is_unit = |c: char| "YMWDHS".contains(c);
    let is_duration = text.trim_start_matches('-').strip_prefix('P').is_some_and(|rest| {
        let rest = rest.strip_prefix('T').unwrap_or(rest);
        rest.starts_with(|c: char| c.is_ascii_digit())
            && rest.ends_with(is_unit)
            && rest.chars().all(|c| c.is_ascii_digit() || matches!(c, '.' | 'T') || is_unit(c))
    });
    (is_duration && is_ordered).then_some(WarningCause::DurationAsString)
}
