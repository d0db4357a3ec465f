//! Guards: the changes of a document that only some logins may make. In doubt, a guard rejects.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::transition::{Transition, Version, document_of};
use crate::document::{
    self, ArrayForm, Declarations, EMPTY_OBJECT, Form, ValueType, elements, member_path, parts, unescaped,
};
use crate::expiry::NEVER;
use crate::query::{Condition, DocumentSource, Evaluation, Filter, Parser, QueryPath, WrittenCondition};
use crate::{Dot, FieldPath, Hlc, Origin, Record, Sibling};

/// The most items in each list of a guard, and the most bytes of all.
const ITEMS_MAX: usize = 64;
const BYTES_MAX: usize = 16 << 10;
/// In the value of a condition, the subject of the login.
const SUBJECT: &str = "{sub}";
const ANY: &str = "*";

/// A restriction of writes, as a schema file states it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Guard {
    /// The conditions on the document before the write. Their paths are protected too.
    pub when: Vec<String>,
    /// The protected paths. Without any, the guard covers the document.
    pub protect: Vec<String>,
    /// The conditions on the document after the write.
    pub becomes: Vec<String>,
    /// The groups that are exempt.
    pub except: Vec<String>,
}

/// A valid guard.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ParsedGuard {
    definition: Guard,
    when: Vec<Clause>,
    protected: Vec<QueryPath>,
    becomes: Vec<Clause>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Clause {
    path: QueryPath,
    condition: Condition,
}

impl Guard {
    /// # Errors
    /// The first invalid item, or the limit that the guard exceeds.
    pub fn parse(&self) -> Result<ParsedGuard, String> {
        let lists = [&self.when, &self.protect, &self.becomes, &self.except];
        let bytes: usize = lists.into_iter().flatten().map(String::len).sum();
        if bytes > BYTES_MAX || lists.iter().any(|list| list.len() > ITEMS_MAX) {
            return Err(format!("a guard can have {ITEMS_MAX} items in each list, and {BYTES_MAX} bytes in all"));
        }
        let clauses = |texts: &[String]| texts.iter().map(|text| Clause::parse(text)).collect::<Result<Vec<_>, _>>();
        let when = clauses(&self.when)?;
        let mut protected = self.protect.iter().map(|text| parse_path(text)).collect::<Result<Vec<_>, _>>()?;
        if protected.is_empty() {
            protected.push(parse_path("")?);
        }
        // A forbidden state must not be reached by writing its unprotected part last.
        let becomes = clauses(&self.becomes)?;
        if becomes.iter().any(|clause| protected.iter().any(|path| overlaps(path, &clause.path.as_str().into()))) {
            // They are first, because an error names the first changed path.
            protected.splice(..0, becomes.iter().map(|clause| clause.path.clone()));
        }
        protected.extend(when.iter().map(|clause| clause.path.clone()));
        Ok(ParsedGuard { definition: self.clone(), when, protected, becomes })
    }
}

impl ParsedGuard {
    /// The guard as it was stated.
    pub fn definition(&self) -> &Guard {
        &self.definition
    }

    /// # Errors
    /// The first condition that does not fit the type of its path.
    pub fn check_types(&self, declarations: &Declarations) -> Result<(), String> {
        let mut fixed = self.when.iter().chain(&self.becomes).filter(|clause| clause.with_subject("").is_none());
        fixed.try_for_each(|clause| filter(&clause.condition, declarations).map(drop))
    }

