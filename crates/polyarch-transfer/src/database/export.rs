//! Reads all keys of a database through Redis commands, which a node or a backup runs.

use bytes::Bytes;
use futures_util::future::try_join_all;
use polyarch_client::redis::{Invocation, Value};

use super::calls::{invocation, text};
use super::stream::OrderCheck;
use crate::error::TransferError;
use crate::json::redis::{Element, RedisPage, Type, score};
use crate::json::redis_stream::StreamItem;

/// The most keys or elements in one reply. A reply also ends after about 1 MiB.
const PAGE_ITEMS: u32 = 1_000;
const IN_FLIGHT_MAX: usize = 64;

/// Passes the keys to `write` in key order, a page of elements at a time. `run` runs commands atomically.
pub(crate) async fn export(
    run: impl AsyncFn(Vec<Invocation>) -> Result<Vec<Value>, TransferError>,
    mut write: impl FnMut(&RedisPage) -> Result<(), TransferError>,
) -> Result<(), TransferError> {
    let mut after = None;
    loop {
        let scan = positioned(invocation("scan", &text(0), ["count".into(), text(PAGE_ITEMS)]), after);
        let Some(Value::Page { items: keys, next }) = run(vec![scan]).await?.pop() else {
            return Err(unexpected_reply());
        };
        for keys in keys.chunks(IN_FLIGHT_MAX) {
            let first_pages = try_join_all(keys.iter().map(|key| first_page(&run, key.clone()))).await?;
            for (mut page, mut rest) in first_pages.into_iter().flatten() {
                let mut order = OrderCheck::default();
                let mut write = |page: &mut RedisPage| {
                    // Omits the consumers and pending entries of a group that was destroyed, or created during the export.
                    if page.of == Type::Stream {
                        page.elements.retain(|item| order.check(item).is_ok());
                    }
                    write(page)
                };
                write(&mut page)?;
                while rest.is_some() {
                    rest = read_elements(&run, &mut page, rest).await?;
                    write(&mut page)?;
                }
            }
        }
        if next.is_none() {
            return Ok(());
        }
        after = next;
    }
}

/// The start of a key, and the position of its remaining elements. `None` if the key no longer exists.
async fn first_page(
    run: &impl AsyncFn(Vec<Invocation>) -> Result<Vec<Value>, TransferError>,
    key: Bytes,
) -> Result<Option<(RedisPage, Option<Bytes>)>, TransferError> {
    let replies = run(["type", "pexpiretime", "get"].map(|name| invocation(name, &key, [])).into()).await?;
    let [Value::Status(of), Value::Integer(deadline), string] = &replies[..] else { return Err(unexpected_reply()) };
    if of == "none" {
        return Ok(None);
    }
    let of = Type::named(of).ok_or_else(unexpected_reply)?;
    // The deadline of a key that never expires is -1.
    let deadline_ms = u64::try_from(*deadline).ok();
    let mut page = RedisPage { key, of, deadline_ms, elements: Vec::new(), has_more: false };
    if let Value::Bulk(value) = string {
        page.elements.push((Bytes::new(), value.clone()));
        return Ok(Some((page, None)));
    }
    let rest = read_elements(run, &mut page, None).await?;
    Ok((page.has_more || !page.elements.is_empty()).then_some((page, rest)))
}

/// Replaces the elements of `page` with those after a position, and returns the next position.
async fn read_elements(
    run: &impl AsyncFn(Vec<Invocation>) -> Result<Vec<Value>, TransferError>,
    page: &mut RedisPage,
    after: Option<Bytes>,
) -> Result<Option<Bytes>, TransferError> {
    let (elements, next) = parse_page(page.of, run(vec![page_command(&page.key, page.of, after)]).await?)?;
    page.elements = elements;
    page.has_more = next.is_some();
    Ok(next)
}

/// The read of a collection's elements after a position.
pub(super) fn page_command(key: &Bytes, of: Type, after: Option<Bytes>) -> Invocation {
    let name = match of {
        Type::Hash => "hscan",
        Type::Set => "sscan",
        Type::SortedSet => "zscan",
        _ => return invocation("polyarch.export", key, after),
    };
    positioned(invocation(name, key, [text(0), "count".into(), text(PAGE_ITEMS)]), after)
}

/// The elements and the next position in the reply to a [`page_command`].
pub(super) fn parse_page(of: Type, mut replies: Vec<Value>) -> Result<(Vec<Element>, Option<Bytes>), TransferError> {
    let element = |item| match (of, item) {
        (Type::List, Value::Bulk(value)) => Some((Bytes::new(), value)),
        (Type::Stream, row) => StreamItem::of_row(row).map(|item| item.pack()),
        _ => None,
    };
    match replies.pop() {
        Some(Value::Page { items, next }) => Ok((elements_of(of, items).ok_or_else(unexpected_reply)?, next)),
        Some(Value::Array(mut page)) => {
            let Some(Value::Array(items)) = page.pop() else { return Err(unexpected_reply()) };
            let next = if let Some(Value::Bulk(next)) = page.pop() { Some(next) } else { None };
            Ok((items.into_iter().map(element).collect::<Option<_>>().ok_or_else(unexpected_reply)?, next))
        }
        // The collection was deleted meanwhile, and a key of another type may have its name.
        Some(Value::Null) => Ok((Vec::new(), None)),
        Some(Value::Error(error)) if error.text().starts_with("WRONGTYPE") => Ok((Vec::new(), None)),
        _ => Err(unexpected_reply()),
    }
}

/// The elements in a page of `HSCAN`, `SSCAN` or `ZSCAN`. `None` if a score is invalid.
pub(crate) fn elements_of(of: Type, items: Vec<Bytes>) -> Option<Vec<Element>> {
    if of == Type::Set {
        return Some(items.into_iter().map(|member| (member, Bytes::new())).collect());
    }
    let value_of = |value: &Bytes| if of == Type::SortedSet { score(value) } else { Some(value.clone()) };
    items.as_chunks().0.iter().map(|[name, value]| Some((name.clone(), value_of(value)?))).collect()
}

fn positioned(mut scan: Invocation, after: Option<Bytes>) -> Invocation {
    if let Some(after) = after {
        scan.set_position(after);
    }
    scan
}

fn unexpected_reply() -> TransferError {
    TransferError::refused("the transfer is incomplete: a Redis command returned a reply of an unexpected type")
}
