//! The format of a schema file.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::Path;

use clap::ValueEnum as _;
use polyarch_client::redis::DatabaseId;
use polyarch_client::{FieldRule, FieldRules, Refusal, RuleDefinition, Sequence, ValueType};
use polyarch_crdt::document::{self, Form, Required};
use polyarch_crdt::merge::PathPattern;
use polyarch_protocol::catalog::is_keyspace_name;
use polyarch_protocol::query::index_paths;
use serde::Deserialize;
use toml::Spanned;

use super::{KeyspaceSchema, Schema};
use crate::commands::data::keyspace::Kind;
use crate::commands::data::lua_rules::read_source;
use crate::failure::Failure;
use crate::terminal::{PathOrStdio, printable_line};

const FILE_BYTES_MAX: u64 = 4 << 20;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct FileTable {
    #[serde(default)]
    keyspaces: BTreeMap<Spanned<String>, KeyspaceTable>,
    /// The name of a file, or a [`RuleTable`].
    #[serde(default)]
    rules: BTreeMap<String, RuleEntry>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table such as { kind = \"doc\" }")]
struct KeyspaceTable {
    kind: Spanned<String>,
    #[serde(default)]
    certified: bool,
    id_increment: Option<u64>,
    id_span: Option<u64>,
    max_bytes: Option<u64>,
    #[serde(default)]
    require: Vec<Spanned<String>>,
    #[serde(default)]
    indexes: Vec<Spanned<Vec<String>>>,
    #[serde(default)]
    fields: BTreeMap<Spanned<String>, FieldTable>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table such as { type = \"number\" }, with `type`, `merge` or `rule`")]
struct FieldTable {
    r#type: Option<String>,
    merge: Option<String>,
    rule: Option<String>,
    #[serde(default)]
    accept_unlawful: bool,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct RuleTable {
    file: Option<String>,
    source: Option<String>,
    /// JSON texts.
    #[serde(default)]
    samples: Vec<Spanned<String>>,
}

/// An untagged enum would lose the line and the name of a misspelled key.
struct RuleEntry(RuleTable);

impl<'de> Deserialize<'de> for RuleEntry {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Self(RuleTable::default()))
    }
}

impl<'de> serde::de::Visitor<'de> for RuleEntry {
    type Value = Self;

    fn expecting(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("the name of a Lua file, or a table with `file` or `source`")
    }

    fn visit_str<E>(self, file: &str) -> Result<Self, E> {
        Ok(Self(RuleTable { file: Some(file.to_owned()), ..self.0 }))
    }

    fn visit_map<A: serde::de::MapAccess<'de>>(self, table: A) -> Result<Self, A::Error> {
        RuleTable::deserialize(serde::de::value::MapAccessDeserializer::new(table)).map(Self)
    }
}

struct Source<'a> {
    path: &'a Path,
    text: String,
}

impl Schema {
    /// Reads and checks a file, and the rules that it names.
    pub(crate) fn read(path: &Path) -> Result<Self, Failure> {
        let (mut input, _) = PathOrStdio::from(path.as_os_str()).open()?;
        let text = polyarch_toml::read_from(&mut input, FILE_BYTES_MAX).map_err(|error| Failure::file(path, &error))?;
        let source = Source { path, text };
        let file: FileTable = toml::from_str(&source.text).map_err(|error| {
            let explanation = polyarch_toml::explain(&source.text, &error);
            source.error_on(explanation.line, explanation.message)
        })?;
        let mut schema = Self::default();
        for (name, table) in &file.keyspaces {
            schema.keyspaces.insert(name.get_ref().clone(), source.keyspace(name, table)?);
        }
        for (name, RuleEntry(table)) in file.rules {
            let definition = source.rule(&name, table)?;
            schema.rules.insert(name, definition);
        }
        Ok(schema)
    }

