//! The view with a column for each declared type.

use std::collections::BTreeMap;

use tokio_postgres::{Client, Row, Transaction};

use super::catalog::Relation;
use super::quoting::{NAME_BYTES_MAX, identifier, literal};
use crate::error::MirrorError;
use crate::source::{ColumnType, Columns};

const FIXED_COLUMNS: [&str; 3] = ["placement", "key", "doc"];
const TYPES: [ColumnType; 4] = [ColumnType::Number, ColumnType::Time, ColumnType::Boolean, ColumnType::Text];
/// The grants of a view and of its columns, except those of its owner.
const GRANTS: &str = r#"
    SELECT CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END AS grantee, privilege_type AS privilege,
        is_grantable, lists.name AS "column"
    FROM pg_class, LATERAL (
        SELECT relacl AS acl, NULL::text AS name
        UNION ALL SELECT attacl, attname::text FROM pg_attribute WHERE attrelid = pg_class.oid
    ) AS lists, aclexplode(acl)
    WHERE oid = to_regclass($1) AND grantee <> relowner"#;

/// Creates or changes the view. It keeps its options and grants, and its dependent views while columns are only added.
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
    let has_utc_dates =
        "SELECT FROM pg_rewrite JOIN pg_depend ON classid = 'pg_rewrite'::regclass AND objid = pg_rewrite.oid
        WHERE ev_class = to_regclass($1) AND refobjid = to_regprocedure('polyarch_time(text)')";
    let is_outdated = client.execute(has_utc_dates, &[&view.to_string()]).await? > 0;
    if reads_table && !is_outdated && added.is_empty() && removal.is_empty() {
        return Ok(());
    }
    let mut list = FIXED_COLUMNS.join(", ");
    for (name, path, kind) in kept.into_iter().chain(added) {
        list += &format!(", {} AS {}", expression(path, kind), identifier(&name)?);
    }
    // While this waits for a long report, all other readers of the view wait too.
    let transaction = view.begin(client).await?;
    transaction.batch_execute("SET LOCAL lock_timeout = '1s'").await?;
    let name = view.to_string();
    // A replacement resets options such as security_invoker.
    let options = "SELECT (SELECT coalesce('WITH (' || array_to_string(reloptions, ', ') || ')', '')
        FROM pg_class WHERE oid = to_regclass($1))";
    let options: Option<String> = transaction.query_one(options, &[&name]).await?.try_get(0)?;
    let grants = transaction.query(GRANTS, &[&name]).await?;
    let mut handover = String::new();
    if !removal.is_empty() {
        // The owner's privileges and policies apply to its readers.
        let owner = "SELECT relowner::regrole::text FROM pg_class WHERE oid = to_regclass($1)";
        let owner: String = transaction.query_one(owner, &[&name]).await?.try_get(0)?;
        handover = format!("ALTER VIEW {view} OWNER TO {owner}");
    }
    let options = options.unwrap_or_default();
    let statements =
        format!("{removal} CREATE OR REPLACE VIEW {view} {options} AS SELECT {list} FROM {table}; {handover}");
    transaction.batch_execute(&statements).await?;
    if !removal.is_empty() {
        restore_grants(&transaction, &name, &grants).await?;
    }
    view.record(&transaction).await?;
    Ok(transaction.commit().await?)
}

/// Gives a new view exactly the grants of the dropped one, whatever the default privileges are.
async fn restore_grants(transaction: &Transaction<'_>, view: &str, earlier: &[Row]) -> Result<(), MirrorError> {
    let mut statements = String::new();
    for row in transaction.query(GRANTS, &[&view]).await? {
        statements += &format!("REVOKE ALL ON {view} FROM {};", row.try_get::<_, &str>("grantee")?);
    }
    let has_column = "SELECT FROM pg_attribute WHERE attrelid = to_regclass($1) AND attname::text = $2";
    for row in earlier {
        let mut privilege: String = row.try_get("privilege")?;
        if let Some(column) = row.try_get::<_, Option<&str>>("column")? {
            if transaction.execute(has_column, &[&view, &column]).await? == 0 {
                continue;
            }
            privilege += &format!(" ({})", identifier(column)?);
        }
        let option = if row.try_get("is_grantable")? { "WITH GRANT OPTION" } else { "" };
        statements += &format!("GRANT {privilege} ON {view} TO {} {option};", row.try_get::<_, &str>("grantee")?);
    }
    Ok(transaction.batch_execute(&statements).await?)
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
        ColumnType::Time => format!("polyarch_local_time({text})"),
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
