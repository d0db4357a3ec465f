//! The format of a schema file.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::str::FromStr;

use polyarch_crdt::document::{self, Form, Required, ValueType};
use polyarch_crdt::merge::PathPattern;
use polyarch_model::api::Refusal;
use polyarch_model::api::controls::{Guard, HistorySetting, check_guard};
use polyarch_model::cluster::catalog::{
    Aspect, FieldRule, FieldSetting, FieldSettings, KeyspaceKind, ModelFields, RuleDefinition, Setting,
    is_keyspace_name,
};
use polyarch_model::duration::duration_text;
use polyarch_model::model::index::index_paths;
use polyarch_model::model::sequence::Sequence;
use serde::Deserialize;
use toml::Spanned;

use crate::{KeyspaceSchema, Schema, SchemaError};

const KINDS: [KeyspaceKind; 5] =
    [KeyspaceKind::Lww, KeyspaceKind::Mv, KeyspaceKind::Doc, KeyspaceKind::Set, KeyspaceKind::Counter];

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
    #[serde(default)]
    strict: bool,
    id_increment: Option<u64>,
    id_span: Option<u64>,
    max_bytes: Option<u64>,
    #[serde(default)]
    require: Vec<Spanned<String>>,
    #[serde(default)]
    indexes: Vec<Spanned<Vec<String>>>,
    #[serde(default)]
    fields: BTreeMap<Spanned<String>, FieldTable>,
    history: Option<HistoryTable>,
    #[serde(default)]
    guards: BTreeMap<Spanned<String>, Guard>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table such as { into = \"order-history\", keep = \"400d\" }")]
struct HistoryTable {
    into: Spanned<String>,
    keep: Option<Spanned<String>>,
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
    text: &'a str,
    read_rule: &'a dyn Fn(&str) -> Result<String, String>,
}

impl FromStr for Schema {
    type Err = SchemaError;

    fn from_str(text: &str) -> Result<Self, SchemaError> {
        Self::parse(text, &|file| {
            Err(format!("a schema that is given as text cannot name the file {file:?}; give the rule as `source`"))
        })
    }
}

impl Schema {
    /// Parses the text of a schema file. `read_rule` returns the text of each Lua file that it names.
    ///
    /// # Errors
    /// The first invalid line, or the error of `read_rule`.
    pub fn parse(text: &str, read_rule: &dyn Fn(&str) -> Result<String, String>) -> Result<Self, SchemaError> {
        let source = Source { text, read_rule };
        let file: FileTable = toml::from_str(text).map_err(|error| {
            let explanation = polyarch_toml::explain(text, &error);
            SchemaError::Line { line: explanation.line, cause: explanation.message }
        })?;
        let mut schema = Self::default();
        for (name, table) in &file.keyspaces {
            schema.keyspaces.insert(name.get_ref().clone(), source.keyspace(name, table)?);
        }
        for (name, table) in &file.keyspaces {
            let Some(HistoryTable { into, .. }) = &table.history else { continue };
            schema.add_history_keyspace(name.get_ref(), into.get_ref()).map_err(|cause| source.error(into, cause))?;
        }
        for (name, RuleEntry(table)) in file.rules {
            let definition = source.rule(&name, table)?;
            schema.rules.insert(name, definition);
        }
        Ok(schema)
    }