    /// The text of a file with this schema.
    pub(super) fn to_toml(&self) -> String {
        let mut lines = Vec::new();
        for (name, keyspace) in &self.keyspaces {
            keyspace.write(&key(name), &mut lines);
        }
        for (name, rule) in &self.rules {
            lines.push(format!("\n[rules.{}]", key(name)));
            lines.push(setting("source", &*rule.source));
            let samples: Vec<String> = rule.samples.iter().map(|text| String::from_utf8_lossy(text).into()).collect();
            lines.extend((!samples.is_empty()).then(|| setting("samples", samples)));
        }
        lines.join("\n").trim_start().to_owned() + "\n"
    }
}

impl Source<'_> {
    fn error_on(&self, line: usize, cause: impl Display) -> Failure {
        Failure::usage(format_args!(
            "{}, line {line}: {}",
            PathOrStdio::from(self.path.as_os_str()).name(),
            printable_line(&cause.to_string())
        ))
    }

    fn error<T>(&self, at: &Spanned<T>, cause: impl Display) -> Failure {
        self.error_on(1 + self.text.bytes().take(at.span().start).filter(|byte| *byte == b'\n').count(), cause)
    }

    fn keyspace(&self, name: &Spanned<String>, table: &KeyspaceTable) -> Result<KeyspaceSchema, Failure> {
        if !is_keyspace_name(name.get_ref()) {
            return Err(self.error(name, Refusal::KeyspaceName(name.get_ref().clone())));
        }
        let kind = Kind::from_str(table.kind.get_ref(), false);
        let kind = kind.map_err(|_| self.error(&table.kind, "`kind` must be lww, mv, doc, set, counter or redis"))?;
        let mut keyspace = KeyspaceSchema::new(kind);
        keyspace.is_certified = table.certified;
        keyspace.max_bytes = table.max_bytes;
        keyspace.sequence.increment = table.id_increment.unwrap_or(keyspace.sequence.increment);
        keyspace.sequence.span = table.id_span.unwrap_or(keyspace.sequence.span);
        for member in &table.require {
            Required::parse(&[member.get_ref().clone()]).map_err(|error| self.error(member, error))?;
            keyspace.required.insert(member.get_ref().clone());
        }
        for paths in &table.indexes {
            index_paths(paths.get_ref()).map_err(|error| self.error(paths, error))?;
            keyspace.indexes.insert(paths.get_ref().clone());
        }
        let mut fields: Vec<_> = table.fields.iter().collect();
        fields.sort_by_key(|(pattern, _)| pattern.span().start);
        for (pattern, field) in fields {
            field.add_to(pattern.get_ref(), &mut keyspace.rules).map_err(|error| self.error(pattern, error))?;
            polyarch_protocol::catalog::FieldSettings::from(keyspace.rules.clone())
                .check(&Default::default())
                .map_err(|error| self.error(pattern, error))?;
        }
        keyspace.contradiction(name.get_ref()).map_or(Ok(keyspace), |cause| Err(self.error(name, cause)))
    }

    fn rule(&self, name: &str, RuleTable { file, source, samples }: RuleTable) -> Result<RuleDefinition, Failure> {
        let source = match (file, source) {
            (Some(file), None) => read_source(&PathOrStdio::File(self.path.with_file_name(file)))?,
            (None, Some(source)) => source,
            _ => {
                return Err(Failure::usage(format_args!(
                    "rule `{}` needs either `file` or `source`",
                    name.escape_debug()
                )));
            }
        };
        let mut texts = Vec::new();
        for sample in &samples {
            texts.push(document::text(
                &document::parse(sample.get_ref().as_bytes()).map_err(|error| self.error(sample, error))?,
            ));
        }
        Ok(RuleDefinition::new(source, texts))
    }
}

impl FieldTable {
    fn add_to(&self, path: &str, rules: &mut FieldRules) -> Result<(), Box<dyn std::error::Error>> {
        let pattern: PathPattern = path.parse()?;
        if let Some(form) = &self.merge {
            let form = format!("@{}", form.trim_start_matches('@'));
            form.parse::<Form>()
                .map_err(|_| "`merge` must be sum, set, whole or list:ID; a merge rule is named by `rule`")?;
            rules.assign(&pattern, FieldRule::new(path, form));
        }
        if let Some(name) = &self.r#type {
            let declared: ValueType = name.parse()?;
            let assignment = FieldRule::of_type(path, Some(declared));
            rules.check_type(&assignment, declared)?;
            rules.assign(&pattern, assignment);
        }
        if let Some(rule) = &self.rule {
            rules.assign(&pattern, FieldRule { is_unlawful: self.accept_unlawful, ..FieldRule::new(path, rule) });
        }
        Ok(())
    }
}

