//! The page of a node's settings. Their descriptions are the doc comments of the configuration's structs. Defaults,
//! ranges, choices and variables come from running the node's parser.

mod fields;
mod parser;

use self::fields::{Field, Struct};
use self::parser::Value;
pub(crate) use self::parser::variable;
use crate::markdown::{Page, anchor, linked};
use crate::source;

const ORIGIN: &str = "the doc comments and the parser in `crates/polyarch-node/src/config/`";

const INTRODUCTION: &str = "\
[Configuration](../deployment/configuration.md) explains the file and the variables. A setting's name gives its unit, \
such as `_ms` or `_mib`. SIGHUP applies the settings that are reloaded, and the others need a restart. A range that \
depends on another setting is given for that setting's default.";

/// A table of the configuration file. The top level has an empty name.
struct Table {
    name: String,
    paragraphs: Vec<String>,
    /// Each setting with its value in a file that does not set it.
    settings: Vec<(Field, Value)>,
}

impl Table {
    fn heading(&self) -> String {
        if self.name.is_empty() { "Top level".to_owned() } else { format!("`[{}]`", self.name) }
    }

    fn key(&self, field: &Field) -> String {
        format!("{}.{}", self.name, field.name).trim_start_matches('.').to_owned()
    }
}

pub(crate) fn page(source: &str) -> Result<String, String> {
    let tables = tables(source)?;
    check_complete(source, &tables)?;
    let reloaded = reloaded()?;
    let mut page = Page::new("Settings", ORIGIN);
    page.add(INTRODUCTION);
    let links: Vec<String> =
        tables.iter().map(|table| format!("[{}](#{})", table.heading(), anchor(&table.heading()))).collect();
    page.add(links.join(", "));
    for table in &tables {
        page.add(format!("## {}", table.heading()));
        for paragraph in &table.paragraphs {
            page.add(linked(paragraph));
        }
        for (field, value) in &table.settings {
            let key = table.key(field);
            let is_reloaded = reloaded.iter().any(|name| *name == key || *name == table.name);
            add_setting(&mut page, &key, field, value, is_reloaded).map_err(|problem| format!("`{key}` {problem}"))?;
        }
    }
    Ok(page.into_text())
}

fn tables(source: &str) -> Result<Vec<Table>, String> {
    let find = |name: &str| Struct::find(source, name).ok_or_else(|| format!("there is no struct `{name}`"));
    let defaults = Value::of_smallest_file();
    let mut tables = Vec::new();
    add_tables(&mut tables, source, "", find("NodeConfig")?, &defaults.field("config"));
    // `NodeConfig` is frozen, so later tables, and later keys of `[storage]`, are fields of `NodeSettings`.
    for field in find("NodeSettings")?.fields {
        let value = defaults.field(&field.name);
        match (field.name.as_str(), Struct::find(source, field.inner_type())) {
            ("config" | "may_leave_sled", _) => {}
            ("placement_storage", Some(table)) => {
                add_tables(&mut tables, source, &field.name, table, &Value::of_placement_storage());
            }
            (_, Some(table)) => add_tables(&mut tables, source, &field.name, table, &value),
            (_, None) => {
                let storage = tables.iter_mut().find(|table| table.name == "storage").ok_or("there is no [storage]")?;
                storage.settings.push((field, value));
            }
        }
    }
    // The parser does not return this table.
    add_tables(&mut tables, source, "replica", find("ReplicaConfig")?, &Value::default());
    Ok(tables)
}

/// Adds a table, and the tables within it. The first paragraph of a struct's doc comment only names the table.
fn add_tables(tables: &mut Vec<Table>, source: &str, name: &str, definition: Struct, defaults: &Value) {
    let index = tables.len();
    let paragraphs = fields::for_operators(definition.doc.get(1..).unwrap_or_default());
    tables.push(Table { name: name.to_owned(), paragraphs, settings: Vec::new() });
    for field in definition.fields {
        let key = tables[index].key(&field);
        // The gateways share a struct, and each has only some of its fields.
        if !parser::is_known(&key) {
            continue;
        }
        let value = defaults.field(&field.name);
        match Struct::find(source, field.inner_type()) {
            Some(inner) => add_tables(tables, source, &key, inner, &value),
            None => tables[index].settings.push((field, value)),
        }
    }
}

