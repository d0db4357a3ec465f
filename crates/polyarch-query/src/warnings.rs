//! The values that one request could not compare or add. They are recognized by their order keys, so the entries of an
//! index serve as well as documents.

use std::collections::BTreeMap;

use polyarch_crdt::decimal::Decimal;
use polyarch_crdt::query::{ABSENT, Evaluation, QueryPath, Test, is_period, kind, string_of_key};
use polyarch_model::api::query::{QueryWarning, WarningCause};

/// A longer key is not taken for a number or a time.
const EXAMINED_BYTES_MAX: usize = 128;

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
    /// The place of each path among them.
    places: BTreeMap<String, usize>,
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
        let observed = self.of_path(path);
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

    /// Records a time that is compared with a period as text, so that the zone of a report does not apply.
    pub(crate) fn observe_in_zone(&mut self, path: &QueryPath, test: &Test, key: &[u8]) {
        if ignores_zone(path, test, key) {
            self.add(path, WarningCause::TimeAsString);
        }
    }

    /// Whether a comparison would change no warning, with this key and with a missing value alike.
    pub(crate) fn can_skip(&self, path: &QueryPath, test: &Test, key: &[u8], has_zone: bool) -> bool {
        if has_zone && ignores_zone(path, test, key) {
            return false;
        }
        let is_present = || self.places.get(path.as_str()).is_some_and(|at| self.paths[*at].is_present);
        test.is_about_presence() || (is_present() && (key == ABSENT || cause(path, Usage::Test(test), key).is_none()))
    }

    /// Adds the observations of later documents.
    pub(crate) fn append(&mut self, later: Self) {
        for Observed { path, absent, is_present, causes } in later.paths {
            let observed = self.of_path(&path);
            observed.absent += absent;
            observed.is_present |= is_present;
            for (cause, count) in causes {
                *observed.causes.entry(cause).or_default() += count;
            }
        }
    }

    /// Records a cause that no order key shows.
    pub(crate) fn add(&mut self, path: &QueryPath, cause: WarningCause) {
        *self.of_path(path).causes.entry(cause).or_default() += 1;
    }

    fn of_path(&mut self, path: &QueryPath) -> &mut Observed {
        let at = self.places.get(path.as_str()).copied().unwrap_or(self.paths.len());
        if at == self.paths.len() {
            self.places.insert(path.as_str().to_owned(), at);
            self.paths.push(Observed { path: path.clone(), absent: 0, is_present: false, causes: BTreeMap::new() });
        }
        &mut self.paths[at]
    }

    /// Records which of the selected fields a result has.
    pub(crate) fn observe_selected(&mut self, fields: &[QueryPath], document: &Evaluation<'_>) {
        for path in fields {
            if !self.of_path(path).is_present {
                let key = if document.has(path) { &[kind::NULL] } else { ABSENT };
                self.observe(path, Usage::Group, key);
            }
        }
    }

    /// The paths at which no value was found.
    pub(crate) fn missing_paths(&self) -> Vec<QueryPath> {
        self.paths.iter().filter(|one| one.is_missing()).map(|one| one.path.clone()).collect()
    }

    /// Records that a document has a path.
    pub(crate) fn confirm(&mut self, path: &QueryPath) {
        self.of_path(path).is_present = true;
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

/// Whether the comparison of a value causes no warning.
pub(crate) fn is_quiet(path: &QueryPath, test: &Test, key: &[u8], has_zone: bool) -> bool {
    let has_cause = !test.is_about_presence() && cause(path, Usage::Test(test), key).is_some();
    !(has_cause || (has_zone && ignores_zone(path, test, key)))
}

fn ignores_zone(path: &QueryPath, test: &Test, key: &[u8]) -> bool {
    let is_time = |key: &[u8]| {
        key.len() <= EXAMINED_BYTES_MAX && string_of_key(key).is_some_and(|text| spelling(&text).is_some())
    };
    let is_untyped_time = path.value_type().is_none() && test.compares(kind::STRING) && is_time(key);
    is_untyped_time && !test.bounds().into_iter().any(is_time) && cause(path, Usage::Test(test), key).is_none()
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
        _ if matches!(usage, Usage::Test(test) if test.orders_date_as_text(path, key)) => {
            Some(WarningCause::DateAndText)
        }
        _ if wants(own) => None,
        kind::ARRAY => Some(WarningCause::Array),
        ..=kind::STRING if wants(kind::ARRAY) || wants(kind::OBJECT) => Some(WarningCause::NestedOperand),
        _ => Some(WarningCause::OtherType),
    }
}

/// Why the text of a string does not have the order of what it stands for.
fn string_cause(usage: Usage<'_>, key: &[u8], wants_number: bool) -> Option<WarningCause> {
    // A key has each byte of its string plus 1.
    if key.len() > EXAMINED_BYTES_MAX || !matches!(key.get(1)?.wrapping_sub(1), b'0'..=b'9' | b'-' | b'P') {
        return None;
    }
    let text = string_of_key(key)?;
    let is_ordered = !matches!(usage, Usage::Test(test) if !test.is_range());
    if Decimal::is_valid(text.trim().as_bytes()) {
        // Leading zeros give codes their order.
        let is_code = matches!(text.as_bytes(), [b'0', b'0'..=b'9', ..]);
        let is_computed = wants_number && !matches!(usage, Usage::Sort);
        return (is_computed || (is_ordered && !is_code)).then_some(WarningCause::NumberAsString);
    }
    if is_misread_time(usage, &text) {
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

/// Whether a text is a time that a query may compare otherwise than its instant.
fn is_misread_time(usage: Usage<'_>, text: &str) -> bool {
    let Some(own) = spelling(text) else { return false };
    let Usage::Test(test) = usage else { return own.has_offset };
    let misleads = |bound: &[u8]| {
        let Some(operand) = string_of_key(bound) else { return false };
        // `<` and `>=` need only the start of a period. The bound of `<=` and `>` is the successor of a key.
        let needs_end = !matches!(test, Test::Within(_)) || (test.is_range() && bound.ends_with(&[1]));
        spelling(&operand).map_or_else(|| needs_end && is_period(&operand), |other| other != own)
    };
    own.has_offset || test.bounds().into_iter().filter(|bound| bound.len() <= EXAMINED_BYTES_MAX).any(misleads)
}

#[derive(PartialEq)]
struct Spelling {
    /// The byte between the date and the time of day.
    separator: u8,
    /// Whether it has an offset, or `Z` in a form that order keys keep as it is.
    has_offset: bool,
}

/// `None` unless a text begins with a date and a time of day.
fn spelling(text: &str) -> Option<Spelling> {
    let [_, _, _, _, b'-', _, _, b'-', _, _, separator @ (b'T' | b't' | b' '), _, _, b':', ref rest @ ..] =
        *text.as_bytes()
    else {
        return None;
    };
    let is_zone = |byte: &u8| matches!(byte, b'+' | b'-') || (separator != b'T' && matches!(byte, b'Z' | b'z'));
    Some(Spelling { separator, has_offset: rest.iter().any(is_zone) })
}