    /// The path that a login without an exemption may not change in this way, if there is one. It is empty if the write
    /// deletes the document or changes its deadline.
    pub fn violation(&self, write: &Transition<'_>, subject: &str) -> Option<String> {
        let hold = |clauses: &[Clause], version: &Version<'_>| {
            clauses.iter().all(|clause| clause.holds(version, write.declarations, subject))
        };
        let rejects_deletes = || {
            let empty = record_of(&FieldPath::opaque(), empty_object());
            self.becomes.iter().all(|clause| clause.holds_in([&empty], write.declarations, subject))
        };
        // A condition that `becomes` does not examine must not be ended to get around the guard.
        let mut fixed = self.when.iter().filter(|clause| self.becomes.iter().all(|other| other.path != clause.path));
        // A deadline deletes the document later, when `when` may hold.
        let deadline_ms = write.new_deadline_ms();
        if deadline_ms.is_some_and(|ms| ms != NEVER) && (rejects_deletes() || fixed.clone().next().is_some()) {
            return Some(String::new());
        }
        if !hold(&self.when, &write.before) {
            return None;
        }
        if write.is_delete() {
            return (rejects_deletes() || fixed.next().is_some()).then(String::new);
        }
        if !hold(&self.becomes, &write.after) {
            let is_read =
                |clause: &Clause, version: &Version<'_>| clause.holds_in([&*version.kept], write.declarations, subject);
            let is_hidden = |clause| is_read(clause, &write.before) && !is_read(clause, &write.after);
            let ended =
                fixed.find(|clause| is_hidden(*clause) || !clause.holds(&write.after, write.declarations, subject));
            return ended.map(|clause| clause.path.as_str().to_owned());
        }
        self.protected.iter().find_map(|path| changed_path(write, path)).or(deadline_ms.map(|_| String::new()))
    }
}

impl Clause {
    fn parse(text: &str) -> Result<Self, String> {
        let invalid = |cause: &str| format!("the condition {text:?} is invalid: {cause}");
        if [" or /", " OR /", " and /", " AND /"].iter().any(|word| text.contains(word)) && !text.ends_with('"') {
            return Err(invalid("list each condition separately, and use several guards for alternatives"));
        }
        let condition = WrittenCondition::parse(text.trim()).map_err(|cause| invalid(&cause))?.condition();
        let value = String::from_utf8_lossy(condition.value.as_deref().unwrap_or_default());
        let is_claim = |rest: &str| rest.starts_with(char::is_alphabetic) && !rest.starts_with(&SUBJECT[1..]);
        if value.split('{').skip(1).any(is_claim) {
            return Err(invalid("the only placeholder is {sub}"));
        }
        Ok(Self { path: parse_path(&condition.path)?, condition })
    }

    /// `None` if the condition does not name the subject. The placeholder is always inside a JSON string.
    fn with_subject(&self, subject: &str) -> Option<Condition> {
        let text = str::from_utf8(self.condition.value.as_ref()?).ok().filter(|text| text.contains(SUBJECT))?;
        let quoted = Value::from(subject).to_string();
        let value = text.replace(SUBJECT, &quoted[1..quoted.len() - 1]);
        Some(Condition { value: Some(value.into()), ..self.condition.clone() })
    }

    /// Merge rules run outside the replica, so any conflicting value counts. So does any value of a remnant.
    fn holds(&self, version: &Version<'_>, declarations: &Declarations, subject: &str) -> bool {
        let mut alternatives = Vec::new();
        for field in version.folded.fields() {
            if overlaps(&self.path, field.path()) && version.is_unsettled(field.path()) {
                alternatives.extend(field.siblings().iter().map(|sibling| record_of(field.path(), sibling.clone())));
            }
        }
        self.holds_in(std::iter::once(&*version.kept).chain(&alternatives), declarations, subject)
    }

    fn holds_in<'r>(
        &self,
        records: impl IntoIterator<Item = &'r Record>,
        declarations: &Declarations,
        subject: &str,
    ) -> bool {
        let personal = self.with_subject(subject);
        let condition = personal.as_ref().unwrap_or(&self.condition);
        // As text, `Ada` would be the login `ada`.
        let is_exact = personal.is_some() && declarations.type_of(&condition.path) == Some(ValueType::Text);
        let typed = filter(condition, declarations).ok().filter(|_| !is_exact);
        let Some(filter) = typed.or_else(|| filter(condition, &Declarations::NONE).ok()) else { return true };
        records.into_iter().any(|record| may_match(&filter, record))
    }
}

fn parse_path(text: &str) -> Result<QueryPath, String> {
    if text.contains(SUBJECT) || text.ends_with('/') {
        return Err(format!("the path {text:?} would match no field; remove its final `/` or its {SUBJECT}"));
    }
    QueryPath::parse(text).map_err(|error| error.to_string())
}