/// Fails if the parser's lists of keys have a name that no struct has.
fn check_complete(source: &str, tables: &[Table]) -> Result<(), String> {
    let has = |table: &Table, name: &str| {
        table.name == name
            || table.name.ends_with(&format!(".{name}"))
            || table.settings.iter().any(|(field, _)| field.name == name || table.key(field).ends_with(name))
    };
    for list in ["const TOP_LEVEL:", "const STORAGE_KEYS:", "const SECTIONS:"] {
        let code = source::between(source, list, ";").ok_or_else(|| format!("there is no `{list}`"))?;
        if let Some(name) = source::literals(code).find(|name| !tables.iter().any(|table| has(table, name))) {
            return Err(format!("the parser accepts `{name}`, but no field of the configuration describes it"));
        }
    }
    Ok(())
}

/// The settings and tables that a reload ignores when it decides whether a restart is needed.
fn reloaded() -> Result<Vec<String>, String> {
    let code = source::file("crates/polyarch-node/src/node/reload.rs");
    let body = source::between(&code, "fn needs_restart(", "\n    }").unwrap_or_default();
    let of_config = source::between(body, "let NodeConfig { ", ", ..").ok_or("`needs_restart` has another form")?;
    let assigned = body.lines().filter_map(|line| source::between(line, "new.", " = "));
    Ok(of_config.split(", ").chain(assigned).map(str::to_owned).collect())
}

fn add_setting(page: &mut Page, key: &str, field: &Field, value: &Value, is_reloaded: bool) -> Result<(), String> {
    let description = field.description();
    if description.paragraphs.is_empty() {
        return Err("needs a doc comment for operators".to_owned());
    }
    let choices = parser::choices(key);
    let mut facts = vec![format!("**Type:** {}", type_name(key, field, &choices)?)];
    facts.push(format!("**Default:** {}", linked(&description.default.resolve(value.literal(&choices))?)));
    facts.extend(variable(key).map(|name| format!("**Variable:** `{name}`")));
    facts.push(format!("**Reloaded:** {}", if is_reloaded { "yes" } else { "no" }));
    page.add(format!("### `{key}`"));
    for paragraph in &description.paragraphs {
        page.add(linked(paragraph));
    }
    page.add(facts.join(". ") + ".");
    Ok(())
}

fn type_name(key: &str, field: &Field, choices: &[String]) -> Result<String, String> {
    let name = match field.inner_type() {
        _ if !choices.is_empty() => {
            let quoted: Vec<String> = choices.iter().map(|choice| format!("`\"{choice}\"`")).collect();
            format!("one of {}", quoted.join(", "))
        }
        "bool" => "boolean".to_owned(),
        "String" | "Topology" => "string".to_owned(),
        "PathBuf" => "path".to_owned(),
        "SocketAddr" => "`IP:PORT`".to_owned(),
        "NonZeroU16" => "integer from 1 to 65,535".to_owned(),
        "NonZeroU32" => "positive integer".to_owned(),
        "u32" | "u64" | "usize" => format!("integer{}", parser::range(key).unwrap_or_default()),
        "f64" => format!("number{}", parser::range(key).unwrap_or_default()),
        "Vec<String>" => "list of strings".to_owned(),
        "Vec<u32>" | "Vec<DatabaseId>" => "list of integers".to_owned(),
        other => return Err(format!("has the type `{other}`; give it a name in `type_name` in {}", file!())),
    };
    Ok(name)
}

#[test]
fn a_setting_needs_a_doc_comment_and_a_field() {
    let source = source::folder("crates/polyarch-node/src/config");
    let field = "    pub sync_interval_ms: u64,\n";
    let undocumented = source.replace(field, &format!("\n{field}"));
    assert!(page(&undocumented).unwrap_err().starts_with("`storage.sync_interval_ms` needs a doc comment"));
    let undefined = source.replace("    pub siblings_max: usize,\n", "");
    assert!(page(&undefined).unwrap_err().contains("accepts `siblings_max`"));
}
