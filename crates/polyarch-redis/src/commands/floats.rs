//! Float increments of strings and hash fields.

use bytes::Bytes;
use polyarch_crdt::decimal::Decimal;
use polyarch_crdt::totals::Amount;

use crate::Flag::{ReturnsOne, Write};
use crate::database::{Database, Outcome};
use crate::float::{NOT_FLOAT, parse_float};
use crate::spec::{ONE, spec};
use crate::{Arguments, CollectionType, ErrorReply, HASH, KeyType, Spec, Value};

pub(super) const COMMANDS: &[Spec] = &[
    spec("hincrbyfloat", 4, &[Write, ReturnsOne], ONE, increment_field),
    spec("incrbyfloat", 3, &[Write, ReturnsOne], ONE, increment),
];

/// The decimal places of a result, as in Redis.
const PLACES: i64 = 17;

fn increment(db: &mut Database<'_>, args: Arguments<'_>) -> Outcome<Value> {
    let mut head = db.head_of(args.key(), KeyType::String)?;
    args.float(2)?;
    let sum = db.reserved(sum(head.string().as_deref(), &args.all[2], NOT_FLOAT)?)?;
    if head.of.is_none() {
        db.clear(&mut head)?;
    }
    if head.draft.increment_to(&sum) {
        head.keep_deadline();
        db.store_head(head);
    } else {
        let deadline_ms = head.continued_deadline_ms();
        db.put_string(head, sum.clone(), deadline_ms)?;
    }
    Ok(Value::Bulk(sum))
}

fn increment_field(db: &mut Database<'_>, args: Arguments<'_>) -> Outcome<Value> {
    if args.float(3)?.is_infinite() {
        return Err(ErrorReply::fixed("ERR value is NaN or Infinity").into());
    }
    let value = db.element(args.key(), HASH, &args.all[2])?;
    let sum = db.reserved(sum(value.as_deref(), &args.all[3], ErrorReply::fixed("ERR hash value is not a float"))?)?;
    increment_element_to(db, args.key(), HASH, &args.all[2], sum.clone())?;
    Ok(Value::Bulk(sum))
}

/// Gives an element the value `sum`, if possible in a form that merges with concurrent increments.
pub(super) fn increment_element_to(
    db: &mut Database<'_>,
    key: &[u8],
    of: CollectionType,
    element: &[u8],
    sum: Bytes,
) -> Outcome<()> {
    let mut head = db.collection_to_extend(key, of)?;
    let record_key = db.element_key(head.elements(of), element)?;
    let mut draft = db.element_draft(&head, &record_key)?;
    if !draft.increment_to(&sum) {
        draft.set_value(sum);
    }
    db.store_element(head.elements(of), element, record_key, draft)?;
    head.mark_as(of);
    db.store_head(head);
    Ok(())
}

/// `not_float` is the error for a value that is other text.
fn sum(value: Option<&[u8]>, amount: &[u8], not_float: ErrorReply) -> Result<Bytes, ErrorReply> {
    let value = value.unwrap_or(b"0");
    parse_float(value).ok_or(not_float)?;
    let operands = Decimal::parse(value).zip(Decimal::parse(amount));
    let sum = operands.map(|(value, amount)| Bytes::from(value.plus(&amount).rounded(PLACES).to_string()));
    sum.filter(|sum| Decimal::is_valid(sum)).ok_or(ErrorReply::fixed("ERR increment would produce NaN or Infinity"))
}