impl KeyspaceSchema {
    fn contradiction(&self, name: &str) -> Option<&'static str> {
        let merges = !self.required.is_empty() || self.rules.rules.iter().any(|rule| rule.value_type().is_none());
        let is_redis = self.kind == Kind::Redis;
        if self.kind != Kind::Doc && (merges || !self.rules.rules.is_empty() || !self.indexes.is_empty()) {
            Some("`fields`, `require` and `indexes` need the kind doc")
        } else if self.is_certified && merges {
            Some("a certified keyspace has no concurrent writes, so it cannot have `merge`, `rule` or `require`")
        } else if self.is_certified && !matches!(self.kind, Kind::Lww | Kind::Doc | Kind::Redis) {
            Some("a certified keyspace needs the kind lww, doc or redis")
        } else if self.sequence.capacity() == 0 {
            Some("`id_increment` must be at least 1, and at most `id_span`")
        } else if is_redis && (DatabaseId::named(name).is_none() || self.sequence != Sequence::default()) {
            Some("a keyspace of the kind redis is named redis-0 to redis-15, and has no id settings")
        } else {
            (self.max_bytes.is_some() && !is_redis).then_some("`max_bytes` needs the kind redis")
        }
    }

    fn write(&self, name: &str, lines: &mut Vec<String>) {
        lines.push(format!("\n[keyspaces.{name}]"));
        lines.push(setting("kind", self.kind_name()));
        lines.extend(self.is_certified.then(|| setting("certified", true)));
        if self.sequence != Sequence::default() {
            lines.push(format!("id_increment = {}\nid_span = {}", self.sequence.increment, self.sequence.span));
        }
        lines.extend(self.max_bytes.map(|bytes| format!("max_bytes = {bytes}")));
        lines.extend((!self.required.is_empty()).then(|| setting("require", Vec::from_iter(self.required.clone()))));
        lines.extend((!self.indexes.is_empty()).then(|| setting("indexes", Vec::from_iter(self.indexes.clone()))));
        let mut rest: Vec<&FieldRule> = self.effective_rules().collect();
        // The order of the lines is the precedence of the rules, which a type must not change.
        rest.sort_by_key(|rule| rule.value_type().is_some());
        lines.extend((!rest.is_empty()).then(|| format!("\n[keyspaces.{name}.fields]")));
        while let Some(first) = rest.first().copied() {
            let own = rest.extract_if(.., |rule| rule.pattern == first.pattern);
            let mut settings: Vec<(u8, String)> = own.map(field_setting).collect();
            settings.sort();
            let settings: Vec<String> = settings.into_iter().map(|(_, text)| text).collect();
            lines.push(format!("{} = {{ {} }}", key(&first.pattern), settings.join(", ")));
        }
    }
}

/// The setting of an assignment, with its place in the line.
fn field_setting(assignment: &FieldRule) -> (u8, String) {
    match assignment.rule.strip_prefix('@') {
        Some(name) if assignment.value_type().is_some() => (0, setting("type", name)),
        Some(form) => (1, setting("merge", form)),
        None if assignment.is_unlawful => (2, setting("rule", &*assignment.rule) + ", accept_unlawful = true"),
        None => (2, setting("rule", &*assignment.rule)),
    }
}

fn setting(name: &str, value: impl Into<toml::Value>) -> String {
    format!("{name} = {}", value.into())
}

/// A name as the key of a table, in quotes if it needs them.
fn key(name: &str) -> String {
    let table = toml::Table::from_iter([(name.to_owned(), true.into())]);
    table.to_string().trim_end_matches(" = true\n").to_owned()
}