    /// A file needs no table for a history keyspace.
    fn add_history_keyspace(&mut self, source: &str, name: &str) -> Result<(), &'static str> {
        let default = self.keyspaces[source].for_history();
        let target = self.keyspaces.entry(name.to_owned()).or_insert_with(|| default.clone());
        if target.kind != default.kind || target.is_certified != default.is_certified {
            return Err("a history keyspace has the kind doc, and is certified if its source is");
        }
        if target.controls.history_of.replace(source.to_owned()).is_some() {
            return Err("each history needs a keyspace of its own");
        }
        if !target.fields.all().iter().any(|one| one.pattern == default.fields.all()[0].pattern) {
            target.fields.assign(default.fields.all()[0].clone());
        }
        target.unsupported(name).map_or(Ok(()), Err)
    }

    /// The text of a file with this schema.
    pub fn to_toml(&self) -> String {
        let mut lines = Vec::new();
        for (name, keyspace) in &self.keyspaces {
            write_keyspace(keyspace, &key(name), &mut lines);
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
    fn error<T>(&self, at: &Spanned<T>, cause: impl Display) -> SchemaError {
        let line = 1 + self.text.bytes().take(at.span().start).filter(|byte| *byte == b'\n').count();
        SchemaError::Line { line, cause: cause.to_string() }
    }

    fn keyspace(&self, name: &Spanned<String>, table: &KeyspaceTable) -> Result<KeyspaceSchema, SchemaError> {
        if !is_keyspace_name(name.get_ref()) {
            return Err(self.error(name, Refusal::KeyspaceName(name.get_ref().clone())));
        }
        let kind = KINDS.into_iter().find(|kind| kind.as_str() == table.kind.get_ref());
        if kind.is_none() && table.kind.get_ref() != "redis" {
            return Err(self.error(&table.kind, "`kind` must be lww, mv, doc, set, counter or redis"));
        }
        let mut keyspace = KeyspaceSchema::new(kind);
        keyspace.is_certified = table.certified;
        keyspace.is_strict = table.strict;
        keyspace.max_bytes = table.max_bytes;
        keyspace.sequence.increment = table.id_increment.unwrap_or(keyspace.sequence.increment);
        keyspace.sequence.span = table.id_span.unwrap_or(keyspace.sequence.span);
        for member in &table.require {
            Required::parse(&[member.get_ref().clone()]).map_err(|error| self.error(member, error))?;
            keyspace.required.insert(member.get_ref().clone());
        }
        for paths in &table.indexes {
            index_paths(paths.get_ref()).map_err(|error| self.error(paths, Refusal::from(error)))?;
            keyspace.indexes.insert(paths.get_ref().clone());
        }
        let mut fields: Vec<_> = table.fields.iter().collect();
        fields.sort_by_key(|(pattern, _)| pattern.span().start);
        for (pattern, field) in fields {
            field.add_to(pattern.get_ref(), &mut keyspace.fields).map_err(|error| self.error(pattern, error))?;
        }
        let declarations = keyspace.fields.declarations();
        for (name, guard) in &table.guards {
            check_guard(name.get_ref(), guard, &declarations).map_err(|error| self.error(name, error))?;
            keyspace.controls.guards.insert(name.get_ref().clone(), guard.clone());
        }
        if let Some(HistoryTable { into, keep }) = &table.history {
            let parse = |keep: &Spanned<String>| {
                HistorySetting::parse_keep(keep.get_ref()).map_err(|error| self.error(keep, error))
            };
            keyspace.controls.history =
                Some(HistorySetting::new(into.get_ref(), keep.as_ref().map(parse).transpose()?));
        }
        if kind == Some(KeyspaceKind::Doc) {
            keyspace.model = ModelFields::unknown();
            keyspace.model.required.clone_from(&keyspace.required);
        }
        keyspace.unsupported(name.get_ref()).map_or(Ok(keyspace), |cause| Err(self.error(name, cause)))
    }

    fn rule(&self, name: &str, RuleTable { file, source, samples }: RuleTable) -> Result<RuleDefinition, SchemaError> {
        let source = match (file, source) {
            (Some(file), None) => (self.read_rule)(&file).map_err(SchemaError::Source)?,
            (None, Some(source)) => source,
            _ => {
                return Err(SchemaError::Source(format!(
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
    fn add_to(&self, path: &str, fields: &mut FieldSettings) -> Result<(), Box<dyn std::error::Error>> {
        path.parse::<PathPattern>()?;
        if let Some(form) = &self.merge {
            let form = parse_form(form)
                .ok_or("`merge` must be sum, set, whole or list:ID; a merge rule is named by `rule`")?;
            fields.assign(FieldSetting::new(path, Setting::Form(form))?);
        }
        if let Some(name) = &self.r#type {
            fields.assign(FieldSetting::new(path, Setting::Type(name.parse::<ValueType>()?))?);
        }
        if let Some(rule) = &self.rule {
            fields.assign(FieldRule { is_unlawful: self.accept_unlawful, ..FieldRule::new(path, rule) }.try_into()?);
        }
        Ok(fields.check(&FieldSettings::default())?)
    }
}

pub(crate) fn parse_form(name: &str) -> Option<Form> {
    format!("@{}", name.trim_start_matches('@')).parse().ok()
}

fn write_keyspace(keyspace: &KeyspaceSchema, name: &str, lines: &mut Vec<String>) {
    lines.push(format!("\n[keyspaces.{name}]"));
    lines.push(setting("kind", keyspace.kind_name()));
    lines.extend(keyspace.is_certified.then(|| setting("certified", true)));
    lines.extend(keyspace.is_strict.then(|| setting("strict", true)));
    if keyspace.sequence != Sequence::default() {
        lines.push(format!("id_increment = {}\nid_span = {}", keyspace.sequence.increment, keyspace.sequence.span));
    }
    lines.extend(keyspace.max_bytes.map(|bytes| format!("max_bytes = {bytes}")));
    lines
        .extend((!keyspace.required.is_empty()).then(|| setting("require", Vec::from_iter(keyspace.required.clone()))));
    lines.extend((!keyspace.indexes.is_empty()).then(|| setting("indexes", Vec::from_iter(keyspace.indexes.clone()))));
    if let Some(history) = &keyspace.controls.history {
        let keep = history.keep_ms.map(|ms| format!(", {}", setting("keep", duration_text(ms))));
        lines.push(format!("history = {{ {}{} }}", setting("into", &*history.into), keep.unwrap_or_default()));
    }
    let mut rest = keyspace.fields.effective().all().to_vec();
    // The order of the lines is the precedence of the rules, which a type must not change.
    rest.sort_by_key(|one| one.aspect() == Aspect::Type);
    lines.extend((!rest.is_empty()).then(|| format!("\n[keyspaces.{name}.fields]")));
    while let Some(first) = rest.first().cloned() {
        let mut own: Vec<FieldSetting> = rest.extract_if(.., |one| one.pattern == first.pattern).collect();
        own.sort_by_key(FieldSetting::aspect);
        let settings: Vec<String> = own.into_iter().map(field_setting).collect();
        lines.push(format!("{} = {{ {} }}", key(&FieldRule::from(first).pattern), settings.join(", ")));
    }
    for (guard_name, guard) in &keyspace.controls.guards {
        lines.push(format!("\n[keyspaces.{name}.guards.{}]", key(guard_name)));
        lines.extend(guard.each.as_deref().map(|each| setting("each", each)));
        for (list, items) in guard.settings().into_iter().filter(|(list, items)| *list != "each" && !items.is_empty()) {
            lines.push(setting(list, items.to_vec()));
        }
    }
}

fn field_setting(field: FieldSetting) -> String {
    match &field.setting {
        Setting::Type(declared) => setting("type", declared.as_str()),
        Setting::Form(form) => setting("merge", form.to_string().trim_start_matches('@')),
        Setting::Rule { name, is_unlawful: true } => setting("rule", &**name) + ", accept_unlawful = true",
        _ => setting("rule", FieldRule::from(field).rule),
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
