//! The view with a column for each declared type.

use std::collections::BTreeMap;

use tokio_postgres::Client;

use super::catalog::Relation;
use super::quoting::{NAME_BYTES_MAX, identifier, literal};
use crate::error::MirrorError;
use crate::source::{ColumnType, Columns};

const FIXED_COLUMNS: [&str; 3] = ["placement", "key", "doc"];
const TYPES: [ColumnType; 4] = [ColumnType::Number, ColumnType::Time, ColumnType::Boolean, ColumnType::Text];

/// Creates or changes the view. It keeps its grants and dependent views while columns are only added.
/// The column of a path in `disagreements` keeps its type.
pub(crate) async fn define(
    client: &mut Client,
    view: &Relation,
    table: &Relation,
    columns: &Columns,
    disagreements: &BTreeMap<String, String>,
) -> Result<(), MirrorError> {
    view.exists(client).await?;
    let read = "SELECT attname::text, atttypid::regtype::text FROM pg_attribute
        WHERE attrelid = to_regclass($1) AND attnum > 0 ORDER BY attnum";
    let existing = client.query(read, &[&view.to_string()]).await?;
    let mut added: Vec<_> = columns.iter().map(|(path, kind)| (column_name(path), path, *kind)).collect();
    let mut kept = Vec::new();
    let mut removal = String::new();
    for row in existing.iter().skip(FIXED_COLUMNS.len()) {
        let column: (&str, &str) = (row.try_get(0)?, row.try_get(1)?);
        for (name, path, kind) in &mut added {
            if name.as_str() == column.0 && disagreements.contains_key(path.as_str()) {
                *kind = TYPES.into_iter().find(|present| type_name(*present) == column.1).unwrap_or(*kind);
            }
        }
        match added.iter().position(|(name, _, kind)| column == (name, type_name(*kind))) {
            Some(index) => kept.push(added.remove(index)),
            None => removal = format!("DROP VIEW {view};"),
        }
    }
    // A view follows a table that is renamed.
    let dependency =
        "SELECT FROM pg_rewrite JOIN pg_depend ON classid = 'pg_rewrite'::regclass AND objid = pg_rewrite.oid
        WHERE ev_class = to_regclass($1) AND refobjid = to_regclass($2)";
    let reads_table = client.execute(dependency, &[&view.to_string(), &table.to_string()]).await? > 0;
    if reads_table && added.is_empty() && removal.is_empty() {
        return Ok(());
    }
    let mut list = FIXED_COLUMNS.join(", ");
    for (name, path, kind) in kept.into_iter().chain(added) {
        list += &format!(", {} AS {}", expression(path, kind), identifier(&name)?);
    }
    // While this waits for a long report, all other readers of the view wait too.
    let statements = format!(
        "SET LOCAL lock_timeout = '1s'; {removal}
         CREATE OR REPLACE VIEW {view} AS SELECT {list} FROM {table}"
    );
    Ok(view.create(client, &statements).await?.commit().await?)
}

/// Different paths have different names, so that no new declaration changes the meaning of a column.
fn column_name(path: &str) -> String {
    let is_free = |name: &&str| !name.is_empty() && !name.starts_with('/') && !FIXED_COLUMNS.contains(name);
    let name = path.strip_prefix('/').filter(is_free).unwrap_or(path);
    if name.len() <= NAME_BYTES_MAX {
        return name.to_owned();
    }
    let ending = format!("~~{:.12}", blake3::hash(path.as_bytes()).to_hex().as_str());
    format!("{}{ending}", &name[..name.floor_char_boundary(NAME_BYTES_MAX - ending.len())])
}

fn type_name(kind: ColumnType) -> &'static str {
    match kind {
        ColumnType::Number => "numeric",
        ColumnType::Time => "timestamp with time zone",
        ColumnType::Boolean => "boolean",
        ColumnType::Text => "text",
    }
}

/// It uses the operators that people write, so that their indexes apply.
fn expression(path: &str, kind: ColumnType) -> String {
    let names: Vec<_> =
        path.split('/').skip(1).map(|name| literal(&name.replace("~1", "/").replace("~0", "~"))).collect();
    let (operator, operand) = match &names[..] {
        [name] => ("->", name.clone()),
        _ => ("#>", format!("ARRAY[{}]", names.join(", "))),
    };
    let text = format!("doc {operator}> {operand}");
    match kind {
        ColumnType::Number => format!("polyarch_number({text})"),
        ColumnType::Time => format!("polyarch_time({text})"),
        ColumnType::Boolean => {
            format!("CASE doc {operator} {operand} WHEN 'true' THEN true WHEN 'false' THEN false END")
        }
        ColumnType::Text => text,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn each_path_has_its_own_valid_column_name() {
        let long = format!("/{}", "é".repeat(40));
        let paths = ["/", "//", "/key", "//key", "/a/b", "/a_b", "/a~1b", &long, &format!("{long}x")];
        let names = BTreeSet::from(paths.map(column_name));
        assert_eq!(names.len(), paths.len());
        assert!(names.iter().all(|name| (1..=NAME_BYTES_MAX).contains(&name.len()) && name != "key"), "{names:?}");
    }
}
