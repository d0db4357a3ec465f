//! Additions to the numbers of documents: several in one batch, and those in certified keyspaces.

use std::collections::BTreeMap;

use bytes::Bytes;
use polyarch_crdt::decimal::Decimal;
use polyarch_crdt::document::{self, Directive, DocumentError, FieldEdit, member_at, sums};
use polyarch_crdt::totals::Amount;
use polyarch_crdt::{FieldPath, Record};
use serde_json::Value;

use crate::api::Supersede;
use crate::api::edit::{Action, Edit};

/// The decimal places in which a stored result must be exact. Later ones can be the noise of a program's floats.
const PLACES_EXACT: i64 = 6;

pub(super) fn is_addition(field: &FieldEdit) -> bool {
    sums::number_of_totals(&field.path).is_some()
}

/// Joins the edits that only add to one document, as for an order with the same product twice.
pub(super) fn joined(edits: Vec<Edit>) -> Vec<Edit> {
    if edits.iter().filter(|edit| only_adds(edit)).count() < 2 {
        return edits;
    }
    let mut additions: BTreeMap<(String, Bytes), Vec<FieldEdit>> = BTreeMap::new();
    let mut joined = Vec::new();
    for edit in edits {
        if only_adds(&edit)
            && let Action::SetFields(fields) = edit.action
        {
            additions.entry((edit.keyspace, edit.key)).or_default().extend(fields);
        } else {
            joined.push(edit);
        }
    }
    for ((keyspace, key), fields) in additions {
        joined.push(Edit { keyspace, key, action: Action::SetFields(fields), supersede: Supersede::Held });
    }
    joined
}

fn only_adds(edit: &Edit) -> bool {
    let Action::SetFields(fields) = &edit.action else { return false };
    edit.supersede == Supersede::Held && fields.iter().all(|field| is_addition(field) || Directive::of(field).is_some())
}

/// Replaces additions with their results. The leader runs one write at a time, so a number needs no declaration.
pub(super) fn computed(fields: &[FieldEdit], kept: &Record) -> Result<Vec<FieldEdit>, DocumentError> {
    let stored =
        document::show(kept, |_, siblings| document::latest(siblings)).map_or(Value::Null, |shown| shown.value);
    let mut results: BTreeMap<&str, Decimal> = BTreeMap::new();
    for field in fields {
        let Some(path) = sums::number_of_totals(&field.path) else { continue };
        let fault = |cause| DocumentError::NotASum { path: path.to_owned(), cause };
        let amount = field.put.as_ref().map(|text| document::parse(text)).transpose()?.filter(Value::is_number);
        let amount = amount.as_ref().and_then(sums::amount_of).ok_or_else(|| fault("the amount is not a number"))?;
        let before = results.remove(path).map_or_else(|| number_at(&stored, path, fields), Ok).map_err(fault)?;
        let after = before.plus(&amount);
        if Decimal::of_json(&after.to_json()).rounded(PLACES_EXACT) != after.clone().rounded(PLACES_EXACT) {
            return Err(fault("the result has more digits than a JSON number"));
        }
        results.insert(path, after);
    }
    let put = |(path, sum): (&str, Decimal)| FieldEdit {
        path: path.into(),
        put: Some(document::text(&sum.to_json().into())),
    };
    Ok(fields.iter().filter(|field| !is_addition(field)).cloned().chain(results.into_iter().map(put)).collect())
}

/// The number to which an addition applies, or the reason why there is none.
fn number_at(stored: &Value, path: &str, fields: &[FieldEdit]) -> Result<Decimal, &'static str> {
    let is_object = |outer: &str| member_at(stored, outer).is_none_or(|value| value.is_object() || value.is_null());
    if !FieldPath::from(path).ancestors().all(is_object) {
        return Err("it is inside a value that is not an object; edit the document instead");
    }
    if fields.iter().any(|field| field.path.as_str() == path) {
        return Err("the same write also replaces it");
    }
    let default = |directive| match directive {
        Directive::Default { path: own, text } if own == path => sums::amount_of(&document::read(text)),
        _ => None,
    };
    match member_at(stored, path) {
        None => Ok(fields.iter().filter_map(Directive::of).find_map(default).unwrap_or_default()),
        Some(Value::Null) => Ok(Decimal::default()),
        Some(value) => sums::amount_of(value).ok_or("its value is not a number"),
    }
}
