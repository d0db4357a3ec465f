//! Additions to the numbers of documents: several in one batch, and those in certified keyspaces.

use std::collections::BTreeMap;

use bytes::Bytes;
use polyarch_crdt::decimal::Decimal;
use polyarch_crdt::document::{self, Directive, DocumentError, FieldEdit, member_at, sums};
use polyarch_crdt::totals::Amount;
use polyarch_crdt::{FieldPath, Record};
use polyarch_model::api::Supersede;
use polyarch_model::api::edit::{Action, Edit};
use serde_json::Value;

/// A number with more decimal places and more digits than these can have the noise of a program's floats.
const PLACES_EXACT: i64 = 6;
const DIGITS_EXACT: usize = 13;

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
    (edit.supersede == Supersede::Held || edit.supersede.is_all())
        && fields.iter().all(|field| is_addition(field) || Directive::of(field).is_some())
}

/// Replaces additions with their results. The leader runs one write at a time, so a number needs no declaration.
pub(super) fn computed(fields: &[FieldEdit], kept: &Record) -> Result<Vec<FieldEdit>, DocumentError> {
    let stored =
        document::show(kept, |_, siblings| document::latest(siblings)).map_or(Value::Null, |shown| shown.value);
    let mut results: BTreeMap<&str, Value> = BTreeMap::new();
    for field in fields {
        let Some(path) = sums::number_of_totals(&field.path) else { continue };
        let fault = |cause: &str| DocumentError::NotASum { path: path.to_owned(), cause: cause.to_owned() };
        let amount = field.put.as_ref().map(|text| document::parse(text)).transpose()?.filter(Value::is_number);
        let amount = amount.as_ref().and_then(sums::amount_of).ok_or_else(|| fault("the amount is not a number"))?;
        let before = results.remove(path).map_or_else(|| value_at(&stored, path, fields), Ok).map_err(fault)?;
        results.insert(path, added(&before, &amount).map_err(fault)?);
    }
    let put = |(path, sum): (&str, Value)| FieldEdit { path: path.into(), put: Some(document::text(&sum)) };
    Ok(fields.iter().filter(|field| !is_addition(field)).cloned().chain(results.into_iter().map(put)).collect())
}

/// The result of an addition. A decimal string stays one if a number could lose digits, now or in a later addition.
fn added(value: &Value, amount: &Decimal) -> Result<Value, &'static str> {
    let before = sums::amount_of(value).ok_or("its value is not a number")?;
    let after = before.plus(amount);
    let spelled_places = value.as_str().map_or(0, places_of);
    if value.is_string() && (!after.fits_json() || after.digits().1.max(spelled_places as i64) > PLACES_EXACT) {
        let text = Some(padded(after.to_string(), spelled_places)).filter(|text| Decimal::is_valid(text.as_bytes()));
        return text.map(Value::from).ok_or("the result is too large");
    }
    let nearest = after.to_json();
    let loses_only_noise = || {
        (is_noisy(&before) || is_noisy(amount))
            && Decimal::of_json(&nearest).rounded(PLACES_EXACT) == after.clone().rounded(PLACES_EXACT)
    };
    if after.fits_json() || loses_only_noise() {
        return Ok(nearest.into());
    }
    Err("the result has more digits than a JSON number; store the value as a decimal string")
}

fn places_of(text: &str) -> usize {
    text.split_once('.').map_or(0, |(_, fraction)| fraction.bytes().take_while(u8::is_ascii_digit).count())
}

/// Appends zeros, by which the next addition knows the precision.
fn padded(text: String, places: usize) -> String {
    let missing = places.saturating_sub(places_of(&text));
    if missing == 0 || text.contains(['e', 'E']) {
        return text;
    }
    let point = if text.contains('.') { "" } else { "." };
    format!("{text}{point}{}", "0".repeat(missing))
}

fn is_noisy(number: &Decimal) -> bool {
    let (digits, places) = number.digits();
    places > PLACES_EXACT && digits.trim_start_matches('-').len() > DIGITS_EXACT
}

/// The value to which an addition applies, or the reason why there is none.
fn value_at(stored: &Value, path: &str, fields: &[FieldEdit]) -> Result<Value, &'static str> {
    let is_object = |outer: &str| member_at(stored, outer).is_none_or(|value| value.is_object() || value.is_null());
    if !FieldPath::from(path).ancestors().all(is_object) {
        return Err("it is inside a value that is not an object; edit the document instead");
    }
    if fields.iter().any(|field| field.path.as_str() == path) {
        return Err("the same write also replaces it");
    }
    let default = |directive| match directive {
        Directive::Default { path: own, text } if own == path => {
            Some(document::read(text)).filter(|value| sums::amount_of(value).is_some())
        }
        _ => None,
    };
    match member_at(stored, path) {
        None => Ok(fields.iter().filter_map(Directive::of).find_map(default).unwrap_or(0.into())),
        Some(Value::Null) => Ok(0.into()),
        Some(value) => Ok(value.clone()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn additions_keep_every_digit_or_fail_and_round_only_the_noise_of_floats() {
        for (start, amounts, expected) in [
            (json!("20000000.123456789"), "1 -1", Some(json!("20000000.123456789"))),
            (json!("20000000.123456789"), "-20000000 20000000", Some(json!("20000000.123456789"))),
            (json!("18446744073709551616"), "1", Some(json!("18446744073709551617"))),
            (json!("1.000000000000000000"), "1000 0.123456789012345", Some(json!("1001.123456789012345000"))),
            (json!("100.00"), "-19.99", Some(json!(80.01))),
            (json!(0.1 + 0.2), "1000", Some(json!(1000.3))),
            (json!(20_000_000), "0.123456789", None),
            (json!("1e308"), "1e308", None),
        ] {
            let add = |value, amount: &str| added(&value, &Decimal::parse(amount.as_bytes()).unwrap());
            assert_eq!(amounts.split(' ').try_fold(start, add).ok(), expected, "{amounts}");
        }
    }
}