fn filter(condition: &Condition, declarations: &Declarations) -> Result<Filter, String> {
    let parsed = Parser::new(declarations, &[]).and_then(|mut parser| parser.filter(std::slice::from_ref(condition)));
    parsed.map_err(|error| error.to_string())
}

/// Unlike in a query, a value that cannot be ordered counts, or `"50"` would get around `/discount>20`.
fn may_match(filter: &Filter, record: &Record) -> bool {
    let mut is_unordered = false;
    let document = Evaluation::new(DocumentSource::Decoded(document_of(record)), usize::MAX);
    let is_match = filter.matches_observed(&document, &mut |_, test, value, key| {
        is_unordered |= test.is_range() && value.is_some_and(|value| !value.is_null()) && !test.compares(key[0]);
    });
    is_match || is_unordered
}

fn record_of(path: &FieldPath, sibling: Sibling) -> Record {
    let mut record = Record::default();
    record.add_siblings(path, [sibling]);
    record
}

fn empty_object() -> Sibling {
    Sibling { dot: Dot::new(Origin::RESERVED, 1), hlc: Hlc::default(), value: EMPTY_OBJECT.into() }
}

/// Whether a field is at, above or below a path.
fn overlaps(path: &QueryPath, field: &FieldPath) -> bool {
    let is_alike =
        |(name, part): (&String, &str)| name == ANY || *name == unescaped(part) || elements::parse(part).is_some();
    field.is_of_the_application() && path.names().iter().zip(parts(field.as_str())).all(is_alike)
}

/// A changed path at or below `protected`. The documents are compared, so their stored form does not matter.
fn changed_path(write: &Transition<'_>, protected: &QueryPath) -> Option<String> {
    first_difference(write.declarations, "", protected.names(), [write.before.shown(), write.after.shown()]).or_else(
        || {
            let mut written = write.written.iter().filter(|field| overlaps(protected, field));
            written.find(|field| write.may_hide_change(field)).map(|field| field.as_str().to_owned())
        },
    )
}

/// `names` lead from `path` to the protected values.
fn first_difference(
    declarations: &Declarations,
    path: &str,
    names: &[String],
    [before, after]: [Option<&Value>; 2],
) -> Option<String> {
    if before.zip(after).map_or(before == after, |(before, after)| document::is_same_value(before, after)) {
        return None;
    }
    let below = |path: &str, values| first_difference(declarations, path, names.get(1..).unwrap_or_default(), values);
    if let Some(name) = names.first().filter(|name| *name != ANY) {
        return below(&member_path(path, name), [child(before, name), child(after, name)]);
    }
    let [old, new] = [before, after].map(|value| children(value, declarations.form(path)));
    let mut all = old.keys().chain(new.keys().filter(|part| !old.contains_key(*part)));
    let inner = all.find_map(|part| below(&format!("{path}{part}"), [old.get(part).copied(), new.get(part).copied()]));
    inner.or_else(|| names.is_empty().then(|| path.to_owned()))
}

/// The members or elements by their relative paths. Those of a list have their ids, so none can take another's place.
fn children<'v>(value: Option<&'v Value>, form: Option<&Form>) -> BTreeMap<String, &'v Value> {
    let items = match value {
        Some(Value::Object(members)) => {
            return members.iter().map(|(name, one)| (member_path("", name), one)).collect();
        }
        Some(Value::Array(items)) => items,
        _ => return BTreeMap::new(),
    };
    let mut children = BTreeMap::new();
    for (index, item) in items.iter().enumerate() {
        let element = match form {
            Some(Form::Array(form @ ArrayForm::List(_))) => form.id_of(item).map(|id| form.element("", id)),
            _ => None,
        };
        let part = element.filter(|part| !children.contains_key(part)).unwrap_or_else(|| format!("/{index}"));
        children.insert(part, item);
    }
    children
}

fn child<'v>(value: Option<&'v Value>, name: &str) -> Option<&'v Value> {
    match value? {
        Value::Array(items) => items.get(name.parse::<usize>().ok()?),
        other => other.get(name),
    }
}
